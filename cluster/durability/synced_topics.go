// Package durability decides which of a broker's topics are known to still have all committed
// records after a power loss.
//
// The broker's current karst.durability is not enough to decide that. The records were committed
// under the settings of the previous run, and it is the leader's setting that determines whether a
// commit waits for the followers' disks. Every run therefore follows these rules:
//
//   - A topic counts as synced while it uses fsync on this broker and on every broker that leads a
//     partition (SyncedTopicTracker). A default that a leader has not reported counts as cache.
//   - The broker stores the set of synced topics. It adds a topic only after it has synced the
//     topic's logs, and removes a topic before it acts on the metadata that ends the guarantee.
//   - After a power loss, the broker registers complete logs only for the stored set
//     (LimitRegistrationToSyncedTopics). That set is empty if the previous run stored nothing, as releases
//     before 0.9.0 do.
//
// It is safe to report too few complete logs. The broker leaves the ISR until it has caught up, and
// if all in-sync replicas do so, the controller elects the replica with the longest log.
package durability

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// SyncedTopics is an immutable set of topic names. The zero value is the empty set.
type SyncedTopics struct {
	// Default determines whether the set contains the topics that are not in Explicit.
	Default  bool            `json:"default"`
	Explicit map[string]bool `json:"explicit,omitempty"`
}

// Contains reports whether the topic is in the set.
func (s SyncedTopics) Contains(topic string) bool {
	if in, explicit := s.Explicit[topic]; explicit {
		return in
	}
	return s.Default
}

// ContainsAll reports whether every topic of other is in s.
func (s SyncedTopics) ContainsAll(other SyncedTopics) bool {
	for _, explicit := range []map[string]bool{s.Explicit, other.Explicit} {
		for topic := range explicit {
			if other.Contains(topic) && !s.Contains(topic) {
				return false
			}
		}
	}
	return s.Default || !other.Default
}

func (s SyncedTopics) intersect(other SyncedTopics) SyncedTopics {
	both := SyncedTopics{Default: s.Default && other.Default, Explicit: map[string]bool{}}
	for _, explicit := range []map[string]bool{s.Explicit, other.Explicit} {
		for topic := range explicit {
			if in := s.Contains(topic) && other.Contains(topic); in != both.Default {
				both.Explicit[topic] = in
			}
		}
	}
	return both
}

// withSettingsOf returns s updated with the topic-level karst.durability of the given topics, and
// reports whether the result differs from s.
func (s SyncedTopics) withSettingsOf(im *metadata.Image, topics []string) (_ SyncedTopics, changed bool) {
	for _, topic := range topics {
		value, explicit := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})["karst.durability"]
		fsync := value == "fsync"
		if was, wasExplicit := s.Explicit[topic]; was == fsync && wasExplicit == explicit {
			continue
		}
		if !changed {
			shared := s.Explicit
			s.Explicit, changed = map[string]bool{}, true
			maps.Copy(s.Explicit, shared)
		}
		delete(s.Explicit, topic)
		if explicit {
			s.Explicit[topic] = fsync
		}
	}
	return s, changed
}

// LimitRegistrationToSyncedTopics limits a broker's registration to the guarantees that it can back up, given
// the topics that its previous run stored as synced. It sets the registration's Proof and Fsync to
// the strongest values under which the controller trusts no other topic. It also reports whether
// all logs of the broker are known to be complete.
func LimitRegistrationToSyncedTopics(
	im *metadata.Image, c metadata.RegisterBroker, synced SyncedTopics,
) (_ metadata.RegisterBroker, complete bool) {
	if c.Completeness != metadata.LogCompletenessSynced {
		return c, c.Completeness == metadata.LogCompletenessFull
	}
	isHere := func(p metadata.Partition) bool { return slices.Contains(p.Replicas, c.Broker.ID) }
	c.Fsync, complete = synced.Default, true
	for t := range im.Topics() {
		if synced.Contains(t.Name) || !slices.ContainsFunc(t.Partitions, isHere) {
			continue
		}
		complete = false
		if im.TopicUsesFsync(t.Name, false) {
			c.Completeness = metadata.LogCompletenessUnknown
		} else if im.TopicUsesFsync(t.Name, true) {
			c.Fsync = false
		}
	}
	return c, complete
}
