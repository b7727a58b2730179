package replication

import (
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
)

// When a follower's log diverges, the leader detects it in findDivergence and returns the end of
// the last epoch that both logs may share. Follower.HandleResponse then picks the truncation offset
// with divergencePoint, and checkTruncation may reject it. Package replica performs the truncation.

// findDivergence checks the end of a follower's log against the leader's log.
func (log LeaderLog) findDivergence(q FetchRequest, eligible bool) FetchResponse {
	a := FetchResponse{Request: q}
	// A follower whose log ends below the leader's log start offset is normally just out of range,
	// because retention has overtaken it. That cannot happen to a follower in the ISR or the ELR.
	// Such a follower has records that this log may have lost, so it must not truncate them; see
	// checkTruncation.
	if q.LastEpoch >= 0 && q.From < log.Start && eligible {
		a.Diverging = &EpochEnd{Epoch: -1, End: log.Start}
		return a
	}
	if q.LastEpoch >= 0 && q.From >= log.Start {
		e := log.EndOf(q.LastEpoch)
		if e.Epoch < 0 { // the follower's last epoch is older than every epoch in this log
			if eligible && q.From == log.Start { // the follower has exactly the committed records that this leader has deleted
				return a
			}
			e.End = log.Start
			if !eligible {
				e.End = log.firstBatchOffset()
			}
		}
		if e.Epoch < q.LastEpoch || e.End < q.From {
			a.Diverging = &e
			return a
		}
	}
	if q.From < log.Start || q.From > log.End {
		a.Failure, a.LogStart, a.LeaderEnd = FetchFailureOutOfRange, log.Start, log.End
	} else if q.From < log.LocalStart {
		a.Failure, a.LogStart = FetchFailureMovedToArchive, log.Start
	}
	return a
}

// firstBatchOffset returns the offset below which this log has no records. It is above the log
// start offset if compaction has removed whole leader epochs, which is not data loss.
func (log LeaderLog) firstBatchOffset() int64 {
	if log.EpochAt == nil || log.EpochAt(log.End-1) < 0 {
		return log.Start
	}
	hasEpoch := func(i int) bool { return log.EpochAt(log.Start+int64(i)) >= 0 }
	return log.Start + int64(sort.Search(int(log.End-log.Start), hasEpoch))
}

// divergencePoint returns the offset to truncate to: the end of the epoch in the leader's response,
// in whichever of the two logs it ends first. A follower that does not have this epoch truncates to
// the end of the previous one and fetches again (KIP-279). A follower whose epochs are all newer
// truncates its whole log.
func divergencePoint(leader EpochEnd, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) int64 {
	// All records below the leader's log start were committed.
	if leader.Epoch < 0 && log.Eligible && log.End > leader.End {
		return leader.End
	}
	own := endOf(leader.Epoch)
	if own.Epoch < 0 {
		return min(leader.End, log.Start)
	}
	return max(min(leader.End, own.End), 0)
}

// divergedAt classifies a log that differs from the leader's from the given offset on.
func (f *Follower) divergedAt(to int64, a FetchResponse, log LogState) endComparison {
	log.Eligible = log.Eligible && !f.PredatesRecovery(log)
	if a.Removals.breaksCompactedLog(to, log) {
		return endComparison{endMissedCompaction, to}
	}
	return log.checkTruncation(to)
}

// checkTruncation classifies a truncation to the given offset. It protects the committed records of
// a replica in the ISR or the ELR. An unclean election, or a recovery that elects the longest log,
// leaves the leader alone in the ISR. In those cases the followers do truncate, after quarantining
// the records (quarantine.go).
func (log LogState) checkTruncation(to int64) endComparison {
	if log.Eligible && to < log.HighWatermark {
		return endComparison{endDivergedCommitted, to}
	}
	return endComparison{endDiverged, to}
}

// overtakenByRetention reports whether a response with Diverging only means that the leader's
// retention has overtaken the follower. The follower's log then ends at the leader's log start, or
// below it.
func (a FetchResponse) overtakenByRetention(log LogState) bool {
	if a.Diverging.Epoch < 0 {
		return a.Diverging.End == log.End
	}
	return log.End < a.LogStart
}

// checkBelowLeaderStart classifies a log all of whose records the leader has deleted. The leader
// reports that only to followers outside the ISR and the ELR. A follower that still considers
// itself eligible has stale metadata, for example after a process pause, and waits for the new
// image.
func (log LogState) checkBelowLeaderStart(end endComparison) endComparison {
	if log.Eligible && log.End > log.Start {
		return endComparison{endUnknown, log.End}
	}
	return end
}
