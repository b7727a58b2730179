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
	8: {Consumer, true, 0}, 14: {Share, true, 0}, 22: {Streams, true, 0}, // current assignment
	7: {Consumer, true, 1}, 13: {Share, true, 1}, 21: {Streams, true, 1}, // target assignment
	6: {Consumer, false, 2}, 12: {Share, false, 2}, 20: {Streams, false, 2}, // assignment epoch
	5: {Consumer, true, 3}, 10: {Share, true, 3}, 19: {Streams, true, 3}, // member
	16: {Consumer, true, 4}, 15: {Share, false, 4}, 23: {Streams, false, 4}, // regular expression, share partitions, topology
	4: {Consumer, false, 5},                                                 // partition metadata of Kafka 4.0
	3: {Consumer, false, 6}, 11: {Share, false, 6}, 17: {Streams, false, 6}, // group epoch
}

const rankAssignmentEpoch, rankGroupEpoch = 2, 6

// Key identifies a record within its group.
type Key struct {
	Type int16
	Name string // member id or regular expression; empty for records about the whole group
}

// MembershipRecord is a record of a consumer, share or streams group. Only the group's Membership decodes the value.
type MembershipRecord struct {
	Group string
	Key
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

// Records holds the newest value of each key of a group, as compaction would leave them.
type Records map[Key][]byte

// Of yields the names and values of one record type, sorted by name.
func (rs Records) Of(typ int16) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, k := range rs.keys() {
			if k.Type == typ && !yield(k.Name, rs[k]) {
				return
			}
		}
	}
}

// keys returns the keys in the order in which their tombstones must be written.
func (rs Records) keys() []Key {
	return slices.SortedFunc(maps.Keys(rs), func(a, b Key) int {
		if a.Type == b.Type {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(recordTypes[a.Type].rank-recordTypes[b.Type].rank, int(a.Type-b.Type))
	})
}

// compactRecords holds the same data as Records, in the memory-efficient form in which a Group
// stores it.
type compactRecords struct{ SmallMap[Key, []byte] }

func (rs *compactRecords) set(k Key, value []byte) {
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
	same := func(a, b mapEntry[Key, []byte]) bool { return a.key == b.key && bytes.Equal(a.value, b.value) }
	if slices.EqualFunc(rs.few, other.few, same) {
		rs.few = other.few
	}
}

func (rs *compactRecords) clone() compactRecords { return compactRecords{rs.Clone()} }

func (rs *compactRecords) records() Records { return maps.Collect(rs.All()) }
