package controller

import (
	"maps"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// LeftOut returns the settings that a topic still has after a change that replaces all of them,
// although the change does not name them. l.Topic holds the topic's settings before the change.
//
// Karst stores what it chooses for a topic as the topic's own settings, and nothing records who set
// a value. So a setting that is left out gets the value that Karst chooses for a new topic of this
// kind, and goes only if there is none. A setting that the topic does not have is never added: its
// owner has chosen the replicas, or has unset it.
func LeftOut(l config.Layers, topic string, replicas int, named []string) map[string]string {
	own := l.Topic
	chosen := withInternalTopicPolicy(topic, map[string]string{})
	if HasUnknownPolicy(own) && !slices.ContainsFunc(named, isPolicySetting) {
		chosen = WithUnknownPolicy(chosen)
	}
	if isRegistryOwned(own) {
		chosen = withRegistrySettings(chosen)
		chosen["max.message.bytes"] = strconv.Itoa(registryBatchBytes)
		if AsksForBackups(own) {
			chosen[backupSetting] = "true"
		}
	}
	if replicas >= safeFactor {
		chosen = withDefaultMinISR(l, chosen)
	}
	maps.DeleteFunc(chosen, func(name, _ string) bool {
		_, has := own[name]
		return !has || slices.Contains(named, name)
	})
	return chosen
}

// leftOut is LeftOut for an AlterConfigs request about an existing topic. A user's topic loses its
// min.insync.replicas, as in Kafka: tools such as Terraform wait until the topic's own settings are
// exactly those that they have sent.
func (v View) leftOut(c ConfigChange) map[string]string {
	var named []string
	for _, op := range c.Ops {
		named = append(named, op.Name)
	}
	l := v.Layers()
	l.Topic = v.Image.Configs(c.Resource)
	t, _ := v.Image.Topic(c.Resource.Name)
	kept := LeftOut(l, t.Name, mostReplicas(t.Partitions), named)
	if !metadata.IsOwn(t.Name) && !isRegistryOwned(l.Topic) {
		delete(kept, minInsync)
	}
	return kept
}

// mostReplicas returns the largest replication factor that the partitions have after their moves.
func mostReplicas(partitions []metadata.Partition) (n int) {
	for i := range partitions {
		n = max(n, len(partitions[i].Replicas)-len(partitions[i].Removing))
	}
	return n
}
