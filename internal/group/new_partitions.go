package group

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
)

// A consumer with auto.offset.reset=latest would skip the records that are produced to a new
// partition before the consumer discovers it. So a group that has committed an offset in a topic
// gets offset 0 in each partition that is added. That is an ordinary committed offset, so lag,
// expiration, mirrors and backups need no special rule for it. A subscription alone does not
// qualify: a consumer that never commits would never advance that offset, and would read the whole
// partition again at each startup.
//
// The metadata does not record when a partition was added, and the coordinator may be down at that
// moment. So the group stores, for each of its topics, how many partitions it has accounted for,
// and any coordinator compares that count with the metadata. A count starts at the topic's
// partition count at the group's first commit in it. It includes a new partition only after that
// partition has a committed offset. As a result, a lost write is repeated, and an offset that is
// deleted later does not come back.

// TagPartitionCounts is the number of the tagged field that holds the partition counts, in the
// metadata record of a classic group or the assignment epoch record of the other types. Kafka skips
// this field.
const TagPartitionCounts = 104

const (
	maxOffsetsPerWrite = 1000             // offsets in one write
	countsRetryBackoff = 10 * time.Second // after the log has rejected a write
)

// PartitionCounts holds the number of partitions that a group has accounted for in each of its
// topics, sorted by topic id. A list is shared, and is never modified.
type PartitionCounts []partitionCount

type partitionCount struct {
	topic uuid.UUID
	count int32
}

func compareCounts(a, b partitionCount) int { return bytes.Compare(a.topic[:], b.topic[:]) }

// of returns the stored count of a topic. If there is none, it returns the topic's current
// partition count and false.
func (cs PartitionCounts) of(t *metadata.Topic) (int32, bool) {
	size := int32(len(t.Partitions))
	if i, ok := slices.BinarySearchFunc(cs, partitionCount{topic: t.ID}, compareCounts); ok {
		return min(max(cs[i].count, 0), size), true
	}
	return size, false
}

func (cs PartitionCounts) encode() (w codec.Writer) {
	for _, c := range cs {
		w = w.UUID(c.topic).Int32(c.count)
	}
	return w
}

func decodeCounts(data []byte) (cs PartitionCounts) {
	const size = 16 + 4
	for r := codec.NewTaggedFieldReader(data); len(r.Rest) >= size; {
		cs = append(cs, partitionCount{r.UUID(), r.Int32()})
	}
	return cs
}

// EncodedPartitionCounts returns the tagged field that a Membership stores with its assignment
// epoch, under TagPartitionCounts.
func (s *MembershipStep) EncodedPartitionCounts() codec.Writer {
	return s.runner.g.tracked.counts.encode()
}

// trackedTopics is the state of SyncPartitionCounts.
type trackedTopics struct {
	counts   PartitionCounts // may be ahead of the log
	stale    bool
	resumeAt time.Duration // on ClockReading.Mono; nothing is written until then. 0: no backoff
}

// PartitionCountsStale reports whether the driver must call SyncPartitionCounts. The driver checks
// this after each decision.
func (g *Group) PartitionCountsStale() bool { return g.tracked.stale && g.conf.Image != nil }

// NotePartitionsAdded notifies the group that partitions were added to a topic.
func (g *Group) NotePartitionsAdded(t *metadata.Topic) {
	g.tracked.stale = g.tracked.stale || g.TracksNewPartitionsOf(t)
}

// TracksNewPartitionsOf reports whether the group gets offsets in the partitions that are added to
// a topic.
func (g *Group) TracksNewPartitionsOf(t *metadata.Topic) bool {
	_, counted := g.tracked.counts.of(t)
	return counted
}

// SyncPartitionCounts brings the partition counts up to date with the metadata. It writes the
// counts, and the initial offsets of new partitions.
func (g *Group) SyncPartitionCounts(now ClockReading) Decision {
	s, f := &step{now: now}, &g.tracked
	if now.Mono >= f.resumeAt {
		f.resumeAt = 0
	}
	if g.writes.removesOffsets() { // the group may be about to stop reading a topic
		return s.out
	}
	var counts PartitionCounts
	var owed []CommittedOffset
	for _, t := range g.consumedTopics() {
		count, starts := int32(len(t.Partitions)), g.NewPartitionOffsets(t, now.Wall)
		if len(starts) > 0 {
			count = starts[0].Partition
		}
		counts, owed = append(counts, partitionCount{t.ID, count}), append(owed, starts...)
	}
	slices.SortFunc(counts, compareCounts)
	if !slices.Equal(counts, f.counts) {
		f.counts = counts
	}
	f.stale = len(owed) > 0 || f.resumeAt != 0
	if f.resumeAt == 0 {
		g.writeCounts(s)
		g.writeNewPartitionOffsets(s, owed)
	}
	return s.out
}

// consumedTopics lists the topics in which the group has committed an offset, or is committing one.
func (g *Group) consumedTopics() (topics []*metadata.Topic) {
	if g.runner.typ == TypeShare { // its start offsets follow a rule of their own
		return nil
	}
	names := map[string]bool{} // false: only has committed offsets, which may belong to a deleted topic
	for name := range g.CommittedTopics() {
		names[name] = false
	}
	for tp := range g.writes.partitionsInFlight() {
		names[tp.Topic] = true
	}
	for tp := range g.txnOffsets.unstable {
		names[tp.Topic] = true
	}
	im := g.conf.Image()
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if t, ok := im.Topic(name); ok && (names[name] || g.committed.newestIn(t) != nil) {
			topics = append(topics, t)
		}
	}
	return topics
}

// NewPartitionOffsets lists, in order, the initial offsets of a topic's new partitions that are not
// committed yet. Any coordinator would write the same offsets, so they may be returned to a
// consumer immediately.
func (g *Group) NewPartitionOffsets(t *metadata.Topic, nowMs int64) (owed []CommittedOffset) {
	from, _ := g.tracked.counts.of(t)
	if int(from) == len(t.Partitions) {
		return nil
	}
	start := Offset{LeaderEpoch: -1, CommitTime: nowMs, ExpireTime: -1, TopicID: t.ID, Origin: OriginNewPartition}
	if newest := g.committed.newestIn(t); newest != nil && !g.Subscribed(t.Name) { // both expire together
		start.CommitTime, start.ExpireTime, start.Mirrored = newest.CommitTime, newest.ExpireTime, newest.Mirrored
	}
	if start.Mirrored && t.Partitions[0].Ingest != nil { // the mirror's source decides
		return nil
	}
	for p := from; int(p) < len(t.Partitions); p++ {
		if o, ok := g.Offset(t.Name, p); !ok || !o.BelongsToTopic(t) {
			owed = append(owed, CommittedOffset{TopicPartition{t.Name, p}, start})
		}
	}
	return owed
}

func (g *Group) writeNewPartitionOffsets(s *step, owed []CommittedOffset) {
	inFlight := g.writes.partitionsInFlight()
	owed = slices.DeleteFunc(owed, func(o CommittedOffset) bool { // the write would overwrite such a commit
		return inFlight[o.TopicPartition] || g.HasPendingTxnOffset(o.Topic, o.Partition)
	})
	if len(owed) > 0 {
		g.writeOffsets(s, owed[:min(len(owed), maxOffsetsPerWrite)])
	}
}

// writeCounts rewrites the record that holds the partition counts, unless it is up to date.
func (g *Group) writeCounts(s *step) {
	if slices.Equal(g.loggedCounts(), g.tracked.counts) {
		return
	}
	if m, ok := g.runner.members.(activitySaver); ok {
		g.runner.runStep(s, func(s *MembershipStep) error { m.SaveActivity(s); return nil })
		return
	}
	meta := g.loggedMetadata()
	if meta.onlyCounts() && len(g.tracked.counts) == 0 {
		meta = nil
	} else if len(meta.Members) == 0 && meta.StateTime >= 0 {
		meta.Activity = g.activity.Activity
	}
	g.write(s, &pendingWrite{}, &MetadataRecord{Group: g.id, Metadata: meta})
}

// onlyCounts reports whether the record is that of a group which has never had members. Such a
// group exists only while it has offsets.
func (m *Metadata) onlyCounts() bool { return m.ProtocolType == "" && len(m.Counts) > 0 }

// loggedMetadata returns a copy of a classic group's record, as the writes in flight will leave it.
func (g *Group) loggedMetadata() *Metadata {
	st := storedMembership{exists: g.stored.exists, meta: g.stored.meta}
	for _, w := range slices.Sorted(maps.Keys(g.writes.open)) {
		for _, r := range g.writes.open[w].records {
			if _, ok := r.(*MetadataRecord); ok {
				st.apply(r)
			}
		}
	}
	if !st.exists {
		return &Metadata{StateTime: -1}
	}
	return new(*st.meta)
}

// loggedCounts returns the counts as the writes in flight will leave them.
func (g *Group) loggedCounts() (counts PartitionCounts) {
	if g.runner.members == nil {
		return g.loggedMetadata().Counts
	}
	for typ, t := range recordTypes {
		if t.groupType == g.runner.typ && t.rank == rankAssignmentEpoch {
			v := codec.NewValueReader(g.runner.latest.Get(RecordKey{Type: typ}))
			v.Int32()
			v.TaggedFields(func(tag uint64, data []byte) {
				if tag == TagPartitionCounts {
					counts = decodeCounts(data)
				}
			})
		}
	}
	return counts
}

// noteTopics sees all records before they are written. It puts the counts into a classic group's
// record, and notes whether the counts may have to be written again afterwards.
func (g *Group) noteTopics(rs []Record) {
	if g.conf.Image == nil {
		return
	}
	f, checked := &g.tracked, ""
	for _, r := range rs {
		switch r := r.(type) {
		case *MetadataRecord:
			f.stale = true
			if r.Metadata != nil {
				r.Metadata.Counts = f.counts
			}
		case *MembershipRecord:
			f.stale = f.stale || recordTypes[r.Type].rank == rankGroupEpoch
		case *OffsetRecord:
			if r.Topic != checked {
				t, ok := g.conf.Image().Topic(r.Topic)
				f.stale, checked = f.stale || r.Tombstone() || ok && !g.TracksNewPartitionsOf(t), r.Topic
			}
		}
	}
}
