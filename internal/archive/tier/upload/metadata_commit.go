package upload

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// commitInterval is the minimum interval between two commits of archive pointers. It keeps uploads
// from flooding the metadata log, however many partitions there are.
const commitInterval = time.Second

// errSuperseded ends a job whose partition has changed while the job ran. It does not count as a
// failure: the next job starts from the new state.
var errSuperseded = errors.New("the partition's leader, local log or archived data changed during the upload")

// committer commits the new archive pointers of all jobs to the metadata log.
//
// An upload takes effect only once its pointer is committed. Each entry contains the leader epoch
// and the pointer that it replaces, and the metadata log rejects it if either has changed. That
// fences a deposed leader without conditional writes, which some object stores ignore: its objects
// are just garbage. The committer batches the entries of many jobs into one command, and reads the
// store's owner object once for all of them.
type committer struct {
	o         *Options
	queue     chan commit
	proposals prometheus.Counter
}

type commit struct {
	metadata.ArchiveCommit
	decidedOn *metadata.Image
	// usedStore indicates that the job has used the object store, so the store's owner is checked
	// before the commit. A committed pointer lets replicas delete local segments. It must therefore
	// not reference objects in a store that another cluster has taken over, or in a directory that
	// is no longer mounted.
	usedStore bool
	done      chan error
}

// commit queues a new archive pointer. It returns nil once the pointer is committed and this
// broker's replica has applied it.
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
		c.waitInterval(ctx)
	}
}

func (c *committer) waitInterval(ctx context.Context) bool {
	return timeutil.Sleep(ctx.Done(), min(commitInterval, c.o.Config.TaskInterval))
}

// checkOwner checks that the cluster still owns the object store. If it does not, the commits with
// usedStore get the error. checkOwner returns the commits that may go ahead.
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

// propose proposes the commits as one command, and repeats it until its outcome is known. Each
// entry names the pointer that it replaces, so a repetition changes nothing. The metadata then
// shows which entries were accepted.
func (c *committer) propose(ctx context.Context, all []commit) {
	var err error
	for again := true; again; again = isOutcomeUnknown(err) && c.waitInterval(ctx) {
		cmd := metadata.CommitArchives{Generation: metadata.ArchivesOf(c.o.Image()).Ownership().Generation}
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
		return // ctx has ended, so no job waits for a result
	}
	im := c.o.Replicas.Image()
	for _, e := range all {
		e.done <- e.outcome(im, err)
	}
}

// outdated reports whether e clears a partition's archive pointer, and the topic's settings have
// changed since that was decided. The metadata log rejects such an entry if the topic is tiered
// now.
func (e *commit) outdated(im *metadata.Image) bool {
	t, ok := im.TopicByID(e.Topic)
	if !ok || e.Pointer.Exists() {
		return false
	}
	topic := metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}
	return im.ConfigVersion(topic) != e.decidedOn.ConfigVersion(topic)
}

func isOutcomeUnknown(err error) bool {
	return errors.As(err, new(*quorum.UnknownOutcomeError)) || errors.As(err, new(*quorum.NotLeaderError)) ||
		errors.As(err, new(*quorum.BusyError))
}

// outcome returns nil if the metadata image shows that the entry was accepted, and otherwise the
// reason why it was not. err is the error of the whole command.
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
	return errors.New("the controller rejected the request to record the upload in the metadata log")
}
