package mirror

import (
	"iter"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Group offsets are copied in periodic rounds, and never point past the copied records. A partition
// that is new, resumed or recovered therefore has its records before it has its group offsets. It
// counts as caught up only after a round that began when the partition had reached the source's
// initial end offset.

// PendingOffsetSyncs tracks which partitions are still waiting for such a round of group offset
// syncing. It is immutable, and in the zero value all partitions are waiting.
type PendingOffsetSyncs struct {
	partitions map[partitionIncarnation]offsetsWait
}

// partitionIncarnation distinguishes a partition from its earlier incarnations, which have the same
// topic id.
type partitionIncarnation struct {
	TopicPartition
	id      uuid.UUID
	rewound metadata.LeaderEpoch
}

type offsetsWait struct {
	goal int64 // the source's end offset as first reported by the leader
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

// Any reports whether any partition of the mirror is waiting for its group offsets.
func (d PendingOffsetSyncs) Any(im *metadata.Image, m *metadata.Mirror) bool {
	for c := range activePartitions(im, m) {
		if !d.partitions[c].done {
			return true
		}
	}
	return false
}

// Observe returns the current state, and the state that will apply if a round begins now and
// succeeds.
func (d PendingOffsetSyncs) Observe(im *metadata.Image, m *metadata.Mirror, progress ProgressMap) (now, after PendingOffsetSyncs) {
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

// WouldCapGroupOffsets reports whether a partition lags so far that a round would cap its group
// offsets at outdated positions. Once that lag is gone, the offsets are due again. They are not due
// while it lasts, because a user may accept a constant lag, and no round could then end the wait.
func WouldCapGroupOffsets(im *metadata.Image, m *metadata.Mirror, progress ProgressMap) bool {
	for c := range activePartitions(im, m) {
		p := progress[c.TopicPartition]
		if p.Lag > time.Second || p.Lag < 0 && p.LagRecords > p.MissingOldest {
			return true
		}
	}
	return false
}
