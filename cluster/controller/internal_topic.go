package controller

import (
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
)

const cleanupPolicy = "cleanup.policy"

// checkInternalTopicPolicy refuses settings under which retention would delete the state in one of
// Karst's internal topics.
func checkInternalTopicPolicy(topic string, configs map[string]string) error {
	if !metadata.IsOwn(topic) || strings.TrimSpace(configs[cleanupPolicy]) == "compact" {
		return nil
	}
	return &ConfigError{Name: cleanupPolicy, Reason: topic + " must keep cleanup.policy=compact: retention would delete committed offsets."}
}

// withInternalTopicPolicy returns configs with the cleanup policy that an internal topic must have.
func withInternalTopicPolicy(topic string, configs map[string]string) map[string]string {
	if checkInternalTopicPolicy(topic, configs) == nil {
		return configs
	}
	out := map[string]string{}
	maps.Copy(out, configs)
	out[cleanupPolicy] = "compact"
	return out
}

// collidesWithInternalTopic reports whether a topic of this name would prevent one of Karst's
// internal topics from being created later. Names collide if they differ only in '.' and '_', or
// only in case on some file systems.
func collidesWithInternalTopic(name string) bool {
	return !metadata.IsOwn(name) && metadata.IsOwn(foldTopicName(name))
}

func foldTopicName(name string) string { return strings.ToLower(strings.ReplaceAll(name, ".", "_")) }

// Safeguard corrects the settings of one of Karst's internal topics. It returns false if there is
// nothing to do. It sets min.insync.replicas once there are enough replicas, and restores
// compaction, which older brokers did not enforce.
func (v View) Safeguard(topic string) (metadata.SetConfigs, bool) {
	t, ok := v.Image.Topic(topic)
	if !ok {
		return metadata.SetConfigs{}, false
	}
	r := metadata.Resource{Type: metadata.ResourceTopic, Name: topic}
	before := v.Image.Configs(r)
	after := withInternalTopicPolicy(topic, before)
	if !slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return len(p.Replicas) < safeFactor || Reassigning(&p) }) {
		after = withDefaultMinISR(v.Layers(), maps.Clone(after))
	}
	c := configChangeCommand(r, before, after, v.Image.ConfigVersion(r))
	return c, len(c.Set) > 0
}
