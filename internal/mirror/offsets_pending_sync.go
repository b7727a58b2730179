package mirror

import (
	"iter"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// The offsets of groups are copied in rounds, and never point past the copied records. So a copy
// that is new, resumed or recovered has its records before it has its offsets. It has caught up
// only after a round that began when it had what the source held at first.

// OffsetsDue knows which partitions still wait for that round. Its methods do not change it, and in
// the zero value all partitions wait.
type OffsetsDue struct {
	partitions map[partitionIncarnation]offsetsWait
}

// partitionIncarnation tells a partition from its earlier copies, which have the same topic id.
type partitionIncarnation struct {
	TopicPartition
	id      uuid.UUID
	rewound metadata.LeaderEpoch
}

type offsetsWait struct {
	goal int64 // the source's end, as the leader first reported it
	done bool
}

// activePartitions yields the partitions that a mirror is copying, with their leader epochs.
func activePartitions(im *metadata.Image, m *metadata.Mirror) iter.Seq2[partitionIncarnation, metadata.LeaderEpoch] {
	return func(yield func(partitionIncarnation, metadata.LeaderEpoch) bool) {
		for mt := range m.Topics() {
			local, exists := im.TopicByID(mt.ID)
			for i := 0; exists && mt.State.IsFetching() && i < len(local.Partitions); i++ {
				at, p := TopicPartition{mt.Name, int32(i)}, &local.Partitions[i]
				if !hasFailed(mt.Partition(at.Partition)) && !yield(partitionIncarnation{at, mt.ID, p.Rewind.Epoch}, p.LeaderEpoch) {
					return
				}
			}
		}
	}
}

// Any reports whether a partition of the mirror waits.
func (d OffsetsDue) Any(im *metadata.Image, m *metadata.Mirror) bool {
	for c := range activePartitions(im, m) {
		if !d.partitions[c].done {
			return true
		}
	}
	return false
}

// Observe returns the state now, and the state after a round that begins now and succeeds.
func (d OffsetsDue) Observe(im *metadata.Image, m *metadata.Mirror, progress ProgressMap) (now, after OffsetsDue) {
	now.partitions, after.partitions = map[partitionIncarnation]offsetsWait{}, map[partitionIncarnation]offsetsWait{}
	for c, epoch := range activePartitions(im, m) {
		p := progress[c.TopicPartition]
		current := p.Verified && p.Epoch == epoch
		wait, known := d.partitions[c]
		if !known && !current {
			continue
		} else if !known {
			wait.goal = p.SourceEnd
		}
		now.partitions[c] = wait
		wait.done = wait.done || current && p.HighWatermark >= min(wait.goal, p.SourceEnd)
		after.partitions[c] = wait
	}
	return now, after
}

// CapsOffsets reports whether a copy is so far behind that a round leaves old offsets in it. Once
// such a lag is over, the offsets are due again. They are not due while it lasts, because a user
// may accept a steady lag, and no round could then end the wait.
func CapsOffsets(im *metadata.Image, m *metadata.Mirror, progress ProgressMap) bool {
	for c := range activePartitions(im, m) {
		p := progress[c.TopicPartition]
		if p.Lag > time.Second || p.Lag < 0 && p.LagRecords > p.MissingOldest {
			return true
		}
	}
	return false
}
