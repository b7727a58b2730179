package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// ResolveIncompleteMark clears the causes in the mark of a log that a leader has added to the ISR,
// or that is about to become the leader. It returns the log's next mark, and the losses that must
// be stored before that mark. The metadata has to trigger this, because on an idle partition a
// follower may never get a fetch response that shows it has caught up.
func (v *PartitionView) ResolveIncompleteMark(self metadata.BrokerID, m incomplete.Mark, end int64) (incomplete.Mark, []incomplete.Loss) {
	switch {
	case v.Leader == metadata.NoBroker || !slices.Contains(v.ISR, self):
		return m, nil
	case v.Leader != self:
		return m.AfterCatchUp(), nil
	}
	return m.AfterElection(int32(v.LeaderEpoch), end, len(v.ISR)+len(v.ELR) == 1)
}
