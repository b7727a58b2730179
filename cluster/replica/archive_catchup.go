package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A replica can be behind its partition's archive in the object store: a leader after an unclean
// election or a lost disk, or a follower that needs records which only the archive has.
//
// A leader serves no requests until its log continues the archive. A tiered log is simply restarted
// at the archive's end. A log that is only backed up is truncated to what it shares with the
// archive, and then downloads the rest. A follower of a tiered topic downloads no records: it
// restarts its log at the archive's end, and fetches the rest from its leader.
//
// A few dedicated workers do this. The goroutine that applies the image and the fetchers must not
// wait for the store, because they serve other partitions too. A job belongs to one leader epoch,
// and archiveCatchUp.stop guarantees that it changes the log no more once that epoch is over.

const (
	catchUpWorkers = 16
	// catchUpStep is how many bytes a worker downloads for one leader before it turns to the next
	// job.
	catchUpStep = 64 << 20
	// skipTimeout is how long an empty follower waits for the archive's catalog. After a timeout
	// the store counts as down for as long again, so that thousands of empty followers do not each
	// wait in turn.
	skipTimeout = 5 * time.Second

	minCatchUpBackoff = 50 * time.Millisecond
	maxCatchUpBackoff = 2 * time.Second
)

var (
	errStopped        = errors.New("cancelled: the replica is no longer catching up from the object store")
	errMoreToDownload = errors.New("more archived records remain to be copied")
	// ErrStoreUnclaimed means that a leader waits for the cluster to take ownership of its object store.
	ErrStoreUnclaimed = errors.New("the object store has newer data for this partition than the cluster metadata lists: " +
		"run kctl store claim")
)

// archiveCatchUp is the job of bringing one replica up to its archive, in one leader epoch. Only
// one worker runs it at a time.
type archiveCatchUp struct {
	p     *Partition
	epoch metadata.LeaderEpoch
	// follower is nil if the replica leads. A follower does not fetch while the job runs.
	follower      *followedPartition
	onlyInArchive bool  // if false, the leader can also send the records
	start         int64 // the log start that the follower's leader has reported, or that a repair has kept

	// unclaimed is set for a tiered leader that was elected after a metadata recovery, before the
	// cluster took ownership of the store again. newer is set once the store is known to have a
	// later catalog than the one that the leader's pointer refers to.
	unclaimed, newer bool
	generation       uint32 // the generation of the cluster's ownership of the store at the leader's election

	prepared bool  // the leader's log is a prefix of the archive
	from     int64 // where the leader's download began
	failures int
	failure  atomic.Pointer[error] // the error of the last attempt, or nil

	mu struct { // held while the log is changed
		sync.Mutex
		stopped bool
	}
}

// stop cancels the job. After it returns, the job changes the log no more. It does not wait for a
// request to the store.
func (c *archiveCatchUp) stop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.stopped = true
}

func (c *archiveCatchUp) changeLog(f func(*commitlog.Log) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.stopped {
		return errStopped
	}
	return f(c.p.log)
}

// catchUpQueue holds the jobs that wait for a worker.
type catchUpQueue struct {
	more           chan struct{}
	storeDownUntil atomic.Pointer[time.Time] // see skipTimeout
	mu             struct {
		sync.Mutex
		waiting []*archiveCatchUp
	}
}

func (q *catchUpQueue) add(c *archiveCatchUp) {
	if q.more == nil {
		c.failure.Store(&errNoStore)
		return
	}
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, c)
	q.mu.Unlock()
	timeutil.Wake(q.more)
}

// take waits for the next job. It returns nil once ctx has ended.
func (q *catchUpQueue) take(ctx context.Context) *archiveCatchUp {
	for ctx.Err() == nil {
		q.mu.Lock()
		if len(q.mu.waiting) > 0 {
			c := q.mu.waiting[0]
			q.mu.waiting[0], q.mu.waiting = nil, q.mu.waiting[1:]
			q.mu.Unlock()
			timeutil.Wake(q.more) // for the next worker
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

// runCatchUps is the loop of one worker: it runs jobs from the queue until ctx ends.
func (s *Set) runCatchUps(ctx context.Context) {
	for c := s.env.catchUps.take(ctx); c != nil; c = s.env.catchUps.take(ctx) {
		if c.follower != nil {
			s.restartFollower(ctx, c)
		} else if c.p.awaitsArchive.Load() == c && c.p.role.Load().err == nil {
			s.repairLeader(ctx, c)
		}
	}
}

// restartFollower makes one attempt to restart a follower's log at the archive's end, and returns
// the partition to its fetcher. After a failure, the next fetch response shows whether another
// attempt is needed.
func (s *Set) restartFollower(ctx context.Context, c *archiveCatchUp) {
	d, p := c.follower, c.p
	err := c.skipToArchive(ctx)
	if err != nil && ctx.Err() == nil && p.isFollowerIn(c.epoch) {
		s.env.confirmer.log.warn("follower cannot reset its log to the last offset in the object store", "store",
			"topic", p.Topic(), "partition", p.index, "err", err)
	}
	d.runEvent((*replication.Follower).MarkRestartedAtArchive)
	if err != nil && c.onlyInArchive {
		d.f.backOff(d)
		return
	}
	d.f.refetch(d)
	timeutil.Wake(d.f.wake)
}

func (c *archiveCatchUp) skipToArchive(ctx context.Context) error {
	p, q := c.p, &c.p.env.catchUps
	pointer := p.ArchivePointer()
	if !p.isFollowerIn(c.epoch) || !p.archivedRange().EndsBeyondLog(p.logState()) {
		return nil
	}
	if !c.onlyInArchive {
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
	return c.restartAtArchiveEnd(pointer, state, c.start)
}

func (c *archiveCatchUp) id() metadata.PartitionID { return partitionID(c.p.TopicID(), c.p.index) }

func (c *archiveCatchUp) restartAtArchiveEnd(at metadata.ArchivePointer, state RemoteState, start int64) error {
	return c.changeLog(func(log *commitlog.Log) error {
		return log.RestartAfterArchive(int32(c.epoch), commitlog.ArchivedState{
			Start: min(max(start, at.Start), at.End), End: at.End, Epochs: state.Epochs, Producers: state.Producers,
		})
	})
}

// repairLeader takes one step of a leader's job. It then lets the leader serve if the log has
// caught up, and otherwise queues the job again.
func (s *Set) repairLeader(ctx context.Context, c *archiveCatchUp) {
	p := c.p
	err := c.checkStoreOwnership(ctx, s.Image())
	if err == nil {
		err = c.repairLeaderLog(ctx)
	}
	switch {
	case err == nil:
		s.logger.Info("leader has caught up with the archive", "topic", p.Topic(), "partition", p.index)
		s.applying.Lock()
		defer s.applying.Unlock()
		s.endArchiveWait(c, s.Image())
	case errors.Is(err, errMoreToDownload):
		c.failure.Store(nil)
		s.env.catchUps.add(c)
	case errors.Is(err, errStopped), ctx.Err() != nil:
	case p.log.Err() != nil:
		p.fail(p.offlineError(p.log.Err()))
	default:
		c.failure.Store(&err)
		s.env.confirmer.log.warn("leader cannot download its missing records from the object store yet", "store",
			"topic", p.Topic(), "partition", p.index, "err", err)
		delay := timeutil.Backoff{First: minCatchUpBackoff, Max: maxCatchUpBackoff, Jitter: true}.Delay(c.failures)
		c.failures++
		time.AfterFunc(delay, func() { s.env.catchUps.add(c) })
	}
}

// checkStoreOwnership returns an error while the store has a newer archive that the cluster has yet
// to adopt with `kctl store claim`. That archive would replace all records written until then, and
// a tiered log cannot do without its archive.
func (c *archiveCatchUp) checkStoreOwnership(ctx context.Context, im *metadata.Image) (err error) {
	claim := metadata.ArchivesOf(im).Ownership()
	claimed := claim.State == metadata.OwnershipHeld && claim.Generation > c.generation
	if !c.unclaimed || claimed || !c.p.Settings().Topic.Archive.Tiered {
		return nil
	}
	if !c.newer {
		c.newer, err = c.p.env.remote.HasNewerCatalog(ctx, c.id(), c.p.ArchivePointer())
	}
	if c.newer {
		return ErrStoreUnclaimed
	}
	return err
}

// repairLeaderLog makes the leader's log continue the archive. It returns nil when that is done,
// and errMoreToDownload after it has downloaded catchUpStep bytes.
func (c *archiveCatchUp) repairLeaderLog(ctx context.Context) error {
	p := c.p
	pointer, archived := p.ArchivePointer(), p.archivedRange()
	if err := p.ensureLogLoaded(); err != nil {
		return err
	}
	if !c.prepared || archived.Tiered {
		if p.hasArchivedRecords(false) {
			return nil
		}
		state, err := p.env.remote.State(ctx, c.id(), pointer)
		if err != nil {
			return err
		}
		a := archived.RepairAction(replication.ArchiveRepairInput{
			Log: p.logState(), EndOf: p.endOf, Epochs: epochEnds(state.Epochs, pointer.End), Compacted: c.compacted(),
		})
		if a.Kind == replication.ActionRestartAtArchive {
			return c.restartAtArchiveEnd(pointer, state, a.LogStart)
		}
		if a.To < p.log.HighWatermark() { // truncate committed records only if the store can be read
			alive := func([]byte) error { return c.changeLog(func(*commitlog.Log) error { return nil }) }
			if err := p.env.remote.Batches(ctx, c.id(), pointer, a.To, alive); err != nil {
				return err
			}
		}
		c.from = a.To
		if p.log.IncompleteMark().HasHoles() {
			c.start = max(c.start, p.log.Start())
		}
		if err := c.changeLog(func(log *commitlog.Log) error { return c.truncateToShared(log, a, pointer.End) }); err != nil {
			return err
		}
		c.prepared = true
	}
	return c.downloadArchive(ctx, pointer)
}

func (c *archiveCatchUp) compacted() bool {
	return c.p.Settings().Log.Compact || c.p.log.TombstoneRemovals().CompactedBelow() > 0
}

// truncateToShared truncates the log to the records that it shares with the archive. The parameter
// end is the archive's end offset.
func (c *archiveCatchUp) truncateToShared(log *commitlog.Log, a replication.FollowerAction, end int64) error {
	if a.Kind == replication.ActionTruncate {
		return log.TruncateTo(int32(c.epoch), a.To)
	}
	compacted := c.compacted()
	if err := log.TruncateFully(int32(c.epoch), a.To); err != nil || !compacted {
		return err
	}
	return log.TombstoneRemovals().InheritFromLeader(end, 0) // a returning replica may need tombstones that the archive has dropped
}

func (c *archiveCatchUp) downloadArchive(ctx context.Context, pointer metadata.ArchivePointer) error {
	p, copied := c.p, 0
	take := func(batches []byte) error {
		return c.changeLog(func(log *commitlog.Log) error {
			end, err := log.AppendAsFollower(int32(c.epoch), batches)
			log.SetHighWatermark(end)
			return err
		})
	}
	if p.log.End() < pointer.End {
		err := p.env.remote.Batches(ctx, c.id(), pointer, p.log.End(), func(batches []byte) error {
			if copied >= catchUpStep {
				return errMoreToDownload
			}
			copied += len(batches)
			return take(batches)
		})
		if err != nil {
			return err
		}
	}
	if end := p.log.End(); end < pointer.End { // compaction has removed the last records of the archive
		if err := take(batch.NewGapFiller(end, pointer.End, int32(pointer.LastEpoch))); err != nil {
			return err
		}
	}
	if end, lost := p.log.End(), p.log.IncompleteMark().Holes; end < lost.To { // lost offsets are not assigned again
		if err := take(batch.NewGapFiller(end, lost.To, int32(pointer.LastEpoch))); err != nil {
			return err
		}
	}
	// Sync the log, because followers join the ISR once they have synced as much as their leader.
	// Raise the log start, because the archive's start may lie inside the first batch.
	return c.changeLog(func(log *commitlog.Log) error {
		if err := errors.Join(log.Sync(), p.raiseLogStart(max(c.start, pointer.Start))); err != nil {
			return err
		}
		return log.UpdateIncompleteMark(func(m incomplete.Mark) incomplete.Mark {
			return m.AfterRangeRestored(incomplete.Range{From: c.from, To: pointer.End})
		})
	})
}

// epochEnds converts the start offsets of leader epochs to their end offsets. The last epoch ends
// at end.
func epochEnds(starts []files.EpochStart, end int64) []replication.EpochEnd {
	ends := make([]replication.EpochEnd, len(starts))
	for i, e := range starts {
		ends[i] = (replication.EpochEnd{Epoch: metadata.LeaderEpoch(e.Epoch), End: end})
		if i > 0 {
			ends[i-1].End = e.Start
		}
	}
	return ends
}

// restartAtArchive queues a job that restarts the follower's log at the archive's end. The
// partition is not fetched until a worker has run the job. The parameters onlyInArchive and start
// set the job's fields of the same names.
func (d *followedPartition) restartAtArchive(onlyInArchive bool, start int64) {
	d.p.env.catchUps.add(&archiveCatchUp{p: d.p, epoch: d.machine.Epoch, follower: d, onlyInArchive: onlyInArchive, start: start})
}
