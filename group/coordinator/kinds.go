package coordinator

import (
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/consumer"
	"github.com/karstlog/karst/group/share"
)

// groupLoaders lists the group types that are served besides the classic one, with their loaders.
func (c *Coordinator) groupLoaders() map[group.Type]group.Loader {
	return map[group.Type]group.Loader{
		group.Consumer: consumer.Cluster{Image: c.set.Image, Config: c.Config}.Load,
		group.Share:    share.Loader(shareEnv{c}),
		group.Streams:  c.loadStreams,
	}
}

// Config returns the settings in force for a group, which need not exist. The result must not be changed.
func (c *Coordinator) Config(id string) *config.GroupConfig {
	return c.settings.ForGroup(c.set.Image(), id)
}
