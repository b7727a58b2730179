package upload

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/tick"
)

// commitInterval keeps uploads from filling the metadata log, however many partitions there are.
const commitInterval = time.Second

// errSuperseded ends a job that was overtaken. That is no failure: the next one starts from the new
// state.
var errSuperseded = errors.New("the partition's leader, pointer or log changed during the upload")

// committer proposes the pointers of all jobs in one command.
type committer struct {
	o         *Options
	queue     chan commit
	proposals prometheus.Counter
}

type commit struct {
	metadata.ArchiveCommit
	decidedOn *metadata.Image
	// usedStore makes the commit depend on the owner object. A pointer lets replicas delete segments,
	// so it must not name objects in a prefix that was taken over, or below a mount that has gone.
	usedStore bool
	done      chan error
}

// commit returns nil once this broker's partitions have the pointer.
func (c *committer) commit(ctx context.Context, e commit) error {
	e.done = make(chan error, 1)
	for queue := c.queue; ; queue = nil {
		select {
		case queue <- e:
		case err := <-e.done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *committer) run(ctx context.Context) {
	for {
		var all []commit
		select {
		case first := <-c.queue:
			all = append(all, first)
		case <-ctx.Done():
			return
		}
		for range len(c.queue) {
			all = append(all, <-c.queue)
		}
		if all = c.checkOwner(ctx, all); len(all) > 0 {
			c.propose(ctx, all)
		}
		c.pause(ctx)
	}
}

func (c *committer) pause(ctx context.Context) bool {
	return tick.Sleep(ctx.Done(), min(commitInterval, c.o.Config.TaskInterval))
}

// checkOwner fails the commits that need the store unless it is still ours, and returns the others.
func (c *committer) checkOwner(ctx context.Context, all []commit) []commit {
	if !slices.ContainsFunc(all, func(e commit) bool { return e.usedStore }) {
		return all
	}
	err := c.o.Owner.check(ctx)
	return slices.DeleteFunc(all, func(e commit) bool {
		if err != nil && e.usedStore {
			e.done <- err
		}
		return err != nil && e.usedStore
	})
}

// propose repeats the command until its outcome is known. Each entry names the pointer that it
// replaces, so a repetition changes nothing, and the image shows which entries were taken.
func (c *committer) propose(ctx context.Context, all []commit) {
	var err error
	for again := true; again; again = undecided(err) && c.pause(ctx) {
		cmd := metadata.CommitArchives{Generation: metadata.ArchivesOf(c.o.Image()).Claim().Generation}
		for _, e := range all {
			if !e.Pointer.Exists() {
				e.Pointer.Catalog.Index = e.decidedOn.Index()
			}
			cmd.Entries = append(cmd.Entries, e.ArchiveCommit)
		}
		c.proposals.Inc()
		err = c.o.Propose(ctx, cmd)
	}
	if c.o.Replicas.WaitApplied(ctx, c.o.Image().Index()) != nil {
		return // the jobs have ended too
	}
	im := c.o.Replicas.Image()
	for _, e := range all {
		e.done <- e.outcome(im, err)
	}
}

// outdated holds for the clearing of a pointer once the topic's settings have changed. The metadata
// log refuses that if the topic is tiered now.
func (e *commit) outdated(im *metadata.Image) bool {
	t, ok := im.TopicByID(e.Topic)
	if !ok || e.Pointer.Exists() {
		return false
	}
	topic := metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}
	return im.ConfigVersion(topic) != e.decidedOn.ConfigVersion(topic)
}

func undecided(err error) bool {
	return errors.As(err, new(*quorum.UnknownOutcomeError)) || errors.As(err, new(*quorum.NotLeaderError)) ||
		errors.As(err, new(*quorum.BusyError))
}

// outcome reads from im what became of an entry. err is the command's error.
func (e *commit) outcome(im *metadata.Image, err error) error {
	p := metadata.ArchivesOf(im).Pointer(e.Topic, e.Partition)
	t, exists := im.TopicByID(e.Topic)
	switch {
	case exists && p.Committed != e.Previous && p.Catalog == e.Pointer.Catalog:
		return nil
	case !exists || p.Committed != e.Previous || t.Partitions[e.Partition].LeaderEpoch != e.LeaderEpoch, e.outdated(im):
		return errSuperseded
	case err != nil:
		return err
	}
	return errors.New("the metadata log refused the new pointer")
}
