package replication

import "github.com/karstlog/karst/storage/incomplete"

// No follower deletes committed records that its leader lacks. Its own high watermark shows most of
// them, but it trails the leader's, and after a kill it is seconds old. So the leader's side counts
// too: a incomplete.LossPoint that is new to the follower, a recovery, or a log end that is not verified.

// QuarantineRange names the end of a follower's log that must be copied aside before its Action. The zero Keep
// names nothing.
type QuarantineRange struct {
	incomplete.Range
	// Loss is reported to the operator, who frees the copy. If it is zero, nothing suggests that the
	// records were committed, and the copy may expire.
	Loss incomplete.Loss
}

// rangeToQuarantine returns what following would take from the log although the leader lacks it. The
// records below recoveredAt may be from before a recovery of the metadata.
//
// In the examples, the follower has the offsets 10-50 and a high watermark of 30. A range excludes its
// end. A break is new (broken) if its epoch is later than that of the break in the follower's mark. A
// new break affects the follower if the follower has no records from a later epoch, or if its holes
// differ from those in the follower's mark.
//
// Three steps determine the range of records that the leader lacks (lacked). The later steps can only
// widen it, and it never extends beyond the follower's local log.
//
//	step  records                            situation                    example                   lacked
//	1     from the point of divergence       any leader change            the logs diverge at 40    40-50
//	      (divergesAt), except those below    retention or DeleteRecords   the leader starts at 70   none
//	      the leader's log start             overtook the follower
//	2     from the break's offset, if that   the leader lost its log      break at 40, and the      40-50
//	      is below the leader's log start,   end, and has since deleted   leader starts at 70
//	      the logs do not match, and the     the offsets that it reused
//	      follower has no later epoch
//	3     the holes of a new break, if they  a repair dropped corrupt     holes at 22-24, and the   22-24
//	      differ from the known holes        records from the leader      logs match
//
// The first row that applies then gives the result. The copy always extends from the start of lacked to
// the follower's log end, so the example of step 3 copies 22-50.
//
//	condition                   situation                             example   copy    Loss
//	end is unclear              stale metadata or a failed fetch;               none    none
//	                            decide removes no records
//	end is committed            an ISR or ELR member would lose                 none    none
//	                            committed records; decide refuses
//	lacked is empty             the logs match, or the leader has               none    none
//	                            deleted the records on purpose
//	lacked starts below the     an unclean election, or a leader      20-50     20-50   certain
//	high watermark              with a new or repaired disk
//	a break affects the         the same, but the follower's high     40-50     40-50   possible
//	follower                    watermark may be out of date
//	lacked starts below         `kctl cluster recover` may have       40-50     40-50   possible
//	recoveredAt                 elected a replica that was behind
//	the leader is Unverified    it may have lost its log end, as in   40-50     40-50   none, so the
//	                            a power loss, without knowing it                        copy may expire
//	otherwise                   an ordinary failover; the records     40-50     none    none
//	                            were never committed
func (a FetchResponse) rangeToQuarantine(end endComparison, log LogState, recoveredAt int64) QuarantineRange {
	if end.state == endUnknown || end.state == endDivergedCommitted {
		return QuarantineRange{}
	}
	first, known := max(log.Start, log.LocalStart), log.Mark.LossPoint
	isNewLoss := a.LossPoint.Epoch > known.Epoch
	// A log with later epochs has been in step with a leader since that break.
	affected := isNewLoss && int32(log.LastEpoch) <= a.LossPoint.Epoch
	// Below its start, the leader has deleted the records, unless it never had them.
	missing := incomplete.Range{From: max(first, end.divergesAt, a.leaderStart()), To: log.End}
	if affected && a.LossPoint.Offset < a.leaderStart() && end.state != endMatches {
		missing.From = min(missing.From, max(first, a.LossPoint.Offset))
	}
	if holes := a.LossPoint.Holes; isNewLoss && holes != known.Holes {
		affected = true
		missing = missing.Span(incomplete.Range{From: max(first, holes.From), To: min(log.End, holes.To)})
	}
	quarantine := QuarantineRange{From: missing.From, To: log.End}
	committed := missing.From < log.HighWatermark
	switch {
	case missing.Empty():
	case committed || affected || missing.From < recoveredAt:
		quarantine.Loss = incomplete.Loss{
			Range: missing, Certain: committed, Reason: "the leader was missing records that a follower had",
		}
		return quarantine
	case a.Unverified:
		return quarantine
	}
	return QuarantineRange{}
}

func (a FetchResponse) leaderStart() int64 {
	if a.Diverging != nil && a.Diverging.Epoch < 0 {
		return a.Diverging.End
	}
	return a.LogStart
}
