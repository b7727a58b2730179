package controller

import (
	"maps"
	"slices"
	"strconv"
)

// ConfigsKeptOnReplace returns the settings that a topic still has after a change that replaces all of them,
// although the change does not name them. own holds the topic's settings before the change.
//
// Karst stores what it chooses for a topic as the topic's own settings, and nothing records who set
// a value. So a setting that is left out gets the value that Karst chooses for a new topic of this
// kind, and goes only if there is none. A setting that the topic does not have is never added.
func ConfigsKeptOnReplace(own map[string]string, topic string, named []string) map[string]string {
	chosen := withInternalTopicPolicy(topic, map[string]string{})
	if HasUnknownPolicy(own) && !slices.ContainsFunc(named, isPolicySetting) {
		chosen = WithUnknownPolicy(chosen)
	}
	if isRegistryOwned(own) {
		chosen = withRegistrySettings(chosen)
		chosen["max.message.bytes"] = strconv.Itoa(registryBatchBytes)
		if BackupsEnabled(own) {
			chosen[backupSetting] = "true"
		}
	}
	maps.DeleteFunc(chosen, func(name, _ string) bool {
		_, has := own[name]
		return !has || slices.Contains(named, name)
	})
	return chosen
}

// configsKeptOnReplace is ConfigsKeptOnReplace for an AlterConfigs request about an existing topic.
func (v View) configsKeptOnReplace(c ConfigChange) map[string]string {
	var named []string
	for _, op := range c.Ops {
		named = append(named, op.Name)
	}
	return ConfigsKeptOnReplace(v.Image.Configs(c.Resource), c.Resource.Name, named)
}
