package plan

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// PartitionRef identifies a partition within a restore.
type PartitionRef struct {
	Topic     int // the index in Restore.Topics
	Partition int32
}

// UnopenedPartitions yields the partitions that a restore has not opened for producers yet.
func UnopenedPartitions(r *metadata.Restore, im *metadata.Image) iter.Seq2[PartitionRef, *metadata.Partition] {
	return func(yield func(PartitionRef, *metadata.Partition) bool) {
		for n := range r.Topics {
			t, ok := im.TopicByID(r.Topics[n].ID)
			for i := 0; ok && i < len(t.Partitions); i++ {
				if p := &t.Partitions[i]; p.Ingest != nil && p.Ingest.HoldRetention && !yield(PartitionRef{n, int32(i)}, p) {
					return
				}
			}
		}
	}
}

// CountPartitions returns how many partitions the topics of a restore have, but at least 1.
func CountPartitions(r *metadata.Restore, im *metadata.Image) (n int) {
	for _, restored := range r.Topics {
		if t, ok := im.TopicByID(restored.ID); ok {
			n += len(t.Partitions)
		}
	}
	return max(1, n)
}

// Step is what the controller does next in a restore.
type Step int8

// The steps, in their order.
const (
	StepTakeOver    Step = iota // take over the ownership of the object store
	StepAwaitIngest             // wait while the leaders append batches and markers
	StepRequestSync             // make the replicas sync immediately
	StepAwaitSync
	StepOpen // open the topics; the restore of a single topic first commits the groups' offsets
	StepAwaitOpen
	StepWriteBackup // write the first backup of the store's new owner
	StepFinish
)

// Counts counts the partitions that are still being restored. A partition whose leader has not
// reported counts in both fields.
type Counts struct {
	Ingesting int // partitions whose log is not complete
	Unsynced  int // partitions that are not complete on the disks of all in-sync replicas
}

// Next returns the controller's next step, and the topics that the step applies to.
//
// Nothing is ingested once a topic is open, so StepOpen waits until all records are synced and
// cannot be lost in a power loss. The internal topics are opened last, so that coordinators load
// their groups only after all other topics are open.
func Next(r *metadata.Restore, im *metadata.Image, c Counts) (Step, []metadata.RestoredTopic) {
	var users, internal []metadata.RestoredTopic
	var running, usersEnd, anyEnds bool
	for at, p := range UnopenedPartitions(r, im) {
		running = running || p.Ingest.Phase == metadata.IngestRunning
		switch t := r.Topics[at.Topic]; {
		case p.Ingest.Ending():
			usersEnd, anyEnds = usersEnd || !metadata.IsKarstInternal(t.Name), true
		case at.Partition > 0: // one command opens all partitions, so list each topic once
		case metadata.IsKarstInternal(t.Name):
			internal = append(internal, t)
		default:
			users = append(users, t)
		}
	}
	switch claim := metadata.ArchivesOf(im).Ownership(); {
	case claim == metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: r.Generation}:
		return StepTakeOver, nil
	case c.Ingesting > 0:
		return StepAwaitIngest, nil
	case running:
		return StepRequestSync, slices.Concat(users, internal)
	case c.Unsynced > 0:
		return StepAwaitSync, nil
	case len(users) > 0:
		return StepOpen, users
	case len(internal) > 0 && !usersEnd:
		return StepOpen, internal
	case anyEnds:
		return StepAwaitOpen, nil
	case claim == metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: r.Generation}:
		return StepWriteBackup, nil
	}
	return StepFinish, nil
}
