package mirror

import (
	"iter"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// The offsets of groups are copied in rounds, and never point past the copied records. So a copy
// that is new, resumed or recovered has its records before it has its offsets. It has caught up
// only after a round that began when it had what the source held at first.

// OffsetsDue knows which partitions still wait for that round. Its methods do not change it, and in
// the zero value all partitions wait.
type OffsetsDue struct{ copies map[partitionCopy]offsetsWait }

// partitionCopy tells a partition from its earlier copies, which have the same topic id.
type partitionCopy struct {
	PartitionName
	id      uuid.UUID
	rewound metadata.LeaderEpoch
}

type offsetsWait struct {
	goal int64 // the source's end, as the leader first reported it
	over bool
}

// runningCopies yields the partitions that a mirror is copying, with their leader epochs.
func runningCopies(im *metadata.Image, m *metadata.Mirror) iter.Seq2[partitionCopy, metadata.LeaderEpoch] {
	return func(yield func(partitionCopy, metadata.LeaderEpoch) bool) {
		for mt := range m.Topics() {
			local, exists := im.TopicByID(mt.ID)
			for i := 0; exists && mt.State.Fetches() && i < len(local.Partitions); i++ {
				at, p := PartitionName{mt.Name, int32(i)}, &local.Partitions[i]
				if !hasFailed(mt.Partition(at.Partition)) && !yield(partitionCopy{at, mt.ID, p.Rewind.Epoch}, p.LeaderEpoch) {
					return
				}
			}
		}
	}
}

// Any reports whether a partition of the mirror waits.
func (d OffsetsDue) Any(im *metadata.Image, m *metadata.Mirror) bool {
	for c := range runningCopies(im, m) {
		if !d.copies[c].over {
			return true
		}
	}
	return false
}

// Observe returns the state now, and the state after a round that begins now and succeeds.
func (d OffsetsDue) Observe(im *metadata.Image, m *metadata.Mirror, progress Progresses) (now, after OffsetsDue) {
	now.copies, after.copies = map[partitionCopy]offsetsWait{}, map[partitionCopy]offsetsWait{}
	for c, epoch := range runningCopies(im, m) {
		p := progress[c.PartitionName]
		current := p.Verified && p.Epoch == epoch
		wait, known := d.copies[c]
		if !known && !current {
			continue
		} else if !known {
			wait.goal = p.SourceEnd
		}
		now.copies[c] = wait
		wait.over = wait.over || current && p.HighWatermark >= min(wait.goal, p.SourceEnd)
		after.copies[c] = wait
	}
	return now, after
}

// CutsOffsets reports whether a copy is so far behind that a round leaves old offsets in it. Once
// such a lag is over, the offsets are due again. They are not due while it lasts, because a user
// may accept a steady lag, and no round could then end the wait.
func CutsOffsets(im *metadata.Image, m *metadata.Mirror, progress Progresses) bool {
	for c := range runningCopies(im, m) {
		p := progress[c.PartitionName]
		if p.Lag > time.Second || p.Lag < 0 && p.LagRecords > p.Lacking {
			return true
		}
	}
	return false
}
