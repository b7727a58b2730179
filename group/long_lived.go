package group

import (
	"slices"
	"time"
)

// A consumer whose offset has expired starts at auto.offset.reset, and by default skips all that it
// has not read. So a long-lived group keeps its offsets beyond their retention; see
// Term.KeepLongLived. A group is long-lived once it has been in use for more than a day. So is a
// group with an offset from a mirror or a restore, because its history is unknown.
//
// The Activity and the commit times show how long a group has been in use, but compaction and the
// removal of an offset can delete that evidence. So the result is stored with each offset.

// longLivedAfter is the period of use after which a group is long-lived.
const longLivedAfter = 24 * time.Hour

// longLivedAt reports whether the group is long-lived if it was last used at the given time.
func (g *Group) longLivedAt(usedMs int64) bool {
	firstMs := earliest(g.active.FirstMs, g.commit.firstMs)
	return g.commit.longLived || firstMs > 0 && usedMs-firstMs > longLivedAfter.Milliseconds()
}

// earliest returns the earlier of two times. A time that is not positive is unknown.
func earliest(aMs, bMs int64) int64 {
	if aMs <= 0 || 0 < bMs && bMs < aMs {
		return bMs
	}
	return aMs
}

func (g *Group) keepsOffsets(term Term) bool {
	return term.KeepLongLived && g.longLivedAt(g.LastUsedMs())
}

// keeps reports whether an offset is exempt from expiration. A client that asks for a retention of
// its own gets that retention.
func (g *Group) keeps(o *CommittedOffset, term Term) bool {
	return g.keepsOffsets(term) && o.ExpireTime < 0 && o.Offset.Offset >= 0
}

// MarkLongLived rewrites the offsets that a long-lived group committed before it became long-lived.
// Their commit times do not change.
func (g *Group) MarkLongLived(now Now, term Term) Decision {
	s := &step{now: now}
	if !g.keepsOffsets(term) || g.writes.deleting != 0 {
		return s.out
	}
	var unmarked []CommittedOffset
	inFlight := g.writes.partitionsInFlight()
	for tp, packed := range g.commit.all() {
		o := CommittedOffset{tp, packed.unpack()}
		if o.LongLived || o.Copied || !o.storesTopicID() { // tagged fields need a topic id
			continue
		}
		if !inFlight[tp] && !g.Unstable(tp.Topic, tp.Partition) { // otherwise it would undo a commit
			o.LongLived = true
			unmarked = append(unmarked, o)
		}
	}
	if len(unmarked) > 0 {
		slices.SortFunc(unmarked, func(a, b CommittedOffset) int {
			return comparePartitions(a.TopicPartition, b.TopicPartition)
		})
		g.writeOffsets(s, unmarked[:min(len(unmarked), maxStarts)])
	}
	return s.out
}

// overdue reports whether an offset is past its retention, and stays only because the group is
// long-lived.
func (g *Group) overdue(o *CommittedOffset, term Term) bool {
	since, ok := g.unusedSince(o)
	if !ok { // a rebalance does not bring a topic back into use
		since = o.CommitTime
	}
	return max(since, term.Restored) <= term.Oldest && g.keeps(o, term) && !g.Subscribed(o.Topic) &&
		!g.Unstable(o.Topic, o.Partition) && (ok || len(g.Subscriptions()) > 0)
}

// OverdueOffsets visits, in no order, the offsets that are past their retention and stay only
// because the group is long-lived.
func (g *Group) OverdueOffsets(term Term, visit func(CommittedOffset)) {
	if !g.keepsOffsets(term) {
		return
	}
	for tp, packed := range g.commit.all() {
		if o := (CommittedOffset{tp, packed.unpack()}); g.overdue(&o, term) {
			visit(o)
		}
	}
}

func (g *Group) allOverdue(topic string, offsets *topicOffsets, term Term) bool {
	for partition, packed := range offsets.byPartition.All() {
		if !g.overdue(&CommittedOffset{TopicPartition{topic, partition}, packed.unpack()}, term) {
			return false
		}
	}
	return true
}

// Dormant reports whether the group exists only because it is long-lived: it has no members, and
// all of its offsets are past their retention. A dormant group raises no alerts.
func (g *Group) Dormant(term Term) bool {
	if g.Members() > 0 || g.commit.count == 0 || !g.keepsOffsets(term) {
		return false
	}
	for topic, offsets := range g.commit.byTopic.All() {
		if !g.allOverdue(topic, offsets, term) {
			return false
		}
	}
	return true
}

// FormerTopics returns the topics that a group which is still in use has stopped consuming: all of
// its offsets in them are past their retention. They do not count towards the group's lag.
func (g *Group) FormerTopics(term Term) (topics []string) {
	if !g.keepsOffsets(term) || g.Dormant(term) {
		return nil
	}
	for topic, offsets := range g.commit.byTopic.All() {
		if g.allOverdue(topic, offsets, term) {
			topics = append(topics, topic)
		}
	}
	return topics
}

// Committer identifies the user who last committed an offset, or is 0; see Offset.Committer.
func (g *Group) Committer() uint32 { return g.commit.committer }
