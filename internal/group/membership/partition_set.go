package membership

import (
	"bytes"
	"iter"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
)

// PartitionSet holds partitions by key: a topic id, or the role and subtopology of a task. Each
// list is sorted, without duplicates and not empty. A PartitionSet never changes once a Member has
// it, so responses and jobs may share it.
type PartitionSet[K comparable] map[K][]int32

// PartitionKey is one element of a PartitionSet: a key and a partition.
type PartitionKey[K comparable] struct {
	Key       K
	Partition int32
}

// AssignmentEpochs holds the member epoch in which a member got each of its partitions.
type AssignmentEpochs[K comparable] = group.SmallMap[PartitionKey[K], int32]

// Add inserts partitions, given in any order.
func (s PartitionSet[K]) Add(k K, partitions ...int32) {
	if len(partitions) == 0 {
		return
	}
	all := append(s[k], partitions...)
	for i := max(len(s[k]), 1); i < len(all); i++ {
		if all[i-1] >= all[i] {
			slices.Sort(all)
			all = slices.Compact(all)
			break
		}
	}
	s[k] = all
}

// Has reports whether the set contains a partition.
func (s PartitionSet[K]) Has(k K, partition int32) bool {
	_, ok := slices.BinarySearch(s[k], partition)
	return ok
}

// All yields every element; keys come in no order.
func (s PartitionSet[K]) All() iter.Seq2[K, int32] {
	return func(yield func(K, int32) bool) {
		for k, ps := range s {
			for _, p := range ps {
				if !yield(k, p) {
					return
				}
			}
		}
	}
}

// Filter returns the elements for which keep is true.
func (s PartitionSet[K]) Filter(keep func(K, int32) bool) PartitionSet[K] {
	out := PartitionSet[K]{}
	for k, p := range s.All() {
		if keep(k, p) {
			out[k] = append(out[k], p)
		}
	}
	return out
}

// Minus returns the elements that are not in other.
func (s PartitionSet[K]) Minus(other PartitionSet[K]) PartitionSet[K] {
	return s.Filter(func(k K, p int32) bool { return !other.Has(k, p) })
}

// Union returns the elements of both sets.
func (s PartitionSet[K]) Union(other PartitionSet[K]) PartitionSet[K] {
	out := s.Minus(other)
	for k, ps := range other {
		out.Add(k, ps...)
	}
	return out
}

// Equal reports whether both sets have the same elements.
func (s PartitionSet[K]) Equal(other PartitionSet[K]) bool {
	return maps.EqualFunc(s, other, slices.Equal)
}

// Partitions is a PartitionSet by topic id.
type Partitions = PartitionSet[uuid.UUID]

// TopicIDs lists the topics of a set in order.
func TopicIDs(s Partitions) []uuid.UUID {
	return slices.SortedFunc(maps.Keys(s), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
}

// AppendPartitions writes an array of topic ids with their partitions. Unless since is nil, it also
// writes the epoch at which each partition was assigned.
func AppendPartitions(w codec.Writer, s Partitions, since *AssignmentEpochs[uuid.UUID]) codec.Writer {
	w = w.ArrayLen(len(s))
	for _, id := range TopicIDs(s) {
		var epochs codec.Writer
		if since != nil {
			epochs = epochs.ArrayLen(len(s[id]))
			for _, p := range s[id] {
				epochs = epochs.Int32(since.Get(PartitionKey[uuid.UUID]{id, p}))
			}
		}
		w = w.UUID(id).Int32s(s[id]).TaggedFields(epochs)
	}
	return w
}

// ReadPartitions is the reverse of AppendPartitions.
func ReadPartitions(r *codec.Reader, since *AssignmentEpochs[uuid.UUID]) Partitions {
	s := Partitions{}
	for range r.ArrayLen(len(uuid.UUID{})) {
		id, ps := r.UUID(), r.Int32s()
		s.Add(id, ps...)
		r.TaggedFields(func(tag uint64, data []byte) {
			if epochs := codec.NewTaggedFieldReader(data).Int32s(); tag == 0 && since != nil && len(epochs) == len(ps) {
				for i, p := range ps {
					since.Set(PartitionKey[uuid.UUID]{id, p}, epochs[i])
				}
			}
		})
	}
	return s
}
