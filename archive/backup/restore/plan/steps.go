package plan

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Place identifies a partition within a restore.
type Place struct {
	Topic     int // the index in Restore.Topics
	Partition int32
}

// Unopened yields the partitions that a restore has not opened for producers yet.
func Unopened(r *metadata.Restore, im *metadata.Image) iter.Seq2[Place, *metadata.Partition] {
	return func(yield func(Place, *metadata.Partition) bool) {
		for n := range r.Topics {
			t, ok := im.TopicByID(r.Topics[n].ID)
			for i := 0; ok && i < len(t.Partitions); i++ {
				if p := &t.Partitions[i]; p.Copying != nil && p.Copying.Hold && !yield(Place{n, int32(i)}, p) {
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
	Seize       Step = iota // take over the ownership of the object store
	AwaitCopies             // wait while the leaders append batches and markers
	Drain                   // make the replicas sync at once
	AwaitSyncs
	Open // open the topics; the restore of a single topic first commits the groups' offsets
	AwaitOpening
	WritePoint // write the first backup of the store's new owner
	Finish
)

// Counts counts the partitions that are still being restored. A partition whose leader has not
// reported counts in both fields.
type Counts struct {
	Copying  int // partitions whose log is not complete
	Unsynced int // partitions that are not complete on the disks of all in-sync replicas
}

// Next returns the controller's next step, and the topics that the step applies to.
//
// Nothing is copied once a topic is open, so Open waits until all records are synced and a power
// cut cannot lose any. The internal topics are opened last, so that coordinators load their groups
// only after all other topics are open.
func Next(r *metadata.Restore, im *metadata.Image, c Counts) (Step, []metadata.RestoredTopic) {
	var users, internal []metadata.RestoredTopic
	var running, usersEnd, anyEnds bool
	for at, p := range Unopened(r, im) {
		running = running || p.Copying.Phase == metadata.CopyRunning
		switch t := r.Topics[at.Topic]; {
		case p.Copying.Ending():
			usersEnd, anyEnds = usersEnd || !metadata.IsOwn(t.Name), true
		case at.Partition > 0: // one command opens all partitions, so list each topic once
		case metadata.IsOwn(t.Name):
			internal = append(internal, t)
		default:
			users = append(users, t)
		}
	}
	switch claim := metadata.ArchivesOf(im).Claim(); {
	case claim == metadata.Claim{State: metadata.ClaimPending, Generation: r.Generation}:
		return Seize, nil
	case c.Copying > 0:
		return AwaitCopies, nil
	case running:
		return Drain, slices.Concat(users, internal)
	case c.Unsynced > 0:
		return AwaitSyncs, nil
	case len(users) > 0:
		return Open, users
	case len(internal) > 0 && !usersEnd:
		return Open, internal
	case anyEnds:
		return AwaitOpening, nil
	case claim == metadata.Claim{State: metadata.ClaimHeld, Generation: r.Generation}:
		return WritePoint, nil
	}
	return Finish, nil
}
