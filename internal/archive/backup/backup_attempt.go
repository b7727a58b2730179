package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// maxTxnHold is the longest time for which a backup blocks transactions from committing or
	// aborting.
	maxTxnHold = time.Second
	// callTimeout is the timeout of one call to a leader. Calls made while transactions are blocked
	// have a shorter one.
	callTimeout = 5 * time.Second
	// maxNotes is how many lagging partitions the result of a backup lists.
	maxNotes = 10
)

// attempt is one attempt by the controller to choose a backup's end offsets and to have the
// partitions uploaded up to them.
//
// The controller takes all partition leaders through the same steps. They pause their uploads,
// choose an offset in each partition while no transaction can end, and then upload up to those
// offsets. Transactions wait only while the offsets are chosen, for at most maxTxnHold; producers
// are never stopped. A leader that fails or is too slow does not block the others: its partitions
// are marked as lagging, which makes the backup partial. Package archive explains in
// backup_range.go why the offsets are consistent with each other.
type attempt struct {
	t       *term
	id      uint64
	brokers []*participant
}

// participant is the controller's state for one broker that takes part in a backup. A broker that
// fails is left out of the backup's remaining steps.
type participant struct {
	id            metadata.BrokerID
	failure       error
	left, largest atomic.Int64
	reports       []*wire.PbCutReport
}

// newAttempt prepares one attempt to choose a backup's end offsets. Every broker that leads a partition
// takes part.
func newAttempt(t *term, im *metadata.Image) *attempt {
	leaders := map[metadata.BrokerID]bool{}
	for topic := range im.Topics() {
		for i := range topic.Partitions {
			leaders[topic.Partitions[i].Leader] = true
		}
	}
	delete(leaders, metadata.NoBroker)
	c := &attempt{t: t, id: rand.Uint64()}
	for _, id := range slices.Sorted(maps.Keys(leaders)) {
		c.brokers = append(c.brokers, &participant{id: id})
	}
	return c
}

// takeBackup runs all steps of the attempt. It returns the backup, still without a name and an
// expiry, and notes that explain why the backup is partial, if it is.
func (c *attempt) takeBackup(ctx context.Context, from *metadata.Image) (*archive.Backup, []kctlmsg.Note, error) {
	c.runStep(ctx, stepBegin, from.Index())
	im, disturbed := c.chooseOffsets(ctx)
	backup := &archive.Backup{Image: im, TimeMillis: c.t.o.Wall().UnixMilli()}
	var notes []kctlmsg.Note
	if disturbed != nil {
		notes = append(notes, kctlmsg.Note{Text: "the backup's end offsets may be inconsistent: " + disturbed.Error()})
	}
	c.t.setProgress("uploading the backup's remaining records", -1)
	c.runStep(ctx, stepUpload, im.Index())
	if ctx.Err() != nil {
		return nil, nil, ctx.Err()
	}
	notes = append(notes, c.collectReports(backup)...)
	backup.Partial = len(notes) > 0
	return backup, notes, nil
}

// chooseOffsets makes the leaders choose the backup's offsets while no transaction can end. It
// returns the metadata image for the backup, and an error if the offsets may not be consistent.
func (c *attempt) chooseOffsets(ctx context.Context) (*metadata.Image, error) {
	ctx, release := context.WithTimeout(ctx, maxTxnHold)
	defer release()
	defer func(began time.Time) { c.t.metrics.held.Observe(time.Since(began).Seconds()) }(time.Now())
	var before, after *metadata.Image
	err := c.t.o.Gate.HoldTxnEnds(ctx)
	if err == nil {
		before, err = c.t.image(ctx)
	}
	if err == nil {
		for _, step := range []int32{stepInternal, stepOthers} {
			// Each step gets only a part of maxTxnHold, so that an unresponsive leader leaves time
			// for the next step and for the Raft barrier after it.
			asking, cancel := context.WithTimeout(ctx, maxTxnHold*2/5)
			c.runStep(asking, step, metadata.LastTxnEndIndex(before))
			cancel()
		}
		after, err = c.t.image(ctx)
	}
	if err != nil {
		return c.t.o.Quorum.Image(), fmt.Errorf("the metadata quorum did not respond within %v: %w", maxTxnHold, err)
	} else if !archive.NoTxnEndedBetween(before, after) {
		return after, errors.New("a previous controller ended a transaction while the backup's end offsets were " +
			"being chosen, so the backup may contain only part of that transaction")
	}
	return after, nil
}

// runStep sends a step to all brokers in parallel, and waits for their responses. A broker first
// waits until it has applied the metadata log up to index.
func (c *attempt) runStep(ctx context.Context, step int32, index uint64) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, b := range c.brokers {
		if b.failure != nil {
			continue
		}
		asking.Go(func() {
			q := &wire.PbCutStep{Step: step, Cut: c.id, Index: index}
			for again := true; again; {
				a, err := c.t.sendStep(ctx, b.id, q)
				b.failure, b.reports = err, a.GetReports()
				b.left.Store(a.GetBacklogBytes())
				b.largest.Store(a.GetLargestBacklogBytes())
				if again = err == nil && step == stepUpload && !a.GetUploaded(); again {
					left, _ := c.uploadBacklog()
					c.t.setProgress("uploading the backup's remaining records", left)
				}
			}
		})
	}
}

func (c *attempt) uploadBacklog() (total, largest int64) {
	for _, b := range c.brokers {
		total, largest = total+b.left.Load(), max(largest, b.largest.Load())
	}
	return total, largest
}

// abandon notifies the brokers that failed in a step that this attempt is over. Those brokers then
// resume their periodic uploads immediately, without waiting for their lease to expire.
func (c *attempt) abandon(ctx context.Context) {
	c.brokers = slices.DeleteFunc(c.brokers, func(b *participant) bool { return b.failure == nil })
	for _, b := range c.brokers {
		b.failure = nil
	}
	ctx, cancel := context.WithTimeout(ctx, maxTxnHold)
	defer cancel()
	c.runStep(ctx, stepAbandon, 0)
}

// collectReports adds an entry to backup.Ranges for each partition that is backed up. The notes
// list the partitions whose upload did not reach the backup's end offset.
func (c *attempt) collectReports(backup *archive.Backup) (notes []kctlmsg.Note) {
	im, lagging := backup.Image, 0
	reports, reported, failures := c.reports()
	skip, backedUp := beingRestored(im), c.t.backedUpFilter(im)
	for t := range im.Topics() {
		if skip[t.ID] || !reported[t.ID] && !backedUp(t.Name) {
			continue
		}
		for i := range t.Partitions {
			id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			r, ok := reports[id]
			if !ok {
				r.PartitionID, r.Failure = id, unreportedReason(t.Partitions[i].Leader, failures)
			}
			part, reason := r.ToBackupRange(im)
			backup.Ranges = append(backup.Ranges, part)
			if !part.Lagging {
				continue
			}
			if lagging++; lagging <= maxNotes {
				notes = append(notes, kctlmsg.Note{Topic: t.Name, Text: fmt.Sprintf("%s-%d is not fully backed up: %s",
					t.Name, i, reason)})
			}
		}
	}
	if lagging > maxNotes {
		notes = append(notes, kctlmsg.Note{Text: fmt.Sprintf("%d more partitions are not fully backed up", lagging-maxNotes)})
	}
	return notes
}

// reports returns the leaders' reports by partition, the topics of those partitions, and the error
// of each broker that has failed.
func (c *attempt) reports() (
	reports map[metadata.PartitionID]archive.UploadReport, topics map[uuid.UUID]bool, failures map[metadata.BrokerID]error,
) {
	reports, topics = map[metadata.PartitionID]archive.UploadReport{}, map[uuid.UUID]bool{}
	failures = map[metadata.BrokerID]error{}
	for _, b := range c.brokers {
		failures[b.id] = b.failure
		for _, m := range b.reports {
			r := reportFromProto(m)
			if other, twice := reports[r.PartitionID]; !twice || r.Epoch > other.Epoch {
				reports[r.PartitionID], topics[r.Topic] = r, true
			}
		}
	}
	return reports, topics, failures
}

// unreportedReason returns why a leader has not reported a partition.
func unreportedReason(leader metadata.BrokerID, failures map[metadata.BrokerID]error) string {
	switch {
	case leader == metadata.NoBroker:
		return "the partition has no leader"
	case failures[leader] != nil:
		return fmt.Sprintf("broker %d did not participate in the backup: %v", leader, failures[leader])
	}
	return fmt.Sprintf("broker %d became the partition's leader during the backup, or is not backing up the partition", leader)
}

// beingRestored returns the topics that a restore is still filling. Backups leave them out.
func beingRestored(im *metadata.Image) map[uuid.UUID]bool {
	topics := map[uuid.UUID]bool{}
	if r := metadata.RestoreOf(im); r.InProgress() {
		for _, t := range r.Topics {
			topics[t.ID] = true
		}
	}
	return topics
}
