package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Replicas that are behind their archive read the store in a few workers of their own. Neither the
// image nor a fetcher may wait for it, because they serve other partitions too.

const (
	catchUpWorkers = 16
	// catchUpStep is how many bytes a leader copies before it lets others have the worker.
	catchUpStep = 64 << 20
	// skipTimeout is how long a follower waits for a catalog. After it, the store counts as away
	// for as long again, so that thousands of empty followers do not each wait in turn.
	skipTimeout = 5 * time.Second

	minCatchUpPause = 50 * time.Millisecond
	maxCatchUpPause = 2 * time.Second
)

var (
	errStopped   = errors.New("the partition no longer waits for its archive")
	errMore      = errors.New("more is to be copied")
	errUnclaimed = errors.New("run kctl store claim")
)

// catchUp brings one replica up to its archive, in one leader epoch. One worker has it at a time.
type catchUp struct {
	p     *Partition
	epoch metadata.LeaderEpoch
	// follower is nil for a leader. A follower is not fetched meanwhile.
	follower *followedPartition
	moved    bool  // the follower's leader lacks the records; otherwise the store may be skipped
	start    int64 // the log start that the follower's leader has reported

	// unclaimed is set for a tiered leader that was elected after a recovery of the metadata. newer
	// says that the store is known to be ahead of its pointer.
	unclaimed, newer bool
	generation       uint32 // of the claim at the election

	prepared bool // the leader's log is a prefix of the archive
	failures int
	failure  atomic.Pointer[error] // of the last attempt

	mu struct { // held while the log is changed
		sync.Mutex
		stopped bool
	}
}

// stop returns once the log is not changed any more. It does not wait for the store.
func (c *catchUp) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.stopped = true
}

func (c *catchUp) change(f func(*commitlog.Log) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stopped {
		return errStopped
	}
	return f(c.p.log)
}

// catchUpQueue holds the work that no worker has.
type catchUpQueue struct {
	more           chan struct{}
	storeDownUntil atomic.Pointer[time.Time] // see skipTimeout
	mu             struct {
		sync.Mutex
		waiting []*catchUp
	}
}

func (q *catchUpQueue) add(c *catchUp) {
	if q.more == nil {
		c.failure.Store(&errNoStore)
		return
	}
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, c)
	q.mu.Unlock()
	notify(q.more)
}

// take returns nil once ctx has ended.
func (q *catchUpQueue) take(ctx context.Context) *catchUp {
	for ctx.Err() == nil {
		q.mu.Lock()
		if len(q.mu.waiting) > 0 {
			c := q.mu.waiting[0]
			q.mu.waiting[0], q.mu.waiting = nil, q.mu.waiting[1:]
			q.mu.Unlock()
			notify(q.more) // for the next worker
			return c
		}
		q.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-q.more:
		}
	}
	return nil
}

// runCatchUps is one worker.
func (s *Set) runCatchUps(ctx context.Context) {
	for c := s.env.catchUps.take(ctx); c != nil; c = s.env.catchUps.take(ctx) {
		if c.follower != nil {
			s.restartFollower(ctx, c)
		} else if c.p.awaitsArchive.Load() == c && c.p.role.Load().err == nil {
			s.repairLeader(ctx, c)
		}
	}
}

// restartFollower makes one attempt. If it fails, the next fetch shows whether it takes another.
func (s *Set) restartFollower(ctx context.Context, c *catchUp) {
	d, p := c.follower, c.p
	err := c.skipToArchive(ctx)
	if err != nil && ctx.Err() == nil && p.follows(c.epoch) {
		s.env.confirmer.log.warn("follower cannot restart at the end of the archive", "store",
			"topic", p.Topic(), "partition", p.index, "err", err)
	}
	d.restarted.Store(true)
	d.restarting.Store(false)
	if err != nil && c.moved {
		d.f.backOff(d)
		return
	}
	d.f.refetch(d)
	notify(d.f.wake)
}

func (c *catchUp) skipToArchive(ctx context.Context) error {
	p, q := c.p, &c.p.env.catchUps
	pointer := PointerOf(p)
	if !p.follows(c.epoch) || !p.archived().Passed(p.logState()) {
		return nil
	}
	if !c.moved {
		if until := q.storeDownUntil.Load(); until != nil && p.env.mono().Before(*until) {
			return context.DeadlineExceeded
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, skipTimeout)
		defer cancel()
	}
	state, err := p.env.remote.State(ctx, c.id(), pointer)
	if err != nil {
		if ctx.Err() != nil {
			q.storeDownUntil.Store(new(p.env.mono().Add(skipTimeout)))
		}
		return err
	}
	return c.restartAfter(pointer, state, c.start)
}

func (c *catchUp) id() metadata.PartitionID { return partitionID(c.p.TopicID(), c.p.index) }

func (c *catchUp) restartAfter(at metadata.Pointer, state RemoteState, start int64) error {
	return c.change(func(log *commitlog.Log) error {
		return commitlog.RestartAfter(log, int32(c.epoch), commitlog.Archived{
			Start: min(max(start, at.Start), at.End), End: at.End, Epochs: state.Epochs, Producers: state.Producers,
		})
	})
}

// repairLeader takes one step, and then lets the leader serve or queues the next.
func (s *Set) repairLeader(ctx context.Context, c *catchUp) {
	p := c.p
	err := c.awaitClaim(ctx, s.Image())
	if err == nil {
		err = c.repair(ctx)
	}
	switch {
	case err == nil:
		s.logger.Info("leader has caught up with the archive", "topic", p.Topic(), "partition", p.index)
		s.applying.Lock()
		defer s.applying.Unlock()
		s.endWait(c, s.Image())
	case errors.Is(err, errMore):
		c.failure.Store(nil)
		s.env.catchUps.add(c)
	case errors.Is(err, errStopped), ctx.Err() != nil:
	case p.log.Err() != nil:
		p.fail(p.offlineError(p.log.Err()))
	default:
		c.failure.Store(&err)
		s.env.confirmer.log.warn("leader cannot catch up with the archive yet", "store",
			"topic", p.Topic(), "partition", p.index, "err", err)
		pause := tick.Backoff{First: minCatchUpPause, Max: maxCatchUpPause, Jitter: true}.Pause(c.failures)
		c.failures++
		time.AfterFunc(pause, func() { s.env.catchUps.add(c) })
	}
}

// awaitClaim fails while a claim may still bring a newer archive. That would win against all that
// is written until then, and a tiered log cannot do without its archive.
func (c *catchUp) awaitClaim(ctx context.Context, im *metadata.Image) (err error) {
	claim := metadata.ArchivesOf(im).Claim()
	claimed := claim.State == metadata.ClaimHeld && claim.Generation > c.generation
	if !c.unclaimed || claimed || !c.p.Settings().Topic.Archive.Tiered {
		return nil
	}
	if !c.newer {
		c.newer, err = c.p.env.remote.Newer(ctx, c.id(), PointerOf(c.p))
	}
	if c.newer {
		return errUnclaimed
	}
	return err
}

// repair returns nil when the log holds the archive, and errMore after catchUpStep bytes.
func (c *catchUp) repair(ctx context.Context) error {
	p := c.p
	pointer, archived := PointerOf(p), p.archived()
	if err := p.loadable(); err != nil {
		return err
	}
	if !c.prepared || archived.Tiered {
		if p.holdsArchive(false) {
			return nil
		}
		state, err := p.env.remote.State(ctx, c.id(), pointer)
		if err != nil {
			return err
		}
		a := archived.Repair(partition.RepairInput{
			Log: p.logState(), EndOf: p.endOf, Epochs: epochEnds(state.Epochs, pointer.End), Compacted: c.compacted(),
		})
		if a.Kind == partition.RestartAtArchive {
			return c.restartAfter(pointer, state, a.LogStart)
		}
		if a.To < p.log.HighWatermark() { // committed records go only if the store can replace them
			alive := func([]byte) error { return c.change(func(*commitlog.Log) error { return nil }) }
			if err := p.env.remote.Batches(ctx, c.id(), pointer, a.To, alive); err != nil {
				return err
			}
		}
		if err := c.change(func(log *commitlog.Log) error { return c.prepare(log, a, pointer.End) }); err != nil {
			return err
		}
		c.prepared = true
	}
	return c.copyArchive(ctx, pointer)
}

func (c *catchUp) compacted() bool {
	return c.p.Settings().Log.Compact || c.p.log.Removals().Compacted() > 0
}

// prepare cuts the log back to what it shares with an archive that ends at end.
func (c *catchUp) prepare(log *commitlog.Log, a partition.Action, end int64) error {
	if a.Kind == partition.Truncate {
		return log.TruncateTo(int32(c.epoch), a.To)
	}
	compacted := c.compacted()
	if err := log.TruncateFully(int32(c.epoch), a.To); err != nil || !compacted {
		return err
	}
	return log.Removals().Inherit(end, 0) // a returning replica may need tombstones that the archive lacks
}

func (c *catchUp) copyArchive(ctx context.Context, pointer metadata.Pointer) error {
	p, copied := c.p, 0
	take := func(batches []byte) error {
		return c.change(func(log *commitlog.Log) error {
			end, err := log.AppendAsFollower(int32(c.epoch), batches)
			log.SetHighWatermark(end)
			return err
		})
	}
	if p.log.End() < pointer.End {
		err := p.env.remote.Batches(ctx, c.id(), pointer, p.log.End(), func(batches []byte) error {
			if copied >= catchUpStep {
				return errMore
			}
			copied += len(batches)
			return take(batches)
		})
		if err != nil {
			return err
		}
	}
	if end := p.log.End(); end < pointer.End { // compaction has left nothing there
		if err := take(batch.Empty(end, pointer.End, int32(pointer.LastEpoch))); err != nil {
			return err
		}
	}
	// Followers join the ISR once they have synced what their leader has. The start may lie inside
	// the first batch.
	return c.change(func(log *commitlog.Log) error { return errors.Join(log.Sync(), p.followStart(pointer.Start)) })
}

// epochEnds turns the starts of epochs into their ends, in a log that ends at end.
func epochEnds(starts []files.EpochStart, end int64) []partition.EpochEnd {
	ends := make([]partition.EpochEnd, len(starts))
	for i, e := range starts {
		ends[i] = (partition.EpochEnd{Epoch: metadata.LeaderEpoch(e.Epoch), End: end})
		if i > 0 {
			ends[i-1].End = e.Start
		}
	}
	return ends
}

// restartAtArchive takes a follower out of its fetcher's requests until a worker has tried that.
// moved and start are as in catchUp.
func (d *followedPartition) restartAtArchive(moved bool, start int64) {
	if !d.restarting.Swap(true) {
		d.p.env.catchUps.add(&catchUp{p: d.p, epoch: d.machine.Epoch, follower: d, moved: moved, start: start})
	}
}
