package sim

import (
	"time"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// brokerDefault is the karst.durability in the configuration of one run of a broker.
type brokerDefault struct {
	fsync   bool
	knownAt time.Duration // when the other brokers learn of this default
}

// syncedTopics is a broker's state for package durability.
type syncedTopics struct {
	tracker *durability.SyncedTopicTracker
	image   *metadata.Image    // the last one that the tracker has seen
	ends    map[*replica]int64 // what must be synced before the topics are stored; nil once they are
}

// chooseDurability sets the default karst.durability of a starting broker.
func (n *node) chooseDurability() {
	d := brokerDefault{fsync: n.w.o.Fsync}
	if n.w.o.MixedDurability {
		d = brokerDefault{fsync: n.w.chance(0.7), knownAt: n.w.now + n.w.between(0, time.Second)}
	}
	n.w.defaults[n.incarnation], n.synced = d, syncedTopics{}
}

// usesFsync reports whether a topic has karst.durability=fsync on this broker.
func (n *node) usesFsync(topic string) bool {
	return n.image.TopicUsesFsync(topic, n.w.defaults[n.incarnation].fsync)
}

// trackSyncedTopics runs before the replicas act on an image, as in replica.Set.
func (n *node) trackSyncedTopics() {
	s := &n.synced
	if s.tracker == nil { // the registration of this run has invalidated what the last run stored
		s.tracker, s.image, n.durable.synced =
			durability.NewSyncedTopicTracker(n.durable.synced), metadata.EmptyImage(), durability.SyncedTopics{}
	}
	next := s.tracker.ForImage(n.image, metadata.Diff(s.image, n.image), n.id, func(id metadata.BrokerID) bool {
		var run uuid.UUID
		if b, ok := n.image.Broker(id); ok {
			run = b.Incarnation
		}
		return n.w.defaults[run].fsync && (id == n.id || n.w.defaults[run].knownAt <= n.w.now)
	})
	s.image = n.image
	if next == s.tracker {
		return
	}
	s.tracker, s.ends = next, map[*replica]int64{}
	if !next.Synced.ContainsAll(n.durable.synced) {
		n.durable.synced = durability.SyncedTopics{}
	}
}

// storeSyncedTopics stores the synced topics once the records that their logs had are on disk.
func (n *node) storeSyncedTopics() {
	s := &n.synced
	if s.tracker == nil {
		return
	}
	n.trackSyncedTopics()
	if s.ends == nil {
		return
	}
	done := true
	for _, r := range n.sortedReplicas() {
		if _, noted := s.ends[r]; !noted {
			s.ends[r] = r.log.End()
		}
		if s.tracker.Synced.Contains(r.part.name) && r.log.SyncedEnd() < min(s.ends[r], r.log.End()) {
			r.requestSync()
			done = false
		}
	}
	if done {
		n.durable.synced, s.ends = s.tracker.Synced, nil
	}
}

// changeDurability keeps setting and deleting the karst.durability of random topics until the world
// is healed.
func (w *World) changeDurability() {
	if w.healed {
		return
	}
	topic := w.parts[w.rng.IntN(len(w.parts))].name
	c := metadata.SetConfigs{Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: topic}}
	if value := []string{"", "", "cache", "fsync"}[w.rng.IntN(4)]; value == "" {
		c.Delete = []string{"karst.durability"}
	} else {
		c.Set = map[string]string{"karst.durability": value}
	}
	w.proposeCommand(c)
	w.after(w.between(time.Second, 3*time.Second), w.changeDurability)
}

// leaderAsksForSyncs simulates the flag that a leader with fsync sets on the records that it sends.
func (r *replica) leaderAsksForSyncs() bool {
	leader := r.n.w.nodeByID(r.view.Leader).replicas[r.part]
	return leader != nil && leader.fsync
}
