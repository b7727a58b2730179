package group

import (
	"slices"
	"time"
)

// A consumer whose offset has expired starts at auto.offset.reset, and by default skips everything
// that it has not read. To prevent that, a long-lived group keeps its offsets beyond the retention
// period; see RetentionPolicy.KeepLongLived. A group is long-lived once it has been in use for more
// than a day. So is a group with an offset from a mirror or a restore, because its history is
// unknown.
//
// The Activity and the commit times show how long a group has been in use, but compaction and the
// removal of an offset can delete that evidence. So the result is stored with each offset.

// longLivedAfter is the period of use after which a group is long-lived.
const longLivedAfter = 24 * time.Hour

// longLivedAt reports whether the group is long-lived if it was last used at the given time.
func (g *Group) longLivedAt(usedMs int64) bool {
	firstMs := earliest(g.activity.FirstMs, g.committed.firstMs)
	return g.committed.longLived || firstMs > 0 && usedMs-firstMs > longLivedAfter.Milliseconds()
}

// earliest returns the earlier of two times. A time that is not positive is unknown.
func earliest(aMs, bMs int64) int64 {
	if aMs <= 0 || 0 < bMs && bMs < aMs {
		return bMs
	}
	return aMs
}

func (g *Group) exemptsOffsets(policy RetentionPolicy) bool {
	return policy.KeepLongLived && g.longLivedAt(g.LastUsedMs())
}

// isExempt reports whether an offset is exempt from expiration. An offset for which the client
// requested its own retention period is not.
func (g *Group) isExempt(o *CommittedOffset, policy RetentionPolicy) bool {
	return g.exemptsOffsets(policy) && o.ExpireTime < 0 && o.Offset.Offset >= 0
}

// MarkLongLived rewrites the offsets that a long-lived group committed before it became long-lived.
// Their commit times do not change.
func (g *Group) MarkLongLived(now ClockReading, policy RetentionPolicy) Decision {
	s := &step{now: now}
	if !g.exemptsOffsets(policy) || g.writes.deleting != 0 {
		return s.out
	}
	var unmarked []CommittedOffset
	inFlight := g.writes.partitionsInFlight()
	for tp, packed := range g.committed.all() {
		o := CommittedOffset{tp, packed.unpack()}
		if o.LongLived || o.Mirrored || !o.storesTopicID() { // tagged fields need a topic id
			continue
		}
		if !inFlight[tp] && !g.HasPendingTxnOffset(tp.Topic, tp.Partition) { // otherwise it would overwrite a commit
			o.LongLived = true
			unmarked = append(unmarked, o)
		}
	}
	if len(unmarked) > 0 {
		slices.SortFunc(unmarked, func(a, b CommittedOffset) int {
			return comparePartitions(a.TopicPartition, b.TopicPartition)
		})
		g.writeOffsets(s, unmarked[:min(len(unmarked), maxOffsetsPerWrite)])
	}
	return s.out
}

// isPastRetention reports whether an offset is past its retention period, and is kept only because
// the group is long-lived.
func (g *Group) isPastRetention(o *CommittedOffset, policy RetentionPolicy) bool {
	since, ok := g.unusedSince(o)
	if !ok { // a rebalance does not bring a topic back into use
		since = o.CommitTime
	}
	return max(since, policy.RestoredMs) <= policy.CutoffMs && g.isExempt(o, policy) && !g.Subscribed(o.Topic) &&
		!g.HasPendingTxnOffset(o.Topic, o.Partition) && (ok || len(g.Subscriptions()) > 0)
}

// OffsetsPastRetention visits, in no particular order, the offsets that are past their retention
// period and are kept only because the group is long-lived.
func (g *Group) OffsetsPastRetention(policy RetentionPolicy, visit func(CommittedOffset)) {
	if !g.exemptsOffsets(policy) {
		return
	}
	for tp, packed := range g.committed.all() {
		if o := (CommittedOffset{tp, packed.unpack()}); g.isPastRetention(&o, policy) {
			visit(o)
		}
	}
}

func (g *Group) allPastRetention(topic string, offsets *topicOffsets, policy RetentionPolicy) bool {
	for partition, packed := range offsets.byPartition.All() {
		if !g.isPastRetention(&CommittedOffset{TopicPartition{topic, partition}, packed.unpack()}, policy) {
			return false
		}
	}
	return true
}

// IsDormant reports whether the group exists only because it is long-lived: it has no members, and
// all of its offsets are past their retention. A dormant group raises no alerts.
func (g *Group) IsDormant(policy RetentionPolicy) bool {
	if g.MemberCount() > 0 || g.committed.count == 0 || !g.exemptsOffsets(policy) {
		return false
	}
	for topic, offsets := range g.committed.byTopic.All() {
		if !g.allPastRetention(topic, offsets, policy) {
			return false
		}
	}
	return true
}

// NoLongerConsumedTopics returns the topics that a group which is still in use has stopped
// consuming: all of its offsets in them are past their retention. They do not count towards the
// group's lag.
func (g *Group) NoLongerConsumedTopics(policy RetentionPolicy) (topics []string) {
	if !g.exemptsOffsets(policy) || g.IsDormant(policy) {
		return nil
	}
	for topic, offsets := range g.committed.byTopic.All() {
		if g.allPastRetention(topic, offsets, policy) {
			topics = append(topics, topic)
		}
	}
	return topics
}

// LastCommitterHash identifies the user who last committed an offset, or is 0; see
// Offset.Committer.
func (g *Group) LastCommitterHash() uint32 { return g.committed.committer }
