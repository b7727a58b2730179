package coordinator

import (
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/streams"
)

// loadStreams is the group.Loader of streams groups.
func (c *Coordinator) loadStreams(id string, now group.Now, rs group.Records) group.Membership {
	return streams.Load(streams.Env{
		Config: func() *config.StreamsGroup { return &c.Config(id).Streams },
		Partitions: func(topic string) int32 {
			if t, ok := c.set.Image().Topic(topic); ok {
				return int32(len(t.Partitions))
			}
			return 0
		},
	}, now, rs)
}
