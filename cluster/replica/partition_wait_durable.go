package replica

import (
	"cmp"
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// durablePoll is how often a wait checks whether the replicas have synced.
	durablePoll = 2 * time.Millisecond
	// pollsPerSyncRequest is the number of polls after which the followers are asked for a sync
	// again, because the request is lost if their session ends.
	pollsPerSyncRequest = 50
)

// WaitDurable is like WaitCommitted, but also waits until all in-sync replicas have synced the log
// up to end. Use it before you record in another log that these records exist. That log may be
// synced first, and after a power loss it would then refer to records that are gone.
//
// A sync of the leader alone is not enough, because the leader may leave the ISR before the others
// lose power. The leader therefore asks its followers for a sync in its fetch responses, and they
// report their synced offsets in their next requests. That works with any karst.durability.
func (p *Partition) WaitDurable(ctx context.Context, epoch metadata.LeaderEpoch, end int64) error {
	if err := p.WaitLocalSync(ctx, epoch, end); err != nil || end <= 0 {
		return err
	}
	polls := 0
	return p.pollCommitted(ctx, epoch, end, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.mu.lead == nil {
			return false
		}
		synced := p.mu.lead.FollowersSynced(end)
		if !synced && polls%pollsPerSyncRequest == 0 {
			p.askForSyncLocked()
		}
		polls++
		return synced
	})
}

// RequestSync starts the syncs that WaitDurable waits for. Call it for several partitions first,
// so that all their replicas sync at the same time.
func (p *Partition) RequestSync(end int64) {
	if p.log.SyncedEnd() < end {
		p.env.requestSync(p.log)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.lead != nil && !p.mu.lead.FollowersSynced(end) {
		p.askForSyncLocked()
	}
}

// askForSyncLocked makes the next response to each follower ask it to sync its log.
func (p *Partition) askForSyncLocked() {
	for _, c := range p.mu.cursors {
		c.syncNow = true
		c.queueIfChangedLocked(p.log.End(), p.log.HighWatermark(), nil)
	}
}

// WaitLocalSync is like WaitCommitted, but also waits until this broker has synced the log up to
// end.
func (p *Partition) WaitLocalSync(ctx context.Context, epoch metadata.LeaderEpoch, end int64) error {
	synced := func() bool { return p.log.SyncedEnd() >= end }
	if !synced() {
		p.env.requestSync(p.log)
	}
	return p.pollCommitted(ctx, epoch, end, synced)
}

// pollCommitted waits until the records below end are committed in the given leader epoch and the
// function synced returns true.
func (p *Partition) pollCommitted(ctx context.Context, epoch metadata.LeaderEpoch, end int64,
	synced func() bool,
) error {
	for {
		// Check the sync first and the epoch afterwards, because in a later epoch other records may
		// have these offsets.
		done := synced()
		if err := p.WaitCommitted(ctx, epoch, end); err != nil || done {
			return err
		}
		if !timeutil.Sleep(ctx.Done(), durablePoll) {
			return ctx.Err()
		}
	}
}

// LeaderProgress reports how far a leader's log is written, replicated and synced. Synced <=
// Committed <= End.
type LeaderProgress struct {
	Epoch     metadata.LeaderEpoch // offsets of different epochs cannot be compared
	End       int64
	Committed int64 // the high watermark
	Synced    int64 // on all in-sync replicas; see replication.Leader.SyncedEnd
	Matched   bool  // see replication.Leader.AllFollowersMatched
}

// LeaderProgress returns the progress of a partition that this broker leads.
//
// Errors: *NotLeaderError, *files.OfflineError.
func (p *Partition) LeaderProgress() (LeaderProgress, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.role.Load()
	if err := r.checkLeader(); err != nil || p.mu.lead == nil {
		return LeaderProgress{}, cmp.Or(err, r.notLeaderError())
	}
	return LeaderProgress{
		Epoch: r.meta.LeaderEpoch, End: p.log.End(), Committed: p.log.HighWatermark(),
		Synced: p.mu.lead.SyncedEnd(p.log.SyncedEnd()), Matched: p.mu.lead.AllFollowersMatched(),
	}, nil
}
