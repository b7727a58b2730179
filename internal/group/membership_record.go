package group

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group/codec"
)

// recordTypes describes the records of consumer, share and streams groups.
var recordTypes = map[int16]struct {
	groupType Type
	named     bool // the key ends with a member id or a regular expression
	rank      int  // Kafka replays the tombstones of a group only in this order
}{
	8: {TypeConsumer, true, 0}, 14: {TypeShare, true, 0}, 22: {TypeStreams, true, 0}, // current assignment
	7: {TypeConsumer, true, 1}, 13: {TypeShare, true, 1}, 21: {TypeStreams, true, 1}, // target assignment
	6: {TypeConsumer, false, 2}, 12: {TypeShare, false, 2}, 20: {TypeStreams, false, 2}, // assignment epoch
	5: {TypeConsumer, true, 3}, 10: {TypeShare, true, 3}, 19: {TypeStreams, true, 3}, // member
	16: {TypeConsumer, true, 4}, 15: {TypeShare, false, 4}, 23: {TypeStreams, false, 4}, // regular expression, share partitions, topology
	4: {TypeConsumer, false, 5},                                                         // partition metadata of Kafka 4.0
	3: {TypeConsumer, false, 6}, 11: {TypeShare, false, 6}, 17: {TypeStreams, false, 6}, // group epoch
}

const rankAssignmentEpoch, rankGroupEpoch = 2, 6

// RecordKey identifies a record within its group.
type RecordKey struct {
	Type int16
	Name string // member id or regular expression; empty for records about the whole group
}

// MembershipRecord is a record of a consumer, share or streams group. Only the group's Membership decodes the value.
type MembershipRecord struct {
	Group string
	RecordKey
	Value []byte // begins with its version; nil: a tombstone
}

// GroupID is the group that the record is about.
func (r *MembershipRecord) GroupID() string { return r.Group }

// Tombstone reports whether the record removes its key.
func (r *MembershipRecord) Tombstone() bool { return r.Value == nil }

func (r *MembershipRecord) appendKey(dst []byte) []byte {
	dst = appendString(appendInt16(dst, r.Type), r.Group)
	if recordTypes[r.Type].named {
		dst = appendString(dst, r.Name)
	}
	return dst
}

func decodeMembershipRecord(typ int16, key *codec.Reader, value []byte) (Record, error) {
	t, ok := recordTypes[typ]
	if !ok {
		return nil, &UnknownTypeError{Type: typ, Version: -1}
	}
	r := &MembershipRecord{Group: key.String(), Type: typ, Value: bytes.Clone(value)}
	if t.named {
		r.Name = key.String()
	}
	if key.Err != nil {
		return nil, &CorruptError{"key", key.Err.Error()}
	}
	return r, nil
}

// CompactedRecords holds the newest value of each key of a group, as compaction would leave them.
type CompactedRecords map[RecordKey][]byte

// OfType yields the names and values of one record type, sorted by name.
func (rs CompactedRecords) OfType(typ int16) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, k := range rs.keys() {
			if k.Type == typ && !yield(k.Name, rs[k]) {
				return
			}
		}
	}
}

// keys returns the keys in the order in which their tombstones must be written.
func (rs CompactedRecords) keys() []RecordKey {
	return slices.SortedFunc(maps.Keys(rs), func(a, b RecordKey) int {
		if a.Type == b.Type {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(recordTypes[a.Type].rank-recordTypes[b.Type].rank, int(a.Type-b.Type))
	})
}

// compactRecords holds the same data as CompactedRecords, in the memory-efficient form in which a
// Group stores it.
type compactRecords struct{ SmallMap[RecordKey, []byte] }

func (rs *compactRecords) set(k RecordKey, value []byte) {
	rs.few = slices.Clone(rs.few) // the slice may be shared; see shareIfEqual
	if value == nil {
		rs.Delete(k)
	} else {
		rs.Set(k, value)
	}
}

// shareIfEqual saves memory: if other holds the same few records, as it does when no write is in
// flight, both use one copy.
func (rs *compactRecords) shareIfEqual(other *compactRecords) {
	same := func(a, b mapEntry[RecordKey, []byte]) bool { return a.key == b.key && bytes.Equal(a.value, b.value) }
	if slices.EqualFunc(rs.few, other.few, same) {
		rs.few = other.few
	}
}

func (rs *compactRecords) clone() compactRecords { return compactRecords{rs.Clone()} }

func (rs *compactRecords) records() CompactedRecords { return maps.Collect(rs.All()) }
