// Package share implements the logic of share groups (KIP-932), in which many consumers read one
// partition as a queue. It has three state machines, which run on up to three different brokers:
//
//   - Group, on the group's coordinator, holds the members and their assignments.
//   - Partition, on the leader of a partition, hands out records and tracks their locks and
//     delivery counts.
//   - State, on the leader of a partition of __share_group_state, is the durable form of a
//     Partition.
//
// The leader commits the start offset, the delivery counts, the renewed locks and the
// acknowledgements before it responds to a request. Concurrent requests share one write.
//
// The package is pure. Its subpackages store, delivery and admin do the I/O.
package share

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Errors of operations on a State.
var (
	ErrNoState           = errors.New("the share group has no state for this partition: no member has subscribed to it")
	ErrFencedStateEpoch  = errors.New("the request is fenced: the share state has a newer state epoch")
	ErrFencedLeaderEpoch = errors.New("the request is fenced: the share state belongs to a newer leader")
	ErrInvalidState      = errors.New("the share state has a negative epoch or a malformed batch")
)

// TopicPartition identifies a partition by topic id.
type TopicPartition struct {
	Topic     uuid.UUID
	Partition int32
}

// Key identifies a share partition: one partition as one group reads it.
type Key struct {
	Group string
	TopicPartition
}

// String is the key of FindCoordinator, whose hash chooses the partition of __share_group_state.
func (k Key) String() string { return fmt.Sprintf("%s:%s:%d", k.Group, k.Topic, k.Partition) }

// RecordState is the delivery state of a record, with Kafka's values.
type RecordState int8

// The delivery states.
const (
	RecordAvailable    RecordState = iota
	RecordAcquired                 // locked by a member; stored as RecordAvailable
	RecordAcknowledged             // accepted
	RecordArchiving                // waits to be written to the dead-letter topic
	RecordArchived                 // discarded, or not a record; with a backoff or a dead-letter topic, also accepted
	RecordBackingOff               // waits for its next delivery; specific to Karst, and stored as RecordAvailable
)

func (s RecordState) complete() bool { return s == RecordAcknowledged || s == RecordArchived }

// StateBatch is a range of offsets with the same state. It is unrelated to the record batches of
// the log.
type StateBatch struct {
	First, Last int64
	Status      RecordState
	Deliveries  int16
}

// Len is the number of offsets.
func (b StateBatch) Len() int64 { return b.Last - b.First + 1 }

func (b StateBatch) malformed() bool {
	return b.First < 0 || b.Last < b.First || b.Last == math.MaxInt64 ||
		b.Status < RecordAvailable || b.Status > RecordArchived || b.Deliveries < 0
}

// hasEarlierStateThan reports whether b's delivery state comes before c's in the lifecycle of a
// record.
func (b StateBatch) hasEarlierStateThan(c StateBatch) bool {
	stage := [...]int{RecordAvailable: 0, RecordAcquired: 0, RecordArchiving: 1, RecordAcknowledged: 2, RecordArchived: 2}
	return cmp.Or(stage[b.Status]-stage[c.Status], int(b.Deliveries-c.Deliveries)) < 0
}

// NoStartOffset is the start offset of a share partition before share.auto.offset.reset has been applied.
const NoStartOffset = -1

// State is the stored state of a share partition. It is immutable.
type State struct {
	// SnapshotEpoch rises with each OpTakeOwnership and each reset. Together with Created it is the
	// fencing token of OpWriteAsOwner.
	SnapshotEpoch    int32
	StateEpoch       int32 // the group epoch at the last reset
	LeaderEpoch      int32
	Start            int64 // every record below this offset is complete
	Created, Written int64 // milliseconds since 1970
	Complete         int32 // offsets from Start on that are acknowledged or archived; -1: unknown
	Batches          []StateBatch
	Locks            []AcquisitionLock // the locks at the last write; Kafka has no such field
	// UnseenEpoch is one more than the leader epoch of the last OpWriteAsOwner, or than the leader
	// epoch in which the group started; 0 if there was neither. The state covers no record that was
	// appended in epoch UnseenEpoch or later. Kafka has no such field.
	UnseenEpoch int32
	Discarded   kctlmsg.DiscardedRecords // Kafka has no such field either
}

// TruncatedTo returns the state without the offsets from end on.
func (s State) TruncatedTo(end int64) State {
	var kept []StateBatch
	for _, b := range s.Batches {
		b.Last = min(b.Last, end-1)
		if b.Len() > 0 {
			kept = append(kept, b)
		}
	}
	s.Start, s.Batches = min(s.Start, end), kept
	return s
}

// OpKind is an operation on a State. The numbers are sent between brokers.
type OpKind int8

// The first five operations are Kafka's APIs 83 to 87. Karst's brokers use the other operations,
// which are safe even when they are repeated or delayed.
const (
	OpInitialize         OpKind = iota + 1 // replaces the state by an empty one at Start
	OpRead                                 // returns the state and stores a newer LeaderEpoch
	OpWrite                                // merges Start and Batches
	OpDelete                               // removes the state unless its StateEpoch is newer
	OpReadSummary                          // returns the state
	OpInitializeIfAbsent                   // OpInitialize if there is no state, or the state has no Start
	OpTakeOwnership                        // OpRead that takes ownership, and fences every earlier reader
	OpWriteAsOwner                         // OpWrite, accepted only from the current owner
)

// Op is an operation with its arguments, which are the fields of State that its kind uses.
type Op struct {
	Kind OpKind
	Key  Key
	State
	// IsLatestEpoch indicates that the metadata has no newer leader epoch than that of this
	// OpTakeOwnership. Such an operation also wins against a higher stored epoch, which an import
	// from Kafka can leave behind.
	IsLatestEpoch bool
	// New marks an OpInitializeIfAbsent for a partition that the group has not read before, and
	// Awaited one whose topic was created while members subscribed to it. Neither is sent to the
	// store.
	New, Awaited bool
}

// Apply returns the state after the operation, or old itself if nothing must be written. Nil is the absent state.
func (op *Op) Apply(old *State, now int64) (*State, error) {
	switch {
	case op.Kind < OpInitialize || op.Kind > OpWriteAsOwner:
		return old, ErrInvalidState
	case op.Kind == OpReadSummary, op.Kind == OpInitializeIfAbsent && old != nil && !op.providesStartOffset(old):
		return old, nil
	case op.StateEpoch < 0 || op.LeaderEpoch < 0 || slices.ContainsFunc(op.Batches, StateBatch.malformed):
		return old, ErrInvalidState
	case op.Kind == OpInitialize || op.Kind == OpInitializeIfAbsent || op.Kind == OpDelete:
		return op.replace(old, now)
	case old == nil:
		return nil, ErrNoState
	case op.Kind == OpRead || op.Kind == OpTakeOwnership:
		return op.read(old, now)
	}
	return op.write(old, now)
}

// providesStartOffset reports whether an OpInitializeIfAbsent provides the start offset of a state
// that has none. An offset from a later leader epoch does not qualify, because it would skip the
// records produced since the group started.
func (op *Op) providesStartOffset(s *State) bool {
	return s.Start == NoStartOffset && op.Start > NoStartOffset && op.StateEpoch >= s.StateEpoch &&
		(s.UnseenEpoch == 0 || s.UnseenEpoch == op.UnseenEpoch)
}

func (op *Op) replace(old *State, now int64) (*State, error) {
	if old != nil && op.StateEpoch < old.StateEpoch {
		return old, ErrFencedStateEpoch
	}
	if op.Kind == OpDelete {
		return nil, nil
	}
	next := &State{StateEpoch: op.StateEpoch, Start: max(op.Start, NoStartOffset), Created: now, Written: now}
	next.UnseenEpoch = op.UnseenEpoch
	if old != nil {
		next.SnapshotEpoch, next.Created = old.SnapshotEpoch+1, max(now, old.Created+1)
	}
	if next.Start == NoStartOffset {
		next.Complete = -1
	}
	return next, nil
}

func (op *Op) read(old *State, now int64) (*State, error) {
	if op.LeaderEpoch < old.LeaderEpoch && !op.IsLatestEpoch {
		return old, ErrFencedLeaderEpoch
	}
	if op.Kind == OpRead && op.LeaderEpoch == old.LeaderEpoch {
		return old, nil
	}
	next := *old
	next.SnapshotEpoch++
	next.LeaderEpoch, next.Written = op.LeaderEpoch, now
	return &next, nil
}

func (op *Op) write(old *State, now int64) (*State, error) {
	reclaimed := op.Kind == OpWriteAsOwner && (op.SnapshotEpoch != old.SnapshotEpoch || op.Created != old.Created)
	switch {
	case op.LeaderEpoch < old.LeaderEpoch || reclaimed:
		return old, ErrFencedLeaderEpoch
	case op.StateEpoch < old.StateEpoch:
		return old, ErrFencedStateEpoch
	}
	base := *old
	if op.Kind == OpWriteAsOwner && op.LeaderEpoch >= old.UnseenEpoch { // a new leader may have truncated the state, so it replaces it
		base.Start, base.Batches, base.UnseenEpoch = NoStartOffset, nil, op.LeaderEpoch+1
	}
	next := base.merged(&op.State)
	next.StateEpoch, next.Written, next.Locks = op.StateEpoch, now, op.Locks
	if !slices.Equal(next.Locks, old.Locks) {
		return next, nil
	}
	sameEpochs := next.StateEpoch == old.StateEpoch && next.LeaderEpoch == old.LeaderEpoch && next.UnseenEpoch == old.UnseenEpoch
	if sameEpochs && next.Start == old.Start && next.Discarded == old.Discarded && slices.Equal(next.Batches, old.Batches) {
		return old, nil
	}
	return next, nil
}

// merged returns the state with an update applied. Neither the start offset nor a record's delivery
// state ever moves back, so the order of updates does not matter.
func (s *State) merged(update *State) *State {
	next := *s
	next.LeaderEpoch, next.Start = max(s.LeaderEpoch, update.LeaderEpoch), max(s.Start, update.Start)
	next.Batches = overlay(next.Batches, normalize(update.Batches), next.Start)
	// If two counts have the same total, the one whose loss has been dismissed is the newer.
	was, is := s.Discarded, update.Discarded
	if cmp.Or(is.Records-was.Records, was.Deleted.Records-is.Deleted.Records) > 0 {
		next.Discarded = is
	}
	var complete int64
	for _, b := range next.Batches {
		if b.Status.complete() {
			complete += b.Len()
		}
	}
	next.Complete = int32(min(complete, math.MaxInt32))
	return &next
}

// normalize sorts batches and resolves their overlaps.
func normalize(batches []StateBatch) []StateBatch {
	for i := 1; i < len(batches); i++ {
		if batches[i].First <= batches[i-1].Last {
			half := len(batches) / 2
			return overlay(normalize(batches[:half]), normalize(batches[half:]), 0)
		}
	}
	return batches
}

// overlay merges two normalized lists from an offset on. Where both have an offset, the more advanced state wins.
func overlay(a, b []StateBatch, from int64) []StateBatch {
	var out []StateBatch
	for {
		for len(a) > 0 && a[0].Last < from {
			a = a[1:]
		}
		for len(b) > 0 && b[0].Last < from {
			b = b[1:]
		}
		if len(a) == 0 || len(b) > 0 && b[0].First < a[0].First {
			a, b = b, a
		}
		if len(a) == 0 {
			return out
		}
		part := a[0]
		part.First = max(part.First, from)
		switch {
		case len(b) == 0:
		case b[0].First > part.First:
			part.Last = min(part.Last, b[0].First-1)
		default:
			part.Last = min(part.Last, b[0].Last)
			if part.hasEarlierStateThan(b[0]) {
				part.Status, part.Deliveries = b[0].Status, b[0].Deliveries
			}
		}
		out, from = appendMerged(out, part), part.Last+1
	}
}

// appendMerged appends b to the list, or merges it into the last batch if b continues that batch.
func appendMerged(batches []StateBatch, b StateBatch) []StateBatch {
	if n := len(batches) - 1; n >= 0 && batches[n].continuedBy(b) {
		batches[n].Last = b.Last
		return batches
	}
	return append(batches, b)
}

func (b StateBatch) continuedBy(c StateBatch) bool {
	return b.Last+1 == c.First && b.Status == c.Status && b.Deliveries == c.Deliveries
}
