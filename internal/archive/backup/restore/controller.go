package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// This file implements the controller's part of a restore. In each round the controller asks all
// brokers for the progress of their partitions, lets plan.NextStep choose a step, and executes it.
// It polls, and keeps the reports out of the metadata log, so a new controller simply asks again.
//
// A report counts only if it comes from the partition's current leader in the current leader epoch,
// because a new leader may be missing records that the previous one had. For the same reason, the
// command that opens the topics is proposed only if no leader epoch has changed since the reports.

const stepIngest = "copying records"

// describe returns the text for a step that the status of a restore shows.
func describe(step plan.RestoreStep, commitsOffsets bool) string {
	switch step {
	case plan.StepTakeOverStore:
		return "taking over the object store"
	case plan.StepAwaitIngest:
		return stepIngest
	case plan.StepRequestSync, plan.StepAwaitSync:
		return "syncing the replicas"
	case plan.StepWriteBackup:
		return "writing the first backup"
	}
	if step == plan.StepOpenTopics && commitsOffsets {
		return "committing group offsets"
	}
	return "opening the topics"
}

const (
	reportTimeout = 3 * time.Second // for one broker's report
	maxProblems   = 20
)

// progress is what the controller has learnt from asking each broker once for its report.
type progress struct {
	step      string
	leftBytes int64 // -1: unknown
	plan.PendingPartitionCounts
	problems []kctlmsg.Note
}

// copyToStatus copies the progress into the status of a restore. p may be nil.
func (p *progress) copyToStatus(a *kctlmsg.RestoreStatus) {
	if p != nil {
		a.Step, a.LeftBytes, a.Ingesting, a.Errors = p.step, min(p.leftBytes, a.Bytes), p.Ingesting, slices.Clone(p.problems)
	}
}

// coordinate carries out the steps of the restore whenever this broker is the controller, until ctx
// ends.
func (a *attempt) coordinate(ctx context.Context) {
	repeat(ctx, func() (err error) {
		for acted := true; acted && err == nil; {
			acted, err = a.runNextStep(ctx)
		}
		return err
	})
}

func (a *attempt) runNextStep(ctx context.Context) (acted bool, _ error) {
	im := a.o.Quorum.Image()
	r := a.runningRestore(im)
	if r == nil || !a.o.Quorum.IsLeader() {
		a.lastProgress.Store(nil)
		return false, nil
	}
	p := a.collectProgress(ctx, r, im)
	step, topics := plan.NextStep(r, im, p.PendingPartitionCounts)
	p.step = describe(step, !r.WholeCluster && !r.IsUndelete())
	waits := step == plan.StepAwaitIngest || step == plan.StepAwaitSync || step == plan.StepAwaitTopicsOpen
	if last := a.lastProgress.Load(); waits || last == nil || last.step != p.step {
		// While a failed step is retried, the status keeps showing its last error.
		a.lastProgress.Store(new(p))
	}
	if waits {
		return false, nil
	}
	err := a.executeStep(ctx, step, im, topics)
	if err != nil && ctx.Err() == nil {
		p.problems = append(slices.Clip(p.problems), kctlmsg.Note{Text: err.Error()})
		a.failIfPermanent(ctx, "", err)
	}
	a.lastProgress.Store(&p)
	return true, err
}

// executeStep carries out a step. im is the metadata image from which the step was chosen.
func (a *attempt) executeStep(ctx context.Context, step plan.RestoreStep, im *metadata.Image, topics []metadata.RestoredTopic,
) error {
	switch r := metadata.RestoreOf(im); {
	case step == plan.StepTakeOverStore:
		return a.takeOverStore(ctx)
	case step == plan.StepRequestSync:
		return a.requestReplicaSyncs(ctx, topics)
	case step == plan.StepOpenTopics && (r.WholeCluster || r.IsUndelete()):
		return a.openTopics(ctx, im, topics, nil)
	case step == plan.StepOpenTopics:
		return a.commitOffsetsAndOpen(ctx, r, im)
	case step == plan.StepWriteBackup:
		return a.writeFirstBackup(ctx, r)
	}
	return a.finish(ctx)
}

// collectProgress asks all brokers for their reports, and adds them up. It accepts a partition's
// report only from its current leader, in the current leader epoch.
func (a *attempt) collectProgress(ctx context.Context, r *metadata.Restore, im *metadata.Image) (p progress) {
	reports := a.fetchReports(ctx, im)
	for at, partition := range plan.PartitionsNotYetWritable(r, im) {
		report, problem := reports[leadership{at, partition.Leader, partition.LeaderEpoch}], "the partition has no leader"
		if partition.Leader != metadata.NoBroker {
			problem = report.GetProblem()
		}
		name := r.Topics[at.Topic].Name
		if problem != "" && len(p.problems) < maxProblems {
			text := fmt.Sprintf("%s-%d: %s", name, at.Partition, problem)
			p.problems = append(p.problems, kctlmsg.Note{Topic: name, Text: text})
		}
		if partition.Ingest.AcceptsBatches() {
			p.add(report)
		}
	}
	return p
}

// add counts one partition's report. A nil report counts as neither ingested nor synced.
func (p *progress) add(report *wire.PbRestoreProgress) {
	if p.leftBytes < 0 || report == nil || report.GetLeftBytes() < 0 {
		p.leftBytes = -1
	} else {
		p.leftBytes += report.GetLeftBytes()
	}
	if !report.GetCopied() {
		p.Ingesting++
	}
	if !report.GetSynced() {
		p.Unsynced++
	}
}

type leadership struct {
	plan.PartitionRef
	leader metadata.BrokerID
	epoch  metadata.LeaderEpoch
}

func (a *attempt) fetchReports(ctx context.Context, im *metadata.Image) map[leadership]*wire.PbRestoreProgress {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	q, brokers := &wire.PbRestoreQuery{Id: []byte(a.initial.ID), Attempt: a.initial.Attempt}, im.Brokers()
	responses := make([]*wire.PbRestoreAnswer, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.ID == a.o.Self {
			responses[i] = a.report(q)
		} else if !b.Fenced {
			// A broker that does not respond gets a nil entry, and is asked again at the next poll.
			calls.Go(func() { responses[i], _ = wire.RestoreProgressRPC.Call(ctx, a.o.Peers, b.ID, q) })
		}
	}
	calls.Wait()
	reports := map[leadership]*wire.PbRestoreProgress{}
	for i, resp := range responses {
		for _, p := range resp.GetPartitions() {
			at := plan.PartitionRef{Topic: int(p.GetTopic()), Partition: p.GetPartition()}
			reports[leadership{at, brokers[i].ID, metadata.LeaderEpoch(p.GetLeaderEpoch())}] = p
		}
	}
	return reports
}

// takeOverStore makes this cluster the owner of the object store. The old cluster, if it still
// runs, then stops uploading and deleting objects.
func (a *attempt) takeOverStore(ctx context.Context) error {
	src, err := a.openStore("")
	if err != nil {
		return err
	}
	mine := archive.StoreOwner{Cluster: a.o.Quorum.Image().ClusterID(), Generation: a.initial.Generation}
	owner, corrupt, err := src.readOwner(ctx, a.initial.SkipUnreadable)
	if err == nil && corrupt {
		err = src.store.Delete(ctx, archive.OwnerKey)
	}
	if err != nil {
		return err
	}
	if owner != mine && owner.Generation >= mine.Generation {
		return archive.Rejectedf("cluster %s has taken over the object store in the meantime", owner.Cluster)
	}
	if err := backupstore.CompareAndSwapOwner(ctx, src.store, owner, mine); err != nil {
		return err
	}
	return a.proposeChange(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
		c.With = []metadata.Command{metadata.SetStoreOwnership{
			Previous: metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: mine.Generation},
			Next:     metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: mine.Generation},
		}}
		return nil
	})
}

func ingestChanges(topics []metadata.RestoredTopic, change metadata.IngestChange) []metadata.Command {
	var c metadata.AlterIngest
	for _, t := range topics {
		change.TopicID, change.Partition = t.ID, metadata.AllPartitions
		c.Changes = append(c.Changes, change)
	}
	return []metadata.Command{c}
}

// requestReplicaSyncs switches the topics to the restore phase in which their replicas sync to disk
// without delay.
func (a *attempt) requestReplicaSyncs(ctx context.Context, topics []metadata.RestoredTopic) error {
	return a.proposeChange(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
		c.With = ingestChanges(topics, metadata.IngestChange{
			Step: metadata.IngestStepUpdate, Ingest: plan.IngestState(metadata.IngestPhaseDraining),
		})
		return nil
	})
}

var errLeaderChanged = errors.New("a partition has a new leader, which must verify its restored log first")

// openTopics ends the ingest and opens the topics to producers. The parameter then is the metadata
// image for which the leaders reported complete logs. If a leader epoch has changed since,
// openTopics returns errLeaderChanged: the new leader may be missing records, and nothing is
// ingested once a topic is open.
func (a *attempt) openTopics(ctx context.Context, then *metadata.Image, topics []metadata.RestoredTopic, notes []string,
) error {
	return a.proposeChange(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		r := &c.Restore
		for at, p := range plan.PartitionsNotYetWritable(r, im) {
			if t, ok := then.TopicByID(r.Topics[at.Topic].ID); !ok || t.Partitions[at.Partition].LeaderEpoch != p.LeaderEpoch {
				return errLeaderChanged
			}
		}
		for _, text := range notes {
			plan.AddNote(r, topics[0].Name, text)
		}
		r.Phase = metadata.RestorePhaseOpening
		if r.WholeCluster {
			r.GroupsMillis = a.o.Wall().UnixMilli()
		}
		c.With = ingestChanges(topics, metadata.IngestChange{Step: metadata.IngestStepEnd})
		return nil
	})
}

// writeFirstBackup ends a takeover by writing the new owner's first backup, which records the
// archive pointers adopted from the old cluster. Until then, only the old cluster's backups protect
// the adopted objects from garbage collection. It also records the generation's origin.
func (a *attempt) writeFirstBackup(ctx context.Context, r *metadata.Restore) error {
	if r.Phase != metadata.RestorePhaseWritingBackup {
		if err := a.proposeChange(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
			c.Restore.Phase = metadata.RestorePhaseWritingBackup
			return nil
		}); err != nil {
			return err
		}
	}
	if err := a.o.WriteBackup(ctx); err != nil {
		return err
	}
	origin, err := backupstore.GenerationOriginOfTakeover(ctx, a.o.Store, r, a.o.Quorum.Image())
	if err == nil {
		err = backupstore.WriteGenerationOrigin(ctx, a.o.Store, origin)
	}
	if err != nil {
		return err
	}
	return a.finish(ctx)
}

func (a *attempt) finish(ctx context.Context) error {
	return a.proposeChange(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		r, left := &c.Restore, 0
		for _, t := range r.Topics {
			if _, ok := im.TopicByID(t.ID); ok {
				left++
			} else {
				plan.AddNote(r, t.Name, fmt.Sprintf("The topic %s was deleted during the restore.", t.Name))
			}
		}
		r.Phase, r.EndedMillis = metadata.RestorePhaseDone, a.o.Wall().UnixMilli()
		if left == 0 && !r.WholeCluster {
			r.Phase = metadata.RestorePhaseCancelled
		}
		return nil
	})
}
