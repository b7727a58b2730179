package durability

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// SyncedTopicTracker tracks the set of synced topics during one run of a broker. It is immutable.
type SyncedTopicTracker struct {
	// Synced holds the topics whose records are currently committed only when they are on the disks
	// of all in-sync replicas.
	Synced SyncedTopics

	started      bool
	lastAddedAt  uint64       // the metadata index at which a topic was last added to Synced
	alwaysSynced SyncedTopics // the topics that have been in Synced since the previous run
}

// NewSyncedTopicTracker returns the SyncedTopicTracker of a broker whose previous run stored the
// given topics.
func NewSyncedTopicTracker(previous SyncedTopics) *SyncedTopicTracker {
	return &SyncedTopicTracker{Synced: previous, alwaysSynced: previous}
}

// ForImage returns the SyncedTopicTracker for an image. delta is the change since the previous
// call, or since the empty image. usesFsync reports whether a broker's default is known to be
// fsync. If nothing has changed, ForImage returns t itself.
func (t *SyncedTopicTracker) ForImage(im *metadata.Image, delta metadata.Delta, self metadata.BrokerID,
	usesFsync func(metadata.BrokerID) bool,
) *SyncedTopicTracker {
	synced := t.Synced
	if !t.started {
		synced = SyncedTopics{}
	}
	synced, changed := synced.withSettingsOf(im, reconfiguredTopics(delta))
	synced.Default = usesFsync(self) && allLeaders(im, usesFsync)
	if t.started && !changed && synced.Default == t.Synced.Default {
		return t
	}
	next := &SyncedTopicTracker{Synced: synced, started: true, lastAddedAt: t.lastAddedAt, alwaysSynced: t.alwaysSynced.intersect(synced)}
	if !t.Synced.ContainsAll(synced) {
		next.lastAddedAt = im.Index()
	}
	return next
}

// SyncedSince reports whether a topic has been synced from the given metadata index until now.
func (t *SyncedTopicTracker) SyncedSince(topic string, index uint64) bool {
	return t.alwaysSynced.Contains(topic) || index > t.lastAddedAt && t.Synced.Contains(topic)
}

// reconfiguredTopics returns the topics that were created, deleted or reconfigured.
func reconfiguredTopics(delta metadata.Delta) (topics []string) {
	for _, r := range delta.Configs {
		if r.Type == metadata.ResourceTopic {
			topics = append(topics, r.Name)
		}
	}
	for _, c := range delta.Topics {
		if c.Before == nil {
			topics = append(topics, c.After.Name)
		} else if c.After == nil {
			topics = append(topics, c.Before.Name)
		}
	}
	return topics
}

// allLeaders reports whether holds is true for every broker that leads a partition. It examines the
// partitions only if holds is false for some broker.
func allLeaders(im *metadata.Image, holds func(metadata.BrokerID) bool) bool {
	var others []metadata.BrokerID
	for _, b := range im.Brokers() {
		if !holds(b.ID) {
			others = append(others, b.ID)
		}
	}
	if len(others) == 0 {
		return true
	}
	for t := range im.Topics() {
		for i := range t.Partitions {
			if slices.Contains(others, t.Partitions[i].Leader) {
				return false
			}
		}
	}
	return true
}
