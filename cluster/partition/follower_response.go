package partition

import "github.com/karstlog/karst/cluster/metadata"

// HandleResponse returns the action for a fetch response. endOf searches the follower's own log for
// the largest epoch at or below the given one, and its end; -1, -1 if there is none.
func (f *Follower) HandleResponse(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) Action {
	switch {
	case a.To != f.NextFetch(log):
		return Action{Kind: Ignore}
	case a.Failure == Elsewhere:
		return Action{Kind: Wait}
	}
	end := f.compareEnds(a, log, endOf)
	var recoveredAt int64
	if end.wrongFrom < log.End && !log.Copying && f.Epoch >= recoverySign && !a.HasTail {
		recoveredAt = endOf(min(log.LastEpoch, f.Epoch-repeatedRecoverySign)).End
	}
	keep := a.mustKeep(end, log, recoveredAt)
	return f.decide(a, log, end, f.compareStarts(a, log, end, keep), keep)
}

// decide has all cases of a response, and the first that fits counts. keep has the records near the
// log's end that the leader lacks.
func (f *Follower) decide(a FetchResponse, log LogState, end logEnd, start logStart, keep Keep) Action {
	all, agreed := keep, a.startToAgree(log)
	if start.is == leaderDoubted {
		all, agreed = f.keepAlso(keep, start.lacked, log), 0
	}
	switch {
	case end.is == committed:
		return Action{Kind: Refuse, To: end.wrongFrom}
	case start.is == unsettled:
		return Action{Kind: AskAgain}
	case start.is == followerEmptied:
		return Action{Kind: Refill, Keep: keep}
	case start.is == leaderEmptied:
		return Action{Kind: TakeOver}
	case end.is == unclear:
		return Action{Kind: Wait}
	case end.is == archived:
		to := log.Archive.End
		return Action{Kind: RestartAtArchive, To: to, LogStart: min(max(log.Archive.Start, a.LogStart), to), Keep: all}
	case end.is == overtaken:
		return Action{Kind: Restart, To: a.LogStart, Keep: all}
	case end.is == outdated && log.Eligible: // an empty log must not be elected
		return Action{Kind: Wait, Resign: true, Keep: keep}
	case end.is == outdated:
		return Action{Kind: Recopy, To: a.LogStart, Keep: all}
	case end.is == diverged:
		return Action{Kind: Truncate, To: end.wrongFrom, Keep: all}
	}
	return Action{
		Kind: Append, Keep: all, Break: a.Break, HighWatermark: a.HighWatermark, LogStart: a.LogStart,
		AgreedStart: agreed, Inherit: a.Removals.inheritedBy(log),
	}
}

// logEnd says how the end of a follower's log stands to the leader's log.
type logEnd struct {
	is        endState
	wrongFrom int64 // the records from here on are not the leader's; the log's end if there are none
}

type endState uint8

const (
	matches   endState = iota
	unclear            // this broker's metadata is stale, or the leader's log has just changed
	archived           // only the archive has the next record
	overtaken          // the leader has deleted the next record
	diverged
	committed // diverged, but below the high watermark of a member of the ISR or ELR
	outdated  // after compaction, fetching cannot complete the log; see Removals
)

func (f *Follower) compareEnds(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) logEnd {
	switch {
	case a.Failure == OutOfRange && log.End < a.LogStart: // KAFKA-9491
		return log.behindStart(logEnd{overtaken, log.End})
	// Above the leader's end, only epochs may truncate a log that has some (KAFKA-7414).
	case a.Failure == OutOfRange && log.LastEpoch < 0 && log.End > a.LeaderEnd && a.LeaderEnd >= a.LogStart:
		return log.truncatedTo(a.LeaderEnd)
	case a.Failure == MovedToArchive && log.Archive.Passed(log):
		return logEnd{archived, log.End}
	case a.Failure != None: // KAFKA-2143
		return logEnd{unclear, log.End}
	case a.Diverging != nil:
		to := divergencePoint(*a.Diverging, log, endOf)
		if a.overtakenByRetention(log) && !a.Removals.breaksCompactedLog(to, log) {
			return log.behindStart(logEnd{diverged, to})
		}
		return f.divergedAt(to, a, log)
	case a.Removals.missedBy(log):
		return logEnd{outdated, log.End}
	case a.straddlesLogEnd(log):
		return f.divergedAt(a.FirstBase, a, log)
	}
	return logEnd{matches, log.End}
}
