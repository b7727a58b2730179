package group

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// OffsetsForTopicID returns the committed offsets that have the given topic id, and the producers
// whose open transactions have further offsets in the topic. writing reports whether a write of
// more offsets is still in flight.
func (g *Group) OffsetsForTopicID(name string, id uuid.UUID) (offsets []CommittedOffset, producers []int64, writing bool) {
	for _, tp := range g.AppendCommittedPartitions(nil, name) {
		if o, _ := g.Offset(name, tp.Partition); o.TopicID == id {
			offsets = append(offsets, CommittedOffset{tp, o})
		}
	}
	inTopic := func(r Record) bool {
		o, ok := r.(*OffsetRecord)
		return ok && o.Offset != nil && o.Topic == name && o.Offset.TopicID == id
	}
	for producer, records := range g.txnOffsets.byProducer {
		if slices.ContainsFunc(records, func(r pendingRecord) bool { return inTopic(r.OffsetRecord) }) {
			producers = append(producers, producer)
		}
	}
	for _, f := range g.writes.open {
		writing = writing || slices.ContainsFunc(f.records, inTopic)
	}
	return offsets, producers, writing
}

// OffsetsWithoutTopicID returns the committed offsets in t whose records have no topic id. After a
// load, they would appear to belong to any topic of that name.
func (g *Group) OffsetsWithoutTopicID(t *metadata.Topic) (offsets []CommittedOffset) {
	for _, tp := range g.AppendCommittedPartitions(nil, t.Name) {
		if o, _ := g.Offset(t.Name, tp.Partition); o.BelongsToTopic(t) && !o.storesTopicID() {
			offsets = append(offsets, CommittedOffset{tp, o})
		}
	}
	return offsets
}

// RestoreOffsetsRequest is an internal request that stores the offsets that a group had in a
// deleted topic, for the topic that restores it. The group may have members, because none of them
// can have read the new topic yet. The response is nil.
type RestoreOffsetsRequest struct{ Offsets []CommittedOffset }

func (*RestoreOffsetsRequest) isRequest() {}

func (g *Group) restoreOffsets(s *step, r *RestoreOffsetsRequest) {
	if g.runner.typ == TypeShare { // the id has been reused, and the offsets mean nothing to this group
		s.respond(s.ticket, nil)
		return
	}
	g.writeOffsets(s, r.Offsets)
}

// HasClassicAssignment reports whether a member of the classic protocol has partitions of a topic.
// Such a member knows the topic only by its name, and may keep its positions when another topic
// gets that name.
func (g *Group) HasClassicAssignment(topic string) bool {
	inTopic := func(tp TopicPartition) bool { return tp.Topic == topic }
	for _, m := range g.classic.members {
		if g.classic.protocolType == consumerType && slices.ContainsFunc(assignedPartitions(m.assignment), inTopic) {
			return true
		}
	}
	return false
}
