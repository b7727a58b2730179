package partition

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/mark"
)

// No follower deletes committed records that its leader lacks. Its own high watermark shows most of
// them, but it trails the leader's, and after a kill it is seconds old. So the leader's side counts
// too: a mark.Break that is new to the follower, or a log end that nobody has verified.

// Keep names the end of a follower's log that must be copied aside before its Action. The zero Keep
// names nothing.
type Keep struct {
	mark.Range
	// Loss is to be told, and the copy waits for a person. If it is zero, nothing suggests that the
	// records were committed, and the copy may expire.
	Loss mark.Loss
}

// mustKeep returns what the action would take from the log although the leader lacks it.
func (a FetchResponse) mustKeep(action Action, log LogState, divergence int64) Keep {
	if action.Kind == Wait || action.Kind == Ignore || action.Kind == Refuse {
		return Keep{}
	}
	first, known := max(log.Start, log.LocalStart), log.Mark.Break
	broken := a.Break.Epoch > known.Epoch
	// Below its start, the leader has deleted the records, unless it never had them.
	lacked := mark.Range{From: max(first, divergence, a.leaderStart()), To: log.End}
	if broken && a.Break.Offset < a.leaderStart() && action.Kind != Append {
		lacked.From = min(lacked.From, max(first, a.Break.Offset))
	}
	if holes := a.Break.Holes; broken && holes != known.Holes {
		lacked = lacked.Span(mark.Range{From: max(first, holes.From), To: min(log.End, holes.To)})
	}
	keep := Keep{Range: mark.Range{From: lacked.From, To: log.End}}
	committed := lacked.From < log.HighWatermark
	switch {
	case lacked.Empty():
	case committed || broken:
		keep.Loss = mark.Loss{Range: lacked, Certain: committed, Why: "the leader lacked records of a follower"}
		return keep
	case a.Unverified:
		return keep
	}
	return Keep{}
}

func (a FetchResponse) leaderStart() int64 {
	if a.Diverging != nil && a.Diverging.Epoch < 0 {
		return a.Diverging.End
	}
	return a.LogStart
}

// divergence returns the offset from which the follower's log is not the leader's, or its end.
func (a FetchResponse) divergence(action Action, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) int64 {
	switch {
	case a.Failure == OutOfRange && action.Kind == Truncate:
		return action.To
	case a.Failure == None && a.Diverging != nil:
		return divergencePoint(*a.Diverging, log, endOf)
	}
	return log.End
}
