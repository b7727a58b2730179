package replica

import (
	"cmp"

	"github.com/karstlog/karst/cluster/metadata"
)

// Progress says how far a leader's log is written, replicated and synced. Synced <= Committed <= End.
type Progress struct {
	Epoch     metadata.LeaderEpoch // offsets of different epochs cannot be compared
	End       int64
	Committed int64 // the high watermark
	Synced    int64 // on all in-sync replicas; see partition.Leader.SyncedEnd
	Matched   bool  // see partition.Leader.AllFollowersMatched
}

// LeaderProgress returns the progress of a partition that this broker leads.
//
// Errors: *NotLeaderError, *files.OfflineError.
func LeaderProgress(p *Partition) (Progress, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.role.Load()
	if err := r.checkLeader(); err != nil || p.mu.lead == nil {
		return Progress{}, cmp.Or(err, r.notLeaderError())
	}
	return Progress{
		Epoch: r.meta.LeaderEpoch, End: p.log.End(), Committed: p.log.HighWatermark(),
		Synced: p.mu.lead.SyncedEnd(p.log.SyncedEnd()), Matched: p.mu.lead.AllFollowersMatched(),
	}, nil
}
