package group

import (
	"cmp"
	"iter"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// offsetTable holds a group's committed offsets, by topic and partition.
type offsetTable struct {
	count      int
	commits    int64
	lastMs     int64 // the newest commit time
	lastLossMs int64 // the newest time of a loss
	byTopic    SmallMap[string, *topicOffsets]
	wasReset   bool // an offset was written by a live reset

	// These fields summarize all offsets that the group has had since it last had none.
	longLived bool
	committer uint32 // the last one that is known
	firstMs   int64  // the oldest commit time
}

type topicOffsets struct {
	byPartition offsetPages
	usual       *offsetDetails // details of the last commit, shared by offsets with equal details
}

// packedOffset is a compact Offset. The fields that are usually equal among a group's offsets are
// stored once and shared.
type packedOffset struct {
	offset, commitTime       int64
	leaderEpoch, unseenEpoch int32
	*offsetDetails
}

type offsetDetails struct {
	metadata   string
	expireTime int64
	topicID    uuid.UUID
	mirrored   bool
	origin     OffsetOrigin
	longLived  bool
	committer  uint32
	lost       kctlmsg.MissedRecords
}

func (t *topicOffsets) pack(o *Offset) packedOffset {
	details := offsetDetails{o.Metadata, o.ExpireTime, o.TopicID, o.Mirrored, o.Origin, o.LongLived, o.Committer, o.Lost}
	if t.usual == nil || *t.usual != details {
		t.usual = new(details)
	}
	return packedOffset{o.Offset, o.CommitTime, o.LeaderEpoch, o.UnseenEpoch, t.usual}
}

func (p packedOffset) unpack() Offset {
	return Offset{
		Offset: p.offset, LeaderEpoch: p.leaderEpoch, Metadata: p.metadata, CommitTime: p.commitTime,
		ExpireTime: p.expireTime, TopicID: p.topicID, UnseenEpoch: p.unseenEpoch, Mirrored: p.mirrored, Lost: p.lost,
		Origin: p.origin, LongLived: p.longLived, Committer: p.committer,
	}
}

// set stores an offset, or removes it when it is nil.
func (o *offsetTable) set(tp TopicPartition, v *Offset) {
	t := o.byTopic.Get(tp.Topic)
	if t == nil {
		t = &topicOffsets{}
		o.byTopic.Set(tp.Topic, t)
	}
	o.count -= t.byPartition.Len()
	if v != nil {
		t.byPartition.Set(tp.Partition, t.pack(v))
		if v.Origin != OriginNewPartition && v.Origin != OriginResetFetched {
			o.commits++
		}
		o.wasReset = o.wasReset || v.Origin == OriginResetUnfetched || v.Origin == OriginResetFetched
		o.lastMs, o.lastLossMs = max(o.lastMs, v.CommitTime), max(o.lastLossMs, v.Lost.LastMs)
		o.firstMs, o.committer = earliest(o.firstMs, v.CommitTime), cmp.Or(v.Committer, o.committer)
		o.longLived = o.longLived || v.LongLived || v.Mirrored
	} else {
		t.byPartition.Delete(tp.Partition)
		if t.byPartition.Len() == 0 {
			o.byTopic.Delete(tp.Topic)
		}
	}
	if o.count += t.byPartition.Len(); o.count == 0 {
		o.longLived, o.committer, o.firstMs = false, 0, 0
	}
}

func (o *offsetTable) get(topic string, partition int32) (Offset, bool) {
	if t := o.byTopic.Get(topic); t != nil {
		if p, ok := t.byPartition.Lookup(partition); ok {
			return p.unpack(), true
		}
	}
	return Offset{}, false
}

// newestIn returns the most recently committed offset in a topic, or nil. The initial offset of a
// new partition does not count as a commit.
func (o *offsetTable) newestIn(t *metadata.Topic) (newest *Offset) {
	if in := o.byTopic.Get(t.Name); in != nil {
		for _, p := range in.byPartition.All() {
			v := p.unpack()
			if v.BelongsToTopic(t) && v.Origin != OriginNewPartition && (newest == nil || v.CommitTime > newest.CommitTime) {
				newest = new(v)
			}
		}
	}
	return newest
}

// all yields the offsets in no order.
func (o *offsetTable) all() iter.Seq2[TopicPartition, packedOffset] {
	return func(yield func(TopicPartition, packedOffset) bool) {
		for topic, t := range o.byTopic.All() {
			for partition, p := range t.byPartition.All() {
				if !yield(TopicPartition{topic, partition}, p) {
					return
				}
			}
		}
	}
}
