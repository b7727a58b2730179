package backup

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// settings returns the tiering and backup settings that are in effect on this broker.
func (s *Service) settings(im *metadata.Image) config.Archive {
	return config.ResolveArchive(s.o.Set.ConfigLayers(im, ""))
}

// backedUpFilter returns a function that reports whether a topic has karst.backup=true. It also
// works for topics without a replica on this broker. For the name "" it reports the brokers'
// default.
func (s *Service) backedUpFilter(im *metadata.Image) func(topic string) bool {
	l := s.o.Set.ConfigLayers(im, "")
	return func(topic string) bool {
		l.Topic = im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})
		v, _ := l.TopicValue("karst.backup")
		return v.Value == "true"
	}
}

// compacted reports whether a topic's cleanup.policy has compact.
func (s *Service) compacted(im *metadata.Image, topic string) bool {
	c, _ := config.ParseTopic(s.o.Set.ConfigLayers(im, topic)) // the brokers with replicas log invalid settings
	return c.Retention.Compact
}

// enabled reports whether any topic is backed up, or new topics will be by default.
func (s *Service) enabled(im *metadata.Image) bool {
	backedUp := s.backedUpFilter(im)
	if backedUp("") {
		return true
	}
	for r := range im.ConfigResources() {
		if r.Type == metadata.ResourceTopic && im.Configs(r)["karst.backup"] != "" && backedUp(r.Name) {
			return true
		}
	}
	return false
}

// topicDefaults returns the settings that apply to a topic which sets none itself.
func (s *Service) topicDefaults(im *metadata.Image) map[string]string {
	l, values := s.o.Set.ConfigLayers(im, ""), map[string]string{}
	l.DefaultMinISR = 0 // record only what holds for every replication factor
	for _, o := range config.Options(config.ScopeTopic) {
		if v, ok := l.TopicValue(o.Name); ok && !v.Null {
			values[o.Name] = v.Value
		}
	}
	return values
}

const unencryptedWarning = "backups contain user password hashes and are not encrypted; set karst.store.key"

// exposesPasswords reports whether a backup of this metadata would put password hashes into the
// object store unencrypted.
func (s *Service) exposesPasswords(im *metadata.Image) bool {
	return !s.o.Encrypted && im.Security().Users.Len() > 0
}
