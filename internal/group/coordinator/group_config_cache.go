package coordinator

import (
	"strconv"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// GroupConfigCache resolves the settings of groups and caches them per image. It is safe for
// concurrent use.
type GroupConfigCache struct {
	broker metadata.Resource
	static map[string]string

	mu     sync.Mutex
	image  *metadata.Image
	parsed map[string]*config.GroupConfig // by group id; groups without settings of their own share ""
}

// NewGroupConfigCache returns the GroupConfigCache of a broker. static holds the settings with
// which the broker was started.
func NewGroupConfigCache(self metadata.BrokerID, static map[string]string) *GroupConfigCache {
	return &GroupConfigCache{broker: metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(self))}, static: static}
}

// ForGroup returns the settings in effect for a group, which need not exist. The result must not be
// modified.
func (s *GroupConfigCache) ForGroup(im *metadata.Image, id string) *config.GroupConfig {
	own := im.Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: id})
	if len(own) == 0 {
		id = ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.image != im {
		s.image, s.parsed = im, map[string]*config.GroupConfig{}
	}
	if s.parsed[id] == nil {
		s.parsed[id] = new(config.ParseGroup(config.Layers{
			Group: own, Broker: im.Configs(s.broker), ClusterDefault: im.Configs(metadata.Resource{Type: metadata.ResourceBroker}), Static: s.static,
		}))
	}
	return s.parsed[id]
}
