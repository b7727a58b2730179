package share

import (
	"errors"

	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Record types of __share_group_state.
const (
	typeSnapshot = 0
	typeUpdate   = 1
)

// Tagged fields of their values.
const (
	tagComplete    = 0
	tagUnseenEpoch = 100 // far from Kafka's tags; its readers skip it
	tagDiscarded   = 101
	tagLocks       = 110
)

// StateRecord is a record of __share_group_state.
type StateRecord struct {
	Key Key
	// Update marks a record that holds changes since the last snapshot. Karst reads such records,
	// but writes only tombstones for them.
	Update bool
	State  *State // nil: a tombstone
}

// EncodeKey returns the record's key.
func (r StateRecord) EncodeKey() []byte {
	typ := int16(typeSnapshot)
	if r.Update {
		typ = typeUpdate
	}
	return codec.Writer{}.Int16(typ).NonCompactString(r.Key.Group).UUID(r.Key.Topic).Int32(r.Key.Partition)
}

// EncodeValue returns the value of a snapshot, or nil for a tombstone.
func (r StateRecord) EncodeValue() []byte {
	s := r.State
	if s == nil {
		return nil
	}
	w := codec.NewValueWriter().Int32(s.SnapshotEpoch).Int32(s.StateEpoch).Int32(s.LeaderEpoch).
		Int64(s.Start).Int64(s.Created).Int64(s.Written)
	w = w.ArrayLen(len(s.Batches))
	for _, b := range s.Batches {
		w = w.Int64(b.First).Int64(b.Last).Int8(int8(b.Status)).Int16(b.Deliveries).TaggedFields()
	}
	var tags [tagLocks + 1]codec.Writer
	if s.Complete != -1 {
		tags[tagComplete] = codec.Writer{}.Int32(s.Complete)
	}
	if s.UnseenEpoch != 0 {
		tags[tagUnseenEpoch] = codec.Writer{}.Int32(s.UnseenEpoch)
	}
	if s.Discarded != (kctlmsg.DiscardedRecords{}) {
		for _, n := range storedFields(&s.Discarded) {
			tags[tagDiscarded] = tags[tagDiscarded].Int64(*n)
		}
	}
	for _, l := range s.Locks {
		tags[tagLocks] = tags[tagLocks].Int64(l.First).Int64(l.Last).Int16(l.Deliveries).String(l.Member)
	}
	return w.TaggedFields(tags[:]...)
}

func storedFields(g *kctlmsg.DiscardedRecords) []*int64 {
	return []*int64{
		&g.Records, &g.Dropped.Records, &g.Dropped.From, &g.Dropped.LastMs,
		&g.Deleted.Records, &g.Deleted.From, &g.Deleted.LastMs,
	}
}

// DecodeStateRecord decodes a record. The result keeps none of the bytes.
func DecodeStateRecord(key, value []byte) (StateRecord, error) {
	k := &codec.Reader{Rest: key}
	typ := k.Int16()
	if typ != typeSnapshot && typ != typeUpdate {
		k.Fail("unknown record type")
	}
	r := StateRecord{Update: typ == typeUpdate, Key: Key{k.String(), TopicPartition{k.UUID(), k.Int32()}}}
	if value == nil {
		return r, k.Err
	}
	v := codec.NewValueReader(value)
	s := &State{SnapshotEpoch: v.Int32(), Complete: -1}
	if r.Update {
		s.LeaderEpoch, s.Start = v.Int32(), v.Int64()
	} else {
		s.StateEpoch, s.LeaderEpoch, s.Start, s.Created, s.Written = v.Int32(), v.Int32(), v.Int64(), v.Int64(), v.Int64()
	}
	for range v.ArrayLen(20) {
		b := StateBatch{First: v.Int64(), Last: v.Int64(), Status: RecordState(v.Int8()), Deliveries: v.Int16()}
		v.TaggedFields(nil)
		if b.malformed() {
			return r, ErrInvalidState
		}
		s.Batches = append(s.Batches, b)
	}
	v.TaggedFields(func(tag uint64, data []byte) {
		switch tag {
		case tagComplete:
			s.Complete = codec.NewTaggedFieldReader(data).Int32()
		case tagLocks:
			s.Locks = decodeLocks(codec.NewTaggedFieldReader(data))
		case tagUnseenEpoch:
			s.UnseenEpoch = codec.NewTaggedFieldReader(data).Int32()
		case tagDiscarded:
			fields := codec.NewTaggedFieldReader(data)
			for _, n := range storedFields(&s.Discarded) {
				*n = fields.Int64()
			}
		}
	})
	s.Batches, r.State = normalize(s.Batches), s
	return r, errors.Join(k.Err, v.Err)
}

// decodeLocks leaves out malformed locks, which only causes their records to be redelivered.
func decodeLocks(r *codec.Reader) (locks []AcquisitionLock) {
	for len(r.Rest) > 0 && r.Err == nil {
		l := AcquisitionLock{r.Int64(), r.Int64(), r.Int16(), r.String()}
		if r.Err == nil && l.Deliveries > 0 && !(StateBatch{First: l.First, Last: l.Last}).malformed() {
			locks = append(locks, l)
		}
	}
	return locks
}

// Replay applies the record to the states of its partition of the topic.
func (r StateRecord) Replay(states map[Key]*State) {
	switch old := states[r.Key]; {
	case !r.Update && r.State == nil:
		delete(states, r.Key)
	case !r.Update:
		states[r.Key] = r.State
	case r.State != nil && old != nil:
		states[r.Key] = old.merged(r.State)
	}
}
