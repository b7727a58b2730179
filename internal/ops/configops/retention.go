package configops

import (
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

const (
	retentionTime = "retention.ms"
	retentionSize = "retention.bytes"
	cleanupPolicy = "cleanup.policy"
	compactionLag = "min.compaction.lag.ms"
	tiered        = "remote.storage.enable"
)

// topicKeys are the settings that decide which records a topic keeps.
var topicKeys = []string{retentionTime, retentionSize, cleanupPolicy, compactionLag, tiered}

// brokerKeys returns the defaults of topicKeys.
func brokerKeys() (keys []string) {
	for _, key := range topicKeys {
		o, _ := config.Lookup(config.ScopeTopic, key) // they all exist
		keys = append(keys, o.Synonyms...)
	}
	return keys
}

func mayShorten(a ops.ConfigAlteration) bool {
	if isTopic(a.Resource) {
		return slices.Contains(topicKeys, a.Key)
	}
	return isOfBrokers(a) && slices.Contains(brokerKeys(), a.Key)
}

// limit is a retention limit by time or size. The zero value retains everything.
type limit struct {
	set bool
	n   int64
}

func (l limit) below(other limit) bool { return l.set && (!other.set || l.n < other.n) }

// tightening holds the retention rules that a change makes stricter. The zero value deletes no
// additional records.
type tightening struct {
	ms, bytes                  limit
	compacts, untiers, unknown bool
}

// combine returns the stricter of each rule.
func (c tightening) combine(other tightening) tightening {
	if other.ms.below(c.ms) {
		c.ms = other.ms
	}
	if other.bytes.below(c.bytes) {
		c.bytes = other.bytes
	}
	return tightening{c.ms, c.bytes, c.compacts || other.compacts, c.untiers || other.untiers, c.unknown || other.unknown}
}

// settings are described with their synonyms, which show the value that takes effect if a setting
// is unset.
type settings = []kmsg.DescribeConfigsResponseResourceConfig

// layersOf returns the settings that one broker has for a topic after the changes.
// name is that of the topic or group that was described.
func layersOf(described settings, changes []ops.ConfigAlteration, name string, broker int32) config.Layers {
	type values = map[string]string
	l := config.Layers{Topic: values{}, Group: values{}, Broker: values{}, ClusterDefault: values{}, Static: values{}}
	bySource := map[kmsg.ConfigSource]values{
		kmsg.ConfigSourceDynamicTopicConfig: l.Topic, kmsg.ConfigSourceDynamicBrokerConfig: l.Broker,
		kmsg.ConfigSourceDynamicDefaultBrokerConfig: l.ClusterDefault, kmsg.ConfigSourceStaticBrokerConfig: l.Static,
		kmsg.ConfigSourceGroupConfig: l.Group,
	}
	for _, setting := range described {
		for _, s := range setting.ConfigSynonyms {
			if layer := bySource[s.Source]; layer != nil && s.Value != nil {
				layer[s.Name] = *s.Value
			} else if layer != nil && setting.IsSensitive {
				layer[s.Name] = "[hidden]"
			} else if s.Name == config.MinInsyncReplicas && s.Value != nil {
				l.DefaultMinISR, _ = strconv.Atoi(*s.Value) // it depends on the topic and on the broker's release
			}
		}
	}
	own := []ops.ConfigResource{
		ops.TopicResource(name),
		{Kind: kmsg.ConfigResourceTypeGroupConfig, Name: name},
		ops.BrokerResource(broker), ops.BrokerDefaults(),
	}
	for _, a := range changes {
		layer := bySource[a.Resource.Source()]
		switch {
		case !slices.Contains(own, a.Resource):
		case a.To == nil:
			delete(layer, a.Key)
		default:
			layer[a.Key] = *a.To
		}
	}
	return l
}

// tighteningOf compares a topic's retention on one broker before and after the changes.
func tighteningOf(described settings, changes []ops.ConfigAlteration, topic string, broker int32, all peers) (c tightening) {
	policyAfter := func(changes []ops.ConfigAlteration) policy {
		l := layersOf(described, changes, topic, broker)
		l.Peers = sync.OnceValue(func() []config.PeerSettings { return all.after(changes) })
		return policyOf(l)
	}
	before, after := policyAfter(nil), policyAfter(changes)
	if after.ms.below(before.ms) {
		c.ms = after.ms
	}
	if after.bytes.below(before.bytes) {
		c.bytes = after.bytes
	}
	c.compacts, c.untiers = after.uncompacted.below(before.uncompacted), before.tiered && !after.tiered
	return c
}

// policy is the effective retention and compaction policy of a topic.
type policy struct {
	ms, bytes, uncompacted limit
	tiered                 bool
}

func policyOf(l config.Layers) policy {
	value := func(key string) string {
		v, _ := l.TopicValue(key) // they all exist
		return v.Value
	}
	under := func(cleanup, key string) limit {
		n, err := strconv.ParseInt(value(key), 10, 64) // the brokers reject values that are not numbers
		return limit{err == nil && n >= 0 && strings.Contains(value(cleanupPolicy), cleanup), n}
	}
	return policy{
		under("delete", retentionTime), under("delete", retentionSize), under("compact", compactionLag),
		value(tiered) == "true",
	}
}
