package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A leader is ingesting while a mirror or a restore writes to it. It then appends batches with the
// leader epochs that they have at the source. An epoch and an offset therefore no longer identify
// the bytes that one leader wrote: two leaders may batch the same offsets differently, or find them
// deleted at the source. Three rules keep the replicas identical nevertheless:
//
//  1. A leader ingests only after every ISR member's log has matched its own. Until then the
//     leader's log does not grow, so any extra records of a member are detected as an ordinary
//     divergence.
//  2. A replica outside the ISR and the ELR must first drop its uncommitted records.
//  3. A follower that still receives a batch that straddles its log end truncates to that batch's
//     base offset.

// CanIngest reports whether the state of the followers allows the leader to append batches from a
// mirror or a restore (rule 1 above).
func (l *Leader) CanIngest(now time.Time) bool {
	unmatched := func(f follower) bool { return (f.committed || f.proposed) && f.end < 0 }
	return l.view.hasMinISR() && len(l.view.ELR) == 0 && !l.IsVerifyingLog(now) &&
		!slices.ContainsFunc(l.followers, unmatched)
}

// CanFinishIngest reports whether a leader may end a mirror or a restore and accept producers, once
// it has appended the markers that close open transactions. All in-sync replicas must have synced
// the log first. Otherwise the metadata change could survive a power loss that the records or
// markers do not, and nothing would write them again.
func (l *Leader) CanFinishIngest(end, synced int64) bool { return l.SyncedEnd(synced) >= end }

// MustDropUncommitted reports whether a follower must drop its uncommitted records before it
// fetches (rule 2 above). Its fetch must then go through ValidateFetch even if its offset and epoch
// match. After an ingest has ended, the gap in the leader epochs shows that the follower's last
// records were ingested. The rule does not apply to records from before a metadata recovery. They
// may be the last copy, and the follower has already compared them; see metadata_recovery.go.
func (l *Leader) MustDropUncommitted(x FollowerFetchState, q FetchRequest) bool {
	ended := x.HighWatermark > 0 && q.LastEpoch >= 0 && l.view.LeaderEpoch-q.LastEpoch >= metadata.EpochGapAfterIngest &&
		!recoveredBetween(q.LastEpoch, l.view.LeaderEpoch)
	if !l.view.Ingesting && !ended || q.From <= x.HighWatermark {
		return false
	}
	f := l.follower(x.Broker)
	return f != nil && f.end < 0 && !l.view.IsEligibleLeader(x.Broker)
}

// straddlesLogEnd reports whether the response's first batch straddles the end of the follower's
// log (rule 3 above). It is false for an empty log. The leader's log starts inside that batch, so
// the empty log simply restarts at the batch.
func (a FetchResponse) straddlesLogEnd(log LogState) bool {
	return a.FirstBase < log.End && log.End < a.FirstEnd && log.Start < log.End
}
