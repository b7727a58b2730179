package share

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// verifyInterval is how often a group with members checks that all its share states exist. A state
// can be missing after an import without __share_group_state, or after a DeleteShareGroupState
// request.
const verifyInterval = time.Minute

// stateMetadata lists the partitions for which a group has a State, like Kafka's
// ShareGroupStatePartitionMetadata. The states are stored in another topic's log, so each intended
// change is recorded here first. After a failover, the next coordinator completes the change.
type stateMetadata struct {
	names                     map[uuid.UUID]string
	initializing, initialized membership.Partitions
	deleting                  map[uuid.UUID]bool
	// awaited lists, sorted, the topics that members subscribed to before they were created, until
	// those topics have states. All their records are newer than the group.
	awaited []string
}

// tagAwaited is far from Kafka's tags. Kafka skips it.
const tagAwaited = 100

// The requests that change the stored states. The response to SyncStates and ResetOffsets is an
// []Op, which the caller carries out and then reports with StatesSynced. The caller runs one such
// sequence per group at a time.
type (
	// SyncStates asks for the operations that are outstanding.
	SyncStates struct {
		Added  []PartitionOffset // partitions that the group's topics have gained
		Verify bool              // also return the operations that verify the existing states
	}
	// StatesSynced reports operations that all succeeded.
	StatesSynced []Op
	// ResetOffsets sets start offsets in an empty group. No operation may be outstanding.
	ResetOffsets []PartitionOffset
	// DeleteStates marks an empty group's share states of some topics for deletion by the next
	// SyncStates. The response is a map[string]uuid.UUID of the topics that had a state.
	DeleteStates struct {
		All    bool
		Topics []string
	}
)

// PartitionOffset is an offset in a partition.
type PartitionOffset struct {
	Name string // of the topic
	TopicPartition
	Offset int64
}

func (l *stateMetadata) markForInit(name string, tp TopicPartition) {
	if !l.deleting[tp.Topic] && !l.initialized.Has(tp.Topic, tp.Partition) && !l.initializing.Has(tp.Topic, tp.Partition) {
		l.names[tp.Topic] = name
		l.initializing.Add(tp.Topic, tp.Partition)
	}
}

func (g *Group) markAdded(s *group.MembershipStep, added []PartitionOffset) {
	for _, at := range added {
		if len(g.stateMeta.initialized[at.Topic]) > 0 { // its offsets may have been deleted meanwhile
			g.stateMeta.markForInit(at.Name, at.TopicPartition)
		}
	}
	if len(added) > 0 {
		// Verifying would choose the start offsets that a reset has left to the first member.
		g.verifyAt = max(g.verifyAt, s.Now.Mono+1)
		g.saveStateMetadata(s)
	}
}

// noteAwaited updates the list of awaited topics. first indicates that the group had no member
// until now.
func (g *Group) noteAwaited(first bool) {
	l, missed := &g.stateMeta, map[string]bool{}
	for _, name := range l.awaited {
		missed[name] = true
	}
	for id, name := range l.names {
		missed[name] = missed[name] || !g.topicExists(id)
	}
	l.awaited = slices.DeleteFunc(g.Subscriptions(), func(name string) bool {
		id, partitions := g.env.Topic(name)
		return partitions > 0 && (first || !missed[name] || len(l.initialized[id]) > 0)
	})
}

func (l *stateMetadata) dropTopic(id uuid.UUID) {
	delete(l.names, id)
	delete(l.initializing, id)
	delete(l.initialized, id)
	delete(l.deleting, id)
}

func (g *Group) topicExists(id uuid.UUID) bool {
	current, _ := g.env.Topic(g.stateMeta.names[id])
	return current == id
}

// Partitions lists the existing partitions that have a State, by topic name and partition. Their offsets are not set.
func (g *Group) Partitions() (out []PartitionOffset) {
	for _, name := range sortedUnique(slices.Collect(maps.Values(g.stateMeta.names))) {
		id, _ := g.env.Topic(name)
		for _, p := range g.stateMeta.initialized[id] {
			out = append(out, PartitionOffset{Name: name, TopicPartition: TopicPartition{id, p}})
		}
	}
	return out
}

// PartitionsWithState is Partitions in no order, and includes the partitions of deleted topics.
func (g *Group) PartitionsWithState() (out []PartitionOffset) {
	for id, partitions := range g.stateMeta.initialized {
		for _, p := range partitions {
			out = append(out, PartitionOffset{Name: g.stateMeta.names[id], TopicPartition: TopicPartition{id, p}})
		}
	}
	return out
}

func (g *Group) needsSync(now group.ClockReading) bool {
	return len(g.stateMeta.initializing)+len(g.stateMeta.deleting) > 0 || now.Mono >= g.verifyAt
}

func (g *Group) newOp(kind OpKind, tp TopicPartition, start int64) Op {
	return Op{Kind: kind, Key: Key{g.id, tp}, StateEpoch: g.Epoch, Start: start}
}

func (g *Group) pendingOps(s *group.MembershipStep) (ops []Op) {
	l, verify := &g.stateMeta, s.Now.Mono >= g.verifyAt
	if verify {
		g.verifyAt = s.Now.Mono + verifyInterval
	}
	for _, id := range sortedIDs(l.names) {
		add := func(kind OpKind, start int64, partitions ...int32) {
			for _, p := range partitions {
				op := g.newOp(kind, TopicPartition{id, p}, start)
				op.New = kind == OpInitializeIfAbsent && l.initializing.Has(id, p)
				_, op.Awaited = slices.BinarySearch(l.awaited, l.names[id])
				ops = append(ops, op)
			}
		}
		switch {
		case l.deleting[id]: // Kafka's record does not list their partitions
			_, partitions := g.env.Topic(l.names[id])
			for p := range max(partitions, 1) {
				add(OpDelete, 0, p)
			}
		case !g.topicExists(id):
			add(OpDelete, 0, slices.Concat(l.initializing[id], l.initialized[id])...)
		default:
			add(OpInitializeIfAbsent, l.firstOffset(id), l.initializing[id]...)
			if verify {
				add(OpInitializeIfAbsent, NoStartOffset, l.initialized[id]...)
			}
		}
	}
	return ops
}

// firstOffset is where the initializing partitions of a topic begin. Partitions added to a topic
// that the group already reads begin at 0: with "latest", the records written before the first
// fetch would be lost.
func (l *stateMetadata) firstOffset(id uuid.UUID) int64 {
	if len(l.initialized[id]) > 0 {
		return 0
	}
	return NoStartOffset
}

func (g *Group) recordSynced(s *group.MembershipStep, ops []Op) {
	l, ready := &g.stateMeta, map[TopicPartition]bool{}
	for _, op := range ops {
		if op.Kind == OpDelete {
			l.dropTopic(op.Key.Topic)
		}
		ready[op.Key.TopicPartition] = true
	}
	done := l.initializing.Filter(func(id uuid.UUID, p int32) bool { return ready[TopicPartition{id, p}] })
	for id, partitions := range done {
		l.initialized.Add(id, partitions...)
		g.urgent = true
	}
	l.initializing = l.initializing.Minus(done)
	g.saveStateMetadata(s)
	s.Respond(nil)
}

func (g *Group) resetStartOffsets(s *group.MembershipStep, positions ResetOffsets) error {
	if g.Len() > 0 {
		return group.ErrNonEmpty
	}
	g.BumpGroupEpoch(s)
	var ops, others []Op
	for _, at := range positions {
		if _, known := g.stateMeta.names[at.Topic]; !known { // the topic's other partitions must not later count as added
			_, partitions := g.env.Topic(at.Name)
			for p := range partitions {
				g.stateMeta.markForInit(at.Name, TopicPartition{at.Topic, p})
				others = append(others, g.newOp(OpInitializeIfAbsent, TopicPartition{at.Topic, p}, NoStartOffset))
			}
		}
		g.stateMeta.markForInit(at.Name, at.TopicPartition)
		ops = append(ops, g.newOp(OpInitialize, at.TopicPartition, at.Offset))
	}
	g.saveStateMetadata(s)
	s.Respond(append(ops, others...))
	return nil
}

func (g *Group) markForDeletion(s *group.MembershipStep, f DeleteStates) error {
	if g.Len() > 0 {
		return group.ErrNonEmpty
	}
	l, found, topics := &g.stateMeta, map[string]uuid.UUID{}, sortedUnique(f.Topics)
	for id, name := range l.names {
		if _, named := slices.BinarySearch(topics, name); (f.All || named) && g.topicExists(id) {
			delete(l.initializing, id)
			delete(l.initialized, id)
			l.deleting[id], found[name] = true, id
		}
	}
	g.saveStateMetadata(s)
	s.Respond(found)
	return nil
}

func (g *Group) saveStateMetadata(s *group.MembershipStep) {
	g.fresh = false
	s.PutRecord(typeStateMetadata, "", g.stateMeta.encode())
}

func sortedIDs[V any](m map[uuid.UUID]V) []uuid.UUID {
	return slices.SortedFunc(maps.Keys(m), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
}

func (l *stateMetadata) encode() []byte {
	w := codec.NewValueWriter()
	for _, set := range []membership.Partitions{l.initializing, l.initialized} {
		w = w.ArrayLen(len(set))
		for _, id := range sortedIDs(set) {
			w = w.UUID(id).String(l.names[id]).Int32s(set[id]).TaggedFields()
		}
	}
	w = w.ArrayLen(len(l.deleting))
	for _, id := range sortedIDs(l.deleting) {
		w = w.UUID(id).String(l.names[id]).TaggedFields()
	}
	var tags [tagAwaited + 1]codec.Writer
	if len(l.awaited) > 0 {
		tags[tagAwaited] = codec.Writer{}.Strings(l.awaited)
	}
	return w.TaggedFields(tags[:]...)
}

// decodeStateMetadata returns empty metadata for a missing or corrupt value. Later heartbeats list
// the partitions again, and the stored share states are kept.
func decodeStateMetadata(value []byte) stateMetadata {
	l := stateMetadata{map[uuid.UUID]string{}, membership.Partitions{}, membership.Partitions{}, map[uuid.UUID]bool{}, nil}
	r := codec.NewValueReader(value)
	for _, set := range []membership.Partitions{l.initializing, l.initialized, nil} {
		for range r.ArrayLen(len(uuid.UUID{})) {
			id := r.UUID()
			l.names[id] = r.String()
			if set != nil {
				set.Add(id, r.Int32s()...)
			} else {
				l.deleting[id] = true
			}
			r.TaggedFields(nil)
		}
	}
	r.TaggedFields(func(tag uint64, data []byte) {
		if tag == tagAwaited {
			l.awaited = sortedUnique(codec.NewTaggedFieldReader(data).Strings())
		}
	})
	if r.Err != nil && value != nil {
		return decodeStateMetadata(nil)
	}
	return l
}
