package controller

import (
	"maps"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
)

const cleanupPolicy = "cleanup.policy"

// checkInternalTopicPolicy rejects settings under which retention would delete the state in one of
// Karst's internal topics.
func checkInternalTopicPolicy(topic string, configs map[string]string) error {
	if !metadata.IsKarstInternal(topic) || strings.TrimSpace(configs[cleanupPolicy]) == "compact" {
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
	return !metadata.IsKarstInternal(name) && metadata.IsKarstInternal(foldTopicName(name))
}

func foldTopicName(name string) string { return strings.ToLower(strings.ReplaceAll(name, ".", "_")) }

// EnforceCompaction returns the command that turns compaction back on for one of Karst's internal topics,
// on which older brokers did not enforce it. It returns false if there is nothing to do.
func (v View) EnforceCompaction(topic string) (metadata.SetConfigs, bool) {
	if _, ok := v.Image.Topic(topic); !ok {
		return metadata.SetConfigs{}, false
	}
	r := topicResource(topic)
	before := v.Image.Configs(r)
	c := configChangeCommand(r, before, withInternalTopicPolicy(topic, before), v.Image.ConfigVersion(r))
	return c, len(c.Set) > 0
}
