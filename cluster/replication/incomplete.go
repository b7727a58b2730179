package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// ResolveMark ends the causes of a log that a leader has taken into the ISR, or that is about to
// lead. It returns the log's next mark, and the losses that must be stored before that mark is. On
// an idle partition, no fetch response may ever show a follower that it has caught up.
func (v *View) ResolveMark(self metadata.BrokerID, m incomplete.Mark, end int64) (incomplete.Mark, []incomplete.Loss) {
	switch {
	case v.Leader == metadata.NoBroker || !slices.Contains(v.ISR, self):
		return m, nil
	case v.Leader != self:
		return m.AfterCatchUp(), nil
	}
	return m.AfterElection(int32(v.LeaderEpoch), end, len(v.ISR)+len(v.ELR) == 1)
}
