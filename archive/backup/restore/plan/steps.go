package plan

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Place is a partition of a restore.
type Place struct {
	Topic     int // its place in Restore.Topics
	Partition int32
}

// Unopened walks the partitions that a restore has not opened for producers yet.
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

// Step is what the controller does next.
type Step int8

// The steps, in their order.
const (
	Seize       Step = iota // write the owner object of a take-over
	AwaitCopies             // leaders append batches and markers
	Drain                   // make the replicas sync at once
	AwaitSyncs
	Open // end the copies; the restore of a topic first commits the offsets of groups
	AwaitOpening
	WritePoint // of a take-over
	Finish
)

// Counts are about the partitions that take batches. One whose leader has not reported is in both.
type Counts struct {
	Copying  int // its log is not complete
	Unsynced int // it is not complete on the disks of all in-sync replicas
}

// Next returns the controller's step, and the topics that it concerns.
//
// Nothing is copied again after Open, so that waits until no power cut can take a record. The
// internal topics are opened last, so that coordinators load their groups after all other topics.
func Next(r *metadata.Restore, im *metadata.Image, c Counts) (Step, []metadata.RestoredTopic) {
	var users, internal []metadata.RestoredTopic
	var running, usersEnd, anyEnds bool
	for at, p := range Unopened(r, im) {
		running = running || p.Copying.Phase == metadata.CopyRunning
		switch t := r.Topics[at.Topic]; {
		case p.Copying.Ending():
			usersEnd, anyEnds = usersEnd || !metadata.IsOwn(t.Name), true
		case at.Partition > 0: // all partitions of a topic end with one command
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
