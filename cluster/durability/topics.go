// Package durability decides for which topics a broker may claim, after a power loss, that its logs
// still have all committed records.
//
// The broker's current karst.durability does not answer that. The records were committed under the
// settings of the previous run, and the leader's setting decides whether a commit waits for the
// followers' disks. Therefore each run follows one rule:
//
//   - A topic counts as synced while it uses fsync on this broker and on every broker that leads a
//     partition (Tracker). A default that a leader has not reported counts as cache.
//   - The broker stores the set of synced topics. It adds a topic only after it has synced the
//     topic's logs, and removes a topic before it acts on the metadata that ends the guarantee.
//   - After a power loss, it claims complete logs only for the stored set (Claim). That set is empty
//     if the previous run stored nothing, as releases before 0.9.0 do.
//
// A claim that is too small loses nothing. The broker leaves the ISR until it has caught up, and if
// all in-sync replicas do so, the controller elects the longest of their logs.
package durability

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Topics is an immutable set of topic names. The zero value is the empty set.
type Topics struct {
	// Default says whether the set contains the topics that are not in Explicit.
	Default  bool            `json:"default"`
	Explicit map[string]bool `json:"explicit,omitempty"`
}

// Contains reports whether the topic is in the set.
func (s Topics) Contains(topic string) bool {
	if in, explicit := s.Explicit[topic]; explicit {
		return in
	}
	return s.Default
}

// Includes reports whether every topic of other is in s.
func (s Topics) Includes(other Topics) bool {
	for _, explicit := range []map[string]bool{s.Explicit, other.Explicit} {
		for topic := range explicit {
			if other.Contains(topic) && !s.Contains(topic) {
				return false
			}
		}
	}
	return s.Default || !other.Default
}

func (s Topics) intersect(other Topics) Topics {
	both := Topics{Default: s.Default && other.Default, Explicit: map[string]bool{}}
	for _, explicit := range []map[string]bool{s.Explicit, other.Explicit} {
		for topic := range explicit {
			if in := s.Contains(topic) && other.Contains(topic); in != both.Default {
				both.Explicit[topic] = in
			}
		}
	}
	return both
}

// withSettingsOf returns s with the own karst.durability of the given topics, and whether that
// differs from s.
func (s Topics) withSettingsOf(im *metadata.Image, topics []string) (_ Topics, changed bool) {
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

// RestrictRegistration limits a registration to what the broker can prove, given the topics that its previous run
// stored as synced. It returns the strongest Proof and Fsync under which the controller trusts no
// other topic, and whether all logs of the broker are known to be complete.
func RestrictRegistration(im *metadata.Image, c metadata.RegisterBroker, synced Topics) (_ metadata.RegisterBroker, complete bool) {
	if c.Completeness != metadata.CompletenessSynced {
		return c, c.Completeness == metadata.CompletenessFull
	}
	isHere := func(p metadata.Partition) bool { return slices.Contains(p.Replicas, c.Broker.ID) }
	c.Fsync, complete = synced.Default, true
	for t := range im.Topics() {
		if synced.Contains(t.Name) || !slices.ContainsFunc(t.Partitions, isHere) {
			continue
		}
		complete = false
		if im.TopicUsesFsync(t.Name, false) {
			c.Completeness = metadata.CompletenessUnknown
		} else if im.TopicUsesFsync(t.Name, true) {
			c.Fsync = false
		}
	}
	return c, complete
}
