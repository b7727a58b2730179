package replica

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// syncedTopicsPoll is how often the logs are checked before their topics are stored as synced.
	syncedTopicsPoll = 10 * time.Millisecond
	// syncedTopicsRetry is the delay after a failure to store the synced topics.
	syncedTopicsRetry = time.Second
)

// syncedTopics keeps the stored set of synced topics up to date; see package durability.
type syncedTopics struct {
	tracker atomic.Pointer[durability.SyncedTopicTracker] // changes under Set.applying
	changed chan struct{}
	save    func(durability.SyncedTopics) error

	mu struct {
		sync.Mutex                         // held while save runs
		stored     durability.SyncedTopics // includes every topic that this run may have stored on disk
	}
}

// TopicSyncedSince reports whether all records of a topic that were committed since the given
// metadata index were on the disks of all in-sync replicas at that time.
func (s *Set) TopicSyncedSince(topic string, index uint64) bool {
	return s.synced.tracker.Load().SyncedSince(topic, index)
}

// MayUseFsync reports whether a topic has karst.durability=fsync on any broker.
func (s *Set) MayUseFsync(im *metadata.Image, topic string) bool {
	own := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: topic})["karst.durability"]
	if own != "" {
		return own == "fsync"
	}
	usesFsync := s.usesFsync(im)
	return usesFsync(s.self) ||
		slices.ContainsFunc(im.Brokers(), func(b *metadata.Broker) bool { return usesFsync(b.ID) })
}

func (s *Set) usesFsync(im *metadata.Image) func(metadata.BrokerID) bool {
	others := s.peerDefaults.Get()
	return func(id metadata.BrokerID) bool { return others.UsesFsync(im, id, s.self, s.static) }
}

// OnPeerDefaultsReported applies a change of expiry.PeerDefaults.Incarnations in
// Options.PeerDefaults.
func (s *Set) OnPeerDefaultsReported() {
	s.applying.Lock()
	defer s.applying.Unlock()
	if im := s.Image(); im.Index() > 0 {
		s.trackSyncedTopics(im, metadata.Delta{})
	}
}

// trackSyncedTopics must run before the partitions get their roles and settings from im. If a topic
// is no longer synced, it clears the stored set, which works on a full disk too. storeSyncedTopics
// then stores the remaining topics.
func (s *Set) trackSyncedTopics(im *metadata.Image, delta metadata.Delta) {
	t := &s.synced
	before := t.tracker.Load()
	now := before.ForImage(im, delta, s.self, s.usesFsync(im))
	if now == before {
		return
	}
	t.tracker.Store(now)
	defer timeutil.Wake(t.changed)
	if now.Synced.ContainsAll(before.Synced) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !now.Synced.ContainsAll(t.mu.stored) && t.save(durability.SyncedTopics{}) == nil {
		t.mu.stored = durability.SyncedTopics{}
	}
}

// storeSyncedTopics stores the synced topics after each change, until ctx ends.
func (s *Set) storeSyncedTopics(ctx context.Context) {
	t := &s.synced
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.changed:
		}
		s.applying.Lock() // wait until the logs are open and have their new settings
		now := t.tracker.Load()
		s.applying.Unlock()
		if s.syncLogsOf(ctx, now.Synced) && t.store(now) != nil && timeutil.Sleep(ctx.Done(), syncedTopicsRetry) {
			timeutil.Wake(t.changed)
		}
	}
}

// store saves the topics of now, unless they have changed again meanwhile.
func (t *syncedTopics) store(now *durability.SyncedTopicTracker) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.tracker.Load() != now {
		return nil
	}
	err := t.save(now.Synced)
	if err == nil || now.Synced.ContainsAll(t.mu.stored) { // a write that has failed may still reach the disk
		t.mu.stored = now.Synced
	}
	return err
}

// syncLogsOf syncs the records that the logs of the given topics have now, because they may have
// been committed under karst.durability=cache. It returns false if ctx ends first.
func (s *Set) syncLogsOf(ctx context.Context, topics durability.SyncedTopics) bool {
	ends := map[*Partition]int64{}
	for p := range s.partitions {
		if p.log != nil && topics.Contains(p.Topic()) && p.log.SyncedEnd() < p.log.End() {
			ends[p] = p.log.End()
			s.env.requestSync(p.log)
		}
	}
	for p, end := range ends {
		for p.role.Load().err == nil && p.log.SyncedEnd() < min(end, p.log.End()) {
			if !timeutil.Sleep(ctx.Done(), syncedTopicsPoll) {
				return false
			}
			s.env.requestSync(p.log)
		}
	}
	return true
}
