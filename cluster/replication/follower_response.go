package replication

import "github.com/karstlog/karst/cluster/metadata"

// HandleResponse returns the action for a fetch response. endOf searches the follower's own log for
// the largest epoch at or below the given one, and its end; -1, -1 if there is none.
func (f *Follower) HandleResponse(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) FollowerAction {
	switch {
	case a.Request != f.NextFetch(log):
		return FollowerAction{Kind: ActionIgnore}
	case a.Failure == FetchFailureLeaderUnavailable:
		return FollowerAction{Kind: ActionWait}
	}
	end := f.compareEnds(a, log, endOf)
	var recoveredAt int64
	if end.divergesAt < log.End && !log.Ingesting && f.Epoch >= recoveryEpochGap && !a.LeaderHasTail {
		recoveredAt = endOf(min(log.LastEpoch, f.Epoch-repeatedRecoveryEpochGap)).End
	}
	quarantine := a.rangeToQuarantine(end, log, recoveredAt)
	return f.decide(a, log, end, f.compareStarts(a, log, end, quarantine), quarantine)
}

// decide chooses the action for a response. The first case that applies wins; the package comment
// lists them. The parameter quarantine holds the records near the log's end that the leader is
// missing.
func (f *Follower) decide(
	a FetchResponse, log LogState, end endComparison, start startComparison, quarantine QuarantineRange,
) FollowerAction {
	all, agreed := quarantine, a.newAgreedStart(log)
	if start.state == leaderMaybeMissingOld {
		all, agreed = f.extendQuarantine(quarantine, start.missing, log), 0
	}
	switch {
	case end.state == endDivergedCommitted:
		return FollowerAction{Kind: ActionRejectTruncation, To: end.divergesAt}
	case start.state == startRetentionUnknown:
		return FollowerAction{Kind: ActionRetryFetch}
	case start.state == followerMissingOld:
		return FollowerAction{Kind: ActionStopAndRebuild, Quarantine: quarantine}
	case start.state == leaderMissingOld:
		return FollowerAction{Kind: ActionTakeOverLeadership}
	case end.state == endUnknown:
		return FollowerAction{Kind: ActionWait}
	case end.state == endArchived:
		to := log.Archive.End
		return FollowerAction{Kind: ActionRestartAtArchive, To: to, LogStart: min(max(log.Archive.Start, a.LogStart), to), Quarantine: all}
	case end.state == endBelowLeaderStart:
		return FollowerAction{Kind: ActionTruncateFully, To: a.LogStart, Quarantine: all}
	case end.state == endMissedCompaction && log.Eligible: // an empty log must not be elected
		return FollowerAction{Kind: ActionWait, Resign: true, Quarantine: quarantine}
	case end.state == endMissedCompaction:
		return FollowerAction{Kind: ActionRebuild, To: a.LogStart, Quarantine: all}
	case end.state == endDiverged:
		return FollowerAction{Kind: ActionTruncate, To: end.divergesAt, Quarantine: all}
	}
	return FollowerAction{
		Kind: ActionAppend, Quarantine: all, LossPoint: a.LossPoint, HighWatermark: a.HighWatermark, LogStart: a.LogStart,
		AgreedStart: agreed, InheritRemovals: a.Removals.inheritedBy(log),
	}
}

// endComparison is the result of comparing the end of a follower's log with the leader's log.
type endComparison struct {
	state      endState
	divergesAt int64 // the first offset that differs from the leader's log; the log's end if none does
}

type endState uint8

const (
	endMatches          endState = iota
	endUnknown                   // this broker's metadata is stale, or the leader's log has just changed
	endArchived                  // only the archive has the next record
	endBelowLeaderStart          // the leader has deleted the next record
	endDiverged
	endDivergedCommitted // diverged, but below the high watermark of a member of the ISR or ELR
	endMissedCompaction  // after compaction, fetching cannot complete the log; see CompactionRemovals
)

func (f *Follower) compareEnds(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) endComparison {
	switch {
	case a.Failure == FetchFailureOutOfRange && log.End < a.LogStart: // KAFKA-9491
		return log.checkBelowLeaderStart(endComparison{endBelowLeaderStart, log.End})
	// A log that has leader epochs is truncated only by epoch, even if it ends above the leader's
	// (KAFKA-7414).
	case a.Failure == FetchFailureOutOfRange && log.LastEpoch < 0 && log.End > a.LeaderEnd && a.LeaderEnd >= a.LogStart:
		return log.checkTruncation(a.LeaderEnd)
	case a.Failure == FetchFailureMovedToArchive && log.Archive.EndsBeyondLog(log):
		return endComparison{endArchived, log.End}
	case a.Failure != FetchFailureNone: // KAFKA-2143
		return endComparison{endUnknown, log.End}
	case a.Diverging != nil:
		to := divergencePoint(*a.Diverging, log, endOf)
		if a.overtakenByRetention(log) && !a.Removals.breaksCompactedLog(to, log) {
			return log.checkBelowLeaderStart(endComparison{endDiverged, to})
		}
		return f.divergedAt(to, a, log)
	case a.Removals.missedBy(log):
		return endComparison{endMissedCompaction, log.End}
	case a.straddlesLogEnd(log):
		return f.divergedAt(a.FirstBase, a, log)
	}
	return endComparison{endMatches, log.End}
}
