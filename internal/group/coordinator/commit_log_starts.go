package coordinator

import (
	"context"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/lag"
)

const (
	// logStartTimeout is the longest time for which a commit waits for the partitions' leaders.
	logStartTimeout = 250 * time.Millisecond
	// idleCommitGap is the time between two commits beyond which a consumer is assumed to have been
	// away. It is far above the usual commit interval of a consumer that receives records.
	idleCommitGap = 20 * time.Second
)

// fillLogStarts adds to a commit the information that the group needs to detect that it skips
// deleted records. That requires a request to the partitions' leaders, which an ordinary commit
// must not wait for. So it asks them only if this broker's replica starts above the old offset or,
// without a local replica, if the consumer was away.
func (s *shard) fillLogStarts(id string, offsets []group.OffsetToCommit) {
	var asked []*group.OffsetToCommit
	var lags []Lag
	_ = s.viewGroup(id, func(g *group.Group) { // the commit itself gets the same error
		for i := range offsets {
			o := &offsets[i]
			old, ok := g.Offset(o.Topic, o.Partition)
			if !ok || o.Mirrored || o.Offset <= old.Offset+1 {
				continue
			}
			o.LogStart, ok = replica.LogStart(s.c.set, o.TopicID, o.Partition)
			away := !ok && (g.AllMembersJoinedAfterCommit(&old) || s.c.wall().Sub(time.UnixMilli(old.CommitTime)) > idleCommitGap)
			if away || lag.NewPosition(old.Offset, o.LogStart, o.Offset).MissedCount() > 0 {
				// For an offset beyond the end, the leader reads no record.
				at := LagQuery{Topic: o.Topic, Partition: o.Partition, Offset: math.MaxInt64}
				at.PassedFrom, at.PassedTo = old.Offset, o.Offset
				asked, lags = append(asked, o), append(lags, Lag{LagQuery: at})
			}
		}
	})
	if len(lags) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), logStartTimeout)
	defer cancel()
	s.c.MeasureLags(ctx, lags)
	for i, o := range asked {
		if l := lags[i]; l.Start != nil {
			o.LogStart, o.OutOfRangeBelow, o.Skipped = *l.Start, l.OutOfRangeBelow, l.Skipped
		} else {
			o.OutOfRangeBelow = o.LogStart // without the leader's response, a gap in the local replica counts as a loss
		}
	}
}
