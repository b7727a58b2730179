package replication

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// LeaderLog describes the leader's own log at the time of a fetch.
type LeaderLog struct {
	Start, End int64
	LocalStart int64 // as in LogState
	// EndOf returns the largest epoch at or below the given one, and its end; -1, -1 when there is
	// none.
	EndOf func(metadata.LeaderEpoch) EpochEnd
	// EpochAt returns the epoch of an offset; -1 below the first batch. It may be nil.
	EpochAt func(offset int64) metadata.LeaderEpoch
}

// ValidateFetch validates a follower's fetch. If the response has neither Failure nor Diverging,
// the logs match below From. The caller then calls RecordFetch, and adds the records, the high
// watermark and the log start offset to the response.
//
// Epochs are checked before offsets: a follower with a longer log must truncate, and is not out of
// range (KAFKA-7414).
//
// A follower that has records which the leader may have lost gets the failure
// FetchFailureLeaderUnavailable, and the returned LeaderActions propose that follower as the next
// leader.
func (l *Leader) ValidateFetch(x FollowerFetchState, q FetchRequest, log LeaderLog, now time.Time) (FetchResponse, LeaderActions) {
	wait := FetchResponse{Request: q, Failure: FetchFailureLeaderUnavailable}
	if q.Epoch != l.view.LeaderEpoch || !l.IsRegisteredFollower(x.Member) {
		return wait, l.computeEffects(false, now)
	}
	var a FetchResponse
	if l.MustDropUncommitted(x, q) {
		a = FetchResponse{Request: q, Diverging: &EpochEnd{Epoch: q.LastEpoch, End: x.HighWatermark}}
		own := log.EndOf(q.LastEpoch)
		a.LeaderHasTail = own.Epoch == q.LastEpoch && own.End >= q.From
	} else {
		a = log.findDivergence(q, l.view.IsEligibleLeader(x.Broker))
		a.Unverified = a.Diverging != nil && !l.verification.tail.Verified() && !l.view.Ingesting
	}
	if (a.Failure != FetchFailureNone || a.Diverging != nil) && l.defersTruncation(l.follower(x.Broker), x, a, log, now) {
		return wait, l.computeEffects(true, now)
	}
	return a, l.computeEffects(false, now)
}

// IsCommitted reports whether this epoch's records below end may be acknowledged to acks=all,
// provided that the ISR is still large enough (ISRSize).
func (l *Leader) IsCommitted(end int64) bool { return l.hw >= end }
