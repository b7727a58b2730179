package replica

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Progress says how far a leader's log is written, replicated and synced. Synced <= Committed <= End.
type Progress struct {
	Epoch     metadata.LeaderEpoch // offsets of different epochs cannot be compared
	End       int64
	Committed int64 // the high watermark
	Synced    int64 // on all in-sync replicas; see partition.Leader.SyncedEnd
}

// ProgressOf returns the progress of a partition that this broker leads.
//
// Errors: *NotLeaderError, *files.OfflineError.
func ProgressOf(p *Partition) (Progress, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.role.Load()
	if err := r.leading(); err != nil || p.mu.lead == nil {
		return Progress{}, cmpErr(err, r.notLeader())
	}
	return Progress{
		Epoch: r.meta.LeaderEpoch, End: p.log.End(), Committed: p.log.HighWatermark(),
		Synced: p.mu.lead.SyncedEnd(p.log.SyncedEnd()),
	}, nil
}

// syncedPoll is how often WaitSynced looks. Its callers are background work that waits for a disk.
const syncedPoll = 20 * time.Millisecond

// WaitSynced returns once all in-sync replicas have synced the log up to end, in the given leader
// epoch. It asks for the leader's sync. Followers sync within karst.flush.interval.ms, and report
// that with their next fetch. Those of older releases do not, so ctx needs a deadline.
//
// Errors: those of ProgressOf, and ctx's.
func WaitSynced(ctx context.Context, p *Partition, epoch metadata.LeaderEpoch, end int64) error {
	poll := time.NewTicker(syncedPoll)
	defer poll.Stop()
	for {
		at, err := ProgressOf(p)
		switch {
		case err != nil:
			return err
		case at.Epoch != epoch:
			return p.role.Load().notLeader()
		case at.Synced >= end:
			return nil
		case p.log.SyncedEnd() < end:
			p.env.requestSync(p.log)
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
