package replica

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/incomplete"
)

// Compaction eventually removes tombstones and transaction markers. A follower that was down for
// that long would keep a deleted key or an open transaction indefinitely, so it rebuilds its log.
// replication.CompactionRemovals explains how it detects that.
//
// The fetcher only queues such a follower and backs off, because it serves other partitions too.
// Set.handleFailedReplicas then replaces the log with an empty one. A replica that may still be
// elected first leaves the ISR and the ELR, so that an empty log cannot become the leader. The old
// log is kept until the new one is in sync.

// readWithRemovals calls readForFollower, and adds the state of the log's removed tombstones and
// markers that matches the records read.
func (c *cursor) readWithRemovals(lane replication.FetchLane, maxBytes int) (FollowerPartitionResponse, bool) {
	if c.p.log == nil {
		return c.p.readForFollower(c, lane, maxBytes)
	}
	removals := c.p.log.TombstoneRemovals()
	_, before := removals.OffsetAndVersion()
	res, ok := c.p.readForFollower(c, lane, maxBytes)
	// Read this after the log start offset, so that a deletion in between does not make that offset
	// appear higher than the agreed one.
	res.AgreedStart = protocol.AgreedLogStart{Offset: c.p.log.StartState().AgreedStart(), Reported: true}
	res.RemovedBelow, res.RemovalVersion = removals.OffsetAndVersion()
	if res.RemovalVersion != before { // compaction ran during the read, so report a version that matches neither state
		res.RemovalVersion ^= before
	}
	return res, ok
}

// retainTombstones makes compaction keep the tombstones and markers that p's followers have yet to
// fetch.
func (p *Partition) retainTombstones() {
	removals := p.log.TombstoneRemovals()
	removals.SetKeepFromOffset(func() int64 {
		below, _ := removals.OffsetAndVersion()
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.mu.lead == nil {
			return math.MaxInt64
		}
		return p.mu.lead.RetainTombstonesFrom(below)
	})
}

// queueRebuild queues a follower whose log must be rebuilt for Set.rebuildQueued.
func (a *fetchers) queueRebuild(d *followedPartition) {
	a.addToRebuildQueue(d)
	timeutil.Wake(a.set.failureWake)
}

func (a *fetchers) addToRebuildQueue(d *followedPartition) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Contains(a.mu.toRebuild, d) {
		a.mu.toRebuild = append(a.mu.toRebuild, d)
	}
}

// rebuildQueued rebuilds the logs that fetchers have queued. Replicas that may still be elected
// resign instead, and are queued again once the metadata shows that they have left the ISR and the
// ELR. It reports whether any were queued.
func (s *Set) rebuildQueued(ctx context.Context) bool {
	s.fetchers.mu.Lock()
	outdated := s.fetchers.mu.toRebuild
	s.fetchers.mu.toRebuild = nil
	s.fetchers.mu.Unlock()
	var resigning []controller.TopicPartition
	for _, d := range outdated {
		if s.rebuildFollower(ctx, d) {
			resigning = append(resigning, controller.TopicPartition{Topic: d.p.Topic(), Partition: d.p.Index()})
		}
	}
	s.requestISRRemoval(ctx, "giving up leadership and ISR membership for replicas that are missing committed records",
		s.resign, resigning)
	return len(outdated) > 0
}

// rebuildFollower quarantines a follower's log and begins an empty one, unless the replica must
// resign first.
func (s *Set) rebuildFollower(ctx context.Context, d *followedPartition) (mustResign bool) {
	s.applying.Lock()
	defer s.applying.Unlock()
	p := d.p
	m := &p.role.Load().meta
	if !p.isFollowerIn(d.machine.Epoch) {
		return false
	}
	var action replication.FollowerAction
	var awaitsRebuild bool
	d.runEvent(func(f *replication.Follower) {
		action, awaitsRebuild = f.CheckRebuild(p.logState(), time.Now()), f.Phase() == replication.PhaseAwaitingRebuild
	})
	if action.Kind != replication.ActionRebuild {
		if awaitsRebuild {
			s.fetchers.addToRebuildQueue(d)
		}
		return action.Resign
	}
	why := "missed records that compaction has since removed"
	if awaitsRebuild {
		why = "is missing old records that the leader has"
	}
	s.logger.Warn("follower "+why+"; moving its log aside and replicating it again from the leader",
		"topic", p.Topic(), "partition", p.Index(), "broker", m.Leader, "end", p.log.End())
	s.fetchers.drop(p)
	s.fetchers.truncated.Add(1)
	s.rebuildLog(ctx, p)
	return false
}

// rebuildLog quarantines an intact log until its replacement is in sync, and calls openEmptyLog.
func (s *Set) rebuildLog(ctx context.Context, p *Partition) {
	if err := s.dirs.QuarantineForRebuild(p.topicPartition(), s.Image().Index()); err != nil {
		s.logger.Error("replica is offline on this broker", "topic", p.Topic(), "partition", p.Index(), "err", err)
		p.fail(p.offlineError(err))
		return
	}
	s.openEmptyLog(ctx, p)
}

// openEmptyLog begins an empty log in place of one that was quarantined. The caller holds
// Set.applying.
func (s *Set) openEmptyLog(ctx context.Context, p *Partition) {
	r := p.openRequest()
	r.New, r.MarkIfCreated = true, incomplete.CauseRebuilding
	_ = s.openLogs(ctx, s.Image(), []storage.OpenLogRequest{r}, true) // it fails only when ctx ends
}
