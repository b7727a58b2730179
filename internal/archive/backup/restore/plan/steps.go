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

// PartitionsNotYetWritable yields the partitions that a restore has not opened for producers yet.
func PartitionsNotYetWritable(r *metadata.Restore, im *metadata.Image) iter.Seq2[PartitionRef, *metadata.Partition] {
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

// RestoreStep is what the controller does next in a restore.
type RestoreStep int8

// The steps, in their order.
const (
	StepTakeOverStore RestoreStep = iota // take over the ownership of the object store
	StepAwaitIngest                      // wait while the leaders append batches and markers
	StepRequestSync                      // make the replicas sync immediately
	StepAwaitSync
	StepOpenTopics // open the topics; the restore of a single topic first commits the groups' offsets
	StepAwaitTopicsOpen
	StepWriteBackup // write the first backup of the store's new owner
	StepFinish
)

// PendingPartitionCounts counts the partitions that are still being restored. A partition whose
// leader has not reported counts in both fields.
type PendingPartitionCounts struct {
	Ingesting int // partitions whose log is not complete
	Unsynced  int // partitions that are not complete on the disks of all in-sync replicas
}

// NextStep returns the controller's next step, and the topics that the step applies to.
//
// Nothing is ingested once a topic is open, so StepOpenTopics waits until all records are synced
// and cannot be lost in a power loss. The internal topics are opened last, so that coordinators
// load their groups only after all other topics are open.
func NextStep(r *metadata.Restore, im *metadata.Image, c PendingPartitionCounts) (RestoreStep, []metadata.RestoredTopic) {
	var users, internal []metadata.RestoredTopic
	var running, usersEnd, anyEnds bool
	for at, p := range PartitionsNotYetWritable(r, im) {
		running = running || p.Ingest.Phase == metadata.IngestPhaseRunning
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
		return StepTakeOverStore, nil
	case c.Ingesting > 0:
		return StepAwaitIngest, nil
	case running:
		return StepRequestSync, slices.Concat(users, internal)
	case c.Unsynced > 0:
		return StepAwaitSync, nil
	case len(users) > 0:
		return StepOpenTopics, users
	case len(internal) > 0 && !usersEnd:
		return StepOpenTopics, internal
	case anyEnds:
		return StepAwaitTopicsOpen, nil
	case claim == metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: r.Generation}:
		return StepWriteBackup, nil
	}
	return StepFinish, nil
}
