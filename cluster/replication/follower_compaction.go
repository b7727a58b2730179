package replication

import "math"

// Compaction removes a tombstone or a transaction marker after delete.retention.ms. A follower that
// has the earlier record, but fetches only after that removal, would keep a deleted key or an open
// transaction indefinitely. A follower whose log ends below the highest offset that its leader has
// removed therefore rebuilds its log.
//
// During the rebuild, the follower's log ends below that offset for a long time. That is safe as
// long as the leader removes nothing more. The offset alone does not reveal a further removal,
// because a marker can be removed later than tombstones with higher offsets. The follower therefore
// compares CompactionRemovals.Version, and the leader removes nothing until the follower has caught
// up.

// CompactionRemovals describes the tombstones and markers that compaction has removed from a leader's log, at
// the time when the records of one response were read.
type CompactionRemovals struct {
	// Below is one past the highest offset of a removed tombstone or marker; 0 for none.
	Below int64
	// Version changes with every removal, and differs between replicas.
	Version int64
}

// isEmpty reports whether the log has no records and no open transaction, so that a missed
// tombstone or marker cannot affect it.
func (log LogState) isEmpty() bool {
	return log.End == max(log.Start, log.LocalStart) && !log.HasOpenTxn
}

// missedBy reports whether the leader may have removed a tombstone or marker that the follower's
// log still needs.
func (r CompactionRemovals) missedBy(log LogState) bool {
	return log.End < r.Below && !log.isEmpty() && log.InheritedVersion != r.Version
}

// inheritedBy returns the CompactionRemovals that a follower's log must store before it appends the
// response. If the follower has already received the tombstones, Below is 0, because its own
// compaction will record their removal.
func (r CompactionRemovals) inheritedBy(log LogState) CompactionRemovals {
	if log.End >= r.Below {
		r.Below = 0
	}
	return r
}

// breaksCompactedLog reports whether truncating to the given offset would leave a log that fetching
// cannot complete. That is so if the log would end below the leader's removals, or if compaction
// has dropped records in favour of those now truncated.
func (r CompactionRemovals) breaksCompactedLog(to int64, log LogState) bool {
	return !log.Eligible && !log.isEmpty() && to < max(r.Below, log.CompactedBelow)
}

// RetainTombstonesFrom returns the offset from which compaction must keep tombstones and markers
// for now, given the leader's CompactionRemovals.Below. Without this, a follower that replicates
// more slowly than the leader compacts would have to rebuild its log repeatedly. Only followers
// that are alive and fetching count.
func (l *Leader) RetainTombstonesFrom(removedBelow int64) int64 {
	from := int64(math.MaxInt64)
	for i := range l.followers {
		switch f := &l.followers[i]; {
		case f.session == nil || !f.mayJoinISR || f.end < 0 || l.view.IsEligibleLeader(f.broker):
		case f.end < removedBelow:
			return 0 // any removal would change the version
		default:
			from = min(from, f.end)
		}
	}
	return from
}
