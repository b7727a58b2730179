package group

import (
	"math"
	"time"
)

// RetentionPolicy determines which offsets expire. Its times are in milliseconds since 1970.
type RetentionPolicy struct {
	// CutoffMs is the time since which the cluster has run for offsets.retention.minutes. Offsets
	// that were last used before it expire.
	CutoffMs int64
	// CutoffFor returns the cutoff for an offset that has its own retention period.
	CutoffFor func(time.Duration) time.Time
	// RestoredMs is when offsets were last restored from a backup. No retention period starts
	// earlier, because no group could commit while its cluster was gone.
	RestoredMs int64
	// KeepLongLived exempts the offsets of long-lived groups from expiration.
	KeepLongLived bool
	// OutOfLog reports whether an offset is known to be outside its log, which ends that exemption.
	// It may be nil.
	OutOfLog func(CommittedOffset) bool
}

// ExpireOffsets removes expired offsets, and deletes the group together with its last offset. When
// an offset expires depends on the group (KIP-211):
//   - In a group that had members, offsets expire offsets.retention.minutes after the last member
//     left. Nothing expires during a rebalance. In a Stable group, only the offsets of topics that
//     no member subscribes to expire, counted from their commit.
//   - In a group that never had members, the retention period starts at the commit.
//   - An offset with its own retention period expires at its own time, under the same conditions.
//
// Offsets with a write in flight or a pending transactional commit do not expire, and neither do
// the exempt offsets of a long-lived group. If the decision has a write, t gets an *ExpireResponse
// once the write is committed.
func (g *Group) ExpireOffsets(now ClockReading, t CallID, policy RetentionPolicy) Decision {
	s := &step{now: now}
	if !g.exists() || g.writes.deleting != 0 || g.runner.typ == TypeShare {
		return s.out
	}
	a := &ExpireResponse{}
	f := &pendingWrite{}
	if t != 0 {
		f.held = []Reply{{Ticket: t, Response: a}}
	}
	inFlight := g.writes.partitionsInFlight()
	for _, o := range g.Offsets() {
		if margin, ok := g.MillisUntilOffsetExpiry(&o, policy); ok && margin <= 0 && !inFlight[o.TopicPartition] {
			f.offsets, a.Offsets = append(f.offsets, o.TopicPartition), append(a.Offsets, o)
		}
	}
	g.removeOffsets(s, f)
	return s.out
}

// ExpireResponse lists the offsets that have expired.
type ExpireResponse struct{ Offsets []CommittedOffset }

// removeOffsets writes the tombstones of the stored offsets in f, and of the group if nothing else
// is left of it.
func (g *Group) removeOffsets(s *step, f *pendingWrite) {
	if g.State() == Empty && len(g.classic.reserved) == 0 && len(f.offsets) == g.committed.count && len(g.writes.open) == 0 {
		g.writeTombstones(s, f)
	} else if len(f.offsets) > 0 {
		g.write(s, f, g.tombstones(f.offsets)...)
	}
}

// MillisUntilOffsetExpiry returns by how many milliseconds an offset is newer than the retention
// cutoff. It returns false while the offset cannot expire.
func (g *Group) MillisUntilOffsetExpiry(o *CommittedOffset, policy RetentionPolicy) (int64, bool) {
	since, ok := g.unusedSince(o)
	if !ok || g.HasPendingTxnOffset(o.Topic, o.Partition) || g.Subscribed(o.Topic) {
		return 0, false
	}
	if g.isExempt(o, policy) && (policy.OutOfLog == nil || !policy.OutOfLog(*o)) {
		return 0, false
	}
	if o.ExpireTime >= 0 {
		own := time.Duration(min(o.ExpireTime-o.CommitTime, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
		since, policy.CutoffMs = o.CommitTime, policy.CutoffFor(own).UnixMilli()
	}
	return max(since, policy.RestoredMs) - policy.CutoffMs, true
}

// unusedSince returns the time from which an offset's retention counts. It returns false while the
// offset cannot expire.
func (g *Group) unusedSince(o *CommittedOffset) (int64, bool) {
	c := &g.classic
	switch m := g.runner.members; {
	case m != nil && m.Len() > 0:
		return o.CommitTime, true
	case m != nil:
		return max(m.EmptySince(), o.CommitTime), true
	case c.state == Stable && c.protocolType == consumerType:
		return o.CommitTime, true
	case c.state != Empty:
		return 0, false
	case c.protocolType == "" || c.since < 0:
		return o.CommitTime, true
	}
	// A tool may have committed after the last member left. Kafka ignores that, and so drops
	// offsets that were just reset.
	return max(c.since, o.CommitTime), true
}
