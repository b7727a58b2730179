package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol/private"
)

const stepCopy = "copying records"

// describe names a step for people.
func describe(step plan.Step, whole bool) string {
	switch step {
	case plan.Seize:
		return "taking the store over"
	case plan.AwaitCopies:
		return stepCopy
	case plan.Drain, plan.AwaitSyncs:
		return "syncing the replicas"
	case plan.WritePoint:
		return "writing the first point"
	}
	if step == plan.Open && !whole {
		return "committing group offsets"
	}
	return "opening the topics"
}

const (
	reportTimeout = 3 * time.Second // for one broker's report
	maxProblems   = 20
)

// progress is what the controller has found in one round.
type progress struct {
	step      string
	leftBytes int64 // -1: unknown
	plan.Counts
	problems []private.Note
}

// fill adds to a status. p may be nil.
func (p *progress) fill(a *private.Restore) {
	if p != nil {
		a.Step, a.LeftBytes, a.Copying, a.Errors = p.step, min(p.leftBytes, a.Bytes), p.Copying, slices.Clone(p.problems)
	}
}

// coordinate makes the controller's steps while this broker is the controller.
func (a *attempt) coordinate(ctx context.Context) {
	repeat(ctx, func() (err error) {
		for acted := true; acted && err == nil; {
			acted, err = a.step(ctx)
		}
		return err
	})
}

func (a *attempt) step(ctx context.Context) (acted bool, _ error) {
	im := a.o.Quorum.Image()
	r := a.current(im)
	if r == nil || !a.o.Quorum.IsLeader() {
		a.lastProgress.Store(nil)
		return false, nil
	}
	p := a.collectProgress(ctx, r, im)
	step, topics := plan.Next(r, im, p.Counts)
	p.step = describe(step, r.Whole)
	waits := step == plan.AwaitCopies || step == plan.AwaitSyncs || step == plan.AwaitOpening
	if last := a.lastProgress.Load(); waits || last == nil || last.step != p.step { // an error stays in sight
		a.lastProgress.Store(new(p))
	}
	if waits {
		return false, nil
	}
	err := a.act(ctx, step, im, topics)
	if err != nil && ctx.Err() == nil {
		p.problems = append(slices.Clip(p.problems), private.Note{Text: err.Error()})
		a.failIfLasting(ctx, "", err)
	}
	a.lastProgress.Store(&p)
	return true, err
}

// act carries out a step that was decided on im.
func (a *attempt) act(ctx context.Context, step plan.Step, im *metadata.Image, topics []metadata.RestoredTopic) error {
	switch r := metadata.RestoreOf(im); {
	case step == plan.Seize:
		return a.takeOverStore(ctx)
	case step == plan.Drain:
		return a.drain(ctx, topics)
	case step == plan.Open && r.Whole:
		return a.openTopics(ctx, im, topics, nil)
	case step == plan.Open:
		return a.openWithGroups(ctx, r, im)
	case step == plan.WritePoint:
		return a.writePoint(ctx, r)
	}
	return a.finish(ctx)
}

// collectProgress asks all brokers. It takes a partition's report only from its present leadership.
func (a *attempt) collectProgress(ctx context.Context, r *metadata.Restore, im *metadata.Image) (p progress) {
	reports := a.reports(ctx, im)
	for at, partition := range plan.Unopened(r, im) {
		report, problem := reports[leadership{at, partition.Leader, partition.LeaderEpoch}], "it has no leader"
		if partition.Leader != metadata.NoBroker {
			problem = report.GetProblem()
		}
		name := r.Topics[at.Topic].Name
		if problem != "" && len(p.problems) < maxProblems {
			text := fmt.Sprintf("%s-%d: %s", name, at.Partition, problem)
			p.problems = append(p.problems, private.Note{Topic: name, Text: text})
		}
		if partition.Copying.TakesBatches() {
			p.add(report)
		}
	}
	return p
}

// add counts a partition. report may be nil.
func (p *progress) add(report *wire.PbRestoreProgress) {
	if p.leftBytes < 0 || report == nil || report.GetLeftBytes() < 0 {
		p.leftBytes = -1
	} else {
		p.leftBytes += report.GetLeftBytes()
	}
	if !report.GetCopied() {
		p.Copying++
	}
	if !report.GetSynced() {
		p.Unsynced++
	}
}

type leadership struct {
	plan.Place
	leader metadata.BrokerID
	epoch  metadata.LeaderEpoch
}

func (a *attempt) reports(ctx context.Context, im *metadata.Image) map[leadership]*wire.PbRestoreProgress {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	q, brokers := &wire.PbRestoreQuery{Id: []byte(a.first.ID), Attempt: a.first.Attempt}, im.Brokers()
	answers := make([]*wire.PbRestoreAnswer, len(brokers))
	var calls sync.WaitGroup
	for i, b := range brokers {
		if b.ID == a.o.Self {
			answers[i] = a.report(q)
		} else if !b.Fenced {
			calls.Go(func() { answers[i], _ = wire.RestoreReport.Call(ctx, a.o.Peers, b.ID, q) }) // nil: unreached
		}
	}
	calls.Wait()
	reports := map[leadership]*wire.PbRestoreProgress{}
	for i, answer := range answers {
		for _, p := range answer.GetPartitions() {
			at := plan.Place{Topic: int(p.GetTopic()), Partition: p.GetPartition()}
			reports[leadership{at, brokers[i].ID, metadata.LeaderEpoch(p.GetLeaderEpoch())}] = p
		}
	}
	return reports
}

// takeOverStore writes the owner object, which stops the old cluster's uploads and sweeps.
func (a *attempt) takeOverStore(ctx context.Context) error {
	src, err := a.open("")
	if err != nil {
		return err
	}
	mine := archive.Owner{Cluster: a.o.Quorum.Image().ClusterID(), Generation: a.first.Generation}
	owner, err := src.readOwner(ctx)
	if err != nil {
		return err
	}
	if owner != mine && owner.Generation >= mine.Generation {
		return archive.Refusedf("cluster %s has taken the store over meanwhile", owner.Cluster)
	}
	if err := points.Seize(ctx, src.store, owner, mine); err != nil {
		return err
	}
	return a.alter(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
		c.With = []metadata.Command{metadata.SetClaim{
			Previous: metadata.Claim{State: metadata.ClaimPending, Generation: mine.Generation},
			Claim:    metadata.Claim{State: metadata.ClaimHeld, Generation: mine.Generation},
		}}
		return nil
	})
}

func copyChanges(topics []metadata.RestoredTopic, change metadata.CopyChange) []metadata.Command {
	var c metadata.AlterCopies
	for _, t := range topics {
		change.TopicID, change.Partition = t.ID, metadata.AllPartitions
		c.Changes = append(c.Changes, change)
	}
	return []metadata.Command{c}
}

// drain makes the replicas sync at once.
func (a *attempt) drain(ctx context.Context, topics []metadata.RestoredTopic) error {
	return a.alter(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
		c.With = copyChanges(topics, metadata.CopyChange{Step: metadata.UpdateCopy, Copy: plan.Copy(metadata.CopyDraining)})
		return nil
	})
}

var errElection = errors.New("a leader has changed, and checks its log again")

// openTopics ends the copies, if their leaders are still those of the image then, who have
// reported. Nothing is copied after that.
func (a *attempt) openTopics(ctx context.Context, then *metadata.Image, topics []metadata.RestoredTopic, notes []string,
) error {
	return a.alter(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		r := &c.Restore
		for at, p := range plan.Unopened(r, im) {
			if t, ok := then.TopicByID(r.Topics[at.Topic].ID); !ok || t.Partitions[at.Partition].LeaderEpoch != p.LeaderEpoch {
				return errElection
			}
		}
		for _, text := range notes {
			plan.AddNote(r, topics[0].Name, text)
		}
		r.Phase = metadata.RestoreOpening
		if r.Whole {
			r.GroupsMillis = a.o.Wall().UnixMilli()
		}
		c.With = copyChanges(topics, metadata.CopyChange{Step: metadata.EndCopy})
		return nil
	})
}

// writePoint records the adopted pointers in a point of the new generation. Until then only the old
// cluster's points keep their objects from the sweep.
func (a *attempt) writePoint(ctx context.Context, r *metadata.Restore) error {
	if r.Phase != metadata.RestorePoint {
		if err := a.alter(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error {
			c.Restore.Phase = metadata.RestorePoint
			return nil
		}); err != nil {
			return err
		}
	}
	if err := a.o.WritePoint(ctx); err != nil {
		return err
	}
	return a.finish(ctx)
}

func (a *attempt) finish(ctx context.Context) error {
	return a.alter(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		r, left := &c.Restore, 0
		for _, t := range r.Topics {
			if _, ok := im.TopicByID(t.ID); ok {
				left++
			} else {
				plan.AddNote(r, t.Name, fmt.Sprintf("The topic %s was deleted during the restore.", t.Name))
			}
		}
		r.Phase, r.EndedMillis = metadata.RestoreDone, a.o.Wall().UnixMilli()
		if left == 0 && !r.Whole {
			r.Phase = metadata.RestoreCancelled
		}
		return nil
	})
}
