package replication

import "github.com/karstlog/karst/storage/incomplete"

// A follower never deletes committed records that its leader is missing. Its own high watermark
// identifies most of them, but it trails the leader's, and after a crash it is seconds old. The
// follower therefore also considers three signs from the leader: an incomplete.LossPoint that is
// new to the follower, a metadata recovery, and an unverified log end.

// QuarantineRange is the tail of a follower's log that must be copied into a stray log before a
// FollowerAction is executed. The zero value is empty.
type QuarantineRange struct {
	incomplete.Range
	// Loss is reported to the operator, who decides when to delete the stray log. If it is zero,
	// nothing suggests that the records were committed, and the stray log may expire.
	Loss incomplete.Loss
}

// rangeToQuarantine returns the records that the follower would lose by matching the leader's log,
// and that it must quarantine first. The records below recoveredAt may predate a metadata recovery.
//
// In the examples, the follower has the offsets 10-50 and a high watermark of 30. A range excludes
// its end. The leader's loss point is new (isNewLoss) if its epoch is later than that of the loss
// point in the follower's mark. A new loss point affects the follower if the follower has no
// records from a later epoch, or if its holes differ from those in the follower's mark.
//
// Three steps determine the range of records that the leader is missing (missing). The later steps
// can only widen it, and it never extends beyond the follower's local log.
//
//	step  records                            situation                    example                  missing
//	1     from the point of divergence       any leader change            the logs diverge at 40   40-50
//	      (divergesAt), except those below   retention or DeleteRecords   the leader starts at 70  none
//	      the leader's log start             overtook the follower
//	2     from the loss point, if that is    the leader lost its log      loss point at 40, and    40-50
//	      below the leader's log start,      end, and has since deleted   the leader starts at 70
//	      the logs do not match, and the     the offsets that it reused
//	      follower has no later epoch
//	3     the holes of a new loss point, if  a repair dropped corrupt     holes at 22-24, and the  22-24
//	      they differ from the known holes   records from the leader      logs match
//
// The first row that applies then gives the result. The quarantined range always extends from the
// start of missing to the follower's log end, so the example of step 3 quarantines 22-50.
//
//	condition                    situation                             missing  result  Loss
//	end is endUnknown            stale metadata or a failed fetch;              none    none
//	                             decide removes no records
//	end is endDivergedCommitted  an ISR or ELR member would lose                none    none
//	                             committed records; decide keeps them
//	missing is empty             the logs match, or the leader has              none    none
//	                             deleted the records on purpose
//	missing starts below the     an unclean election, or a leader      20-50    20-50   certain
//	high watermark               with a new or repaired disk
//	a loss point affects the     the same, but the follower's high     40-50    40-50   possible
//	follower                     watermark may be out of date
//	missing starts below         `kctl cluster recover` may have       40-50    40-50   possible
//	recoveredAt                  elected a replica that was behind
//	the leader is Unverified     it may have lost its log end, as in   40-50    40-50   none, so the stray
//	                             a power loss, without knowing it                       log may expire
//	otherwise                    an ordinary failover; the records     40-50    none    none
//	                             were never committed
func (a FetchResponse) rangeToQuarantine(end endComparison, log LogState, recoveredAt int64) QuarantineRange {
	if end.state == endUnknown || end.state == endDivergedCommitted {
		return QuarantineRange{}
	}
	first, known := max(log.Start, log.LocalStart), log.Mark.LossPoint
	isNewLoss := a.LossPoint.Epoch > known.Epoch
	// A log with later epochs has already matched a leader's log since that loss point.
	affected := isNewLoss && int32(log.LastEpoch) <= a.LossPoint.Epoch
	// The leader has deleted the records below its log start offset on purpose, unless it never had
	// them.
	missing := incomplete.Range{From: max(first, end.divergesAt, a.leaderStart()), To: log.End}
	if affected && a.LossPoint.Offset < a.leaderStart() && end.state != endMatches {
		missing.From = min(missing.From, max(first, a.LossPoint.Offset))
	}
	if holes := a.LossPoint.Holes; isNewLoss && holes != known.Holes {
		affected = true
		missing = missing.Union(incomplete.Range{From: max(first, holes.From), To: min(log.End, holes.To)})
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
