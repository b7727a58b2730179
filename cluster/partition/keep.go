package partition

import "github.com/karstlog/karst/storage/mark"

// No follower deletes committed records that its leader lacks. Its own high watermark shows most of
// them, but it trails the leader's, and after a kill it is seconds old. So the leader's side counts
// too: a mark.Break that is new to the follower, a recovery, or a log end that is not verified.

// Keep names the end of a follower's log that must be copied aside before its Action. The zero Keep
// names nothing.
type Keep struct {
	mark.Range
	// Loss is reported to the operator, who frees the copy. If it is zero, nothing suggests that the
	// records were committed, and the copy may expire.
	Loss mark.Loss
}

// mustKeep returns what following would take from the log although the leader lacks it. The
// records below recoveredAt may be from before a recovery of the metadata.
func (a FetchResponse) mustKeep(end logEnd, log LogState, recoveredAt int64) Keep {
	if end.is == unclear || end.is == committed {
		return Keep{}
	}
	first, known := max(log.Start, log.LocalStart), log.Mark.Break
	broken := a.Break.Epoch > known.Epoch
	// A log with later epochs has been in step with a leader since that break.
	affected := broken && int32(log.LastEpoch) <= a.Break.Epoch
	// Below its start, the leader has deleted the records, unless it never had them.
	lacked := mark.Range{From: max(first, end.wrongFrom, a.leaderStart()), To: log.End}
	if affected && a.Break.Offset < a.leaderStart() && end.is != matches {
		lacked.From = min(lacked.From, max(first, a.Break.Offset))
	}
	if holes := a.Break.Holes; broken && holes != known.Holes {
		affected = true
		lacked = lacked.Span(mark.Range{From: max(first, holes.From), To: min(log.End, holes.To)})
	}
	keep := Keep{Range: mark.Range{From: lacked.From, To: log.End}}
	committed := lacked.From < log.HighWatermark
	switch {
	case lacked.Empty():
	case committed || affected || lacked.From < recoveredAt:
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
