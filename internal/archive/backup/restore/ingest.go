package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
)

const (
	// maxIngesters is how many partitions a broker ingests concurrently. Each has a buffer of 4
	// MiB.
	maxIngesters = 8
	// An ingester waits up to followerWait for its followers to catch up, and checks every
	// followerPoll. After that, another partition gets its turn.
	followerWait, followerPoll = time.Second, 2 * time.Millisecond
	// The ingester of a tiered partition waits up to uploadWait for an upload, and wakes the
	// uploader every uploadWake. After that it reports the delay.
	uploadWait, uploadWake = 30 * time.Second, 250 * time.Millisecond
)

// ingestOutcomes has the last ingest outcome of each partition that this broker leads. It is only a
// cache: after a restart, the ingesters derive their progress from the logs.
type ingestOutcomes struct {
	sync.Mutex
	outcomes map[*replica.Partition]outcome
}

// outcome is the result of the last try to ingest a partition, in one leader epoch.
type outcome struct {
	epoch    metadata.LeaderEpoch
	busy     bool
	ingested bool
	problem  string
	retry    time.Time // the earliest time for the next try
}

func (l *ingestOutcomes) get(j job) outcome {
	l.Lock()
	defer l.Unlock()
	if o := l.outcomes[j.local]; o.busy || o.epoch == j.epoch {
		return o
	}
	return outcome{}
}

func (l *ingestOutcomes) set(j job, o outcome) {
	l.Lock()
	defer l.Unlock()
	if l.outcomes == nil {
		l.outcomes = map[*replica.Partition]outcome{}
	}
	o.epoch = j.epoch
	l.outcomes[j.local] = o
}

// job is a partition that this broker must ingest, as its leader in one leader epoch.
type job struct {
	topic  int // the index of the partition's topic in the restore's Topics
	local  *replica.Partition
	epoch  metadata.LeaderEpoch
	ingest *metadata.Ingest
}

// jobs yields the restore's partitions that this broker leads and that still accept ingested
// batches.
func (a *attempt) jobs() iter.Seq[job] {
	return func(yield func(job) bool) {
		im := a.o.Replicas.Image()
		for at, p := range plan.PartitionsNotYetWritable(a.initial, im) {
			if p.Leader != a.o.Self || !p.Ingest.AcceptsBatches() {
				continue
			}
			local, err := a.o.Replicas.ByID(a.initial.Topics[at.Topic].ID, at.Partition)
			if err == nil && !yield(job{at.Topic, local, p.LeaderEpoch, p.Ingest}) {
				return
			}
		}
	}
}

// ingestLedPartitions reads the backup, and then ingests the partitions that this broker leads
// until ctx ends.
func (a *attempt) ingestLedPartitions(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	slots := make(chan struct{}, maxIngesters)
	repeat(ctx, func() error {
		if err := a.readSource(ctx); err != nil {
			return err
		}
		for j := range a.jobs() {
			o := a.ingests.get(j)
			if o.busy || o.ingested || time.Now().Before(o.retry) {
				continue
			}
			slots <- struct{}{} // no select needed: running ingesters free their slots when ctx ends
			a.ingests.set(j, outcome{busy: true, problem: o.problem})
			all.Go(func() {
				a.ingests.set(j, a.tryIngest(ctx, j))
				<-slots
			})
		}
		return nil
	})
}

func (a *attempt) readSource(ctx context.Context) error {
	if a.logs() != nil {
		return nil
	}
	src, err := a.reopenBackups(ctx, a.initial)
	if err != nil {
		a.sourceError.Store(new(err.Error()))
		a.failIfPermanent(ctx, "", err)
	}
	a.source.Store(src)
	return err
}

// errNotReady means that the ingest must be retried later, and is not a failure. The followers are
// catching up, or the leader is still loading the state of an archive that a takeover has adopted.
var errNotReady = errors.New("the partition does not accept restored batches yet")

func (a *attempt) tryIngest(ctx context.Context, j job) outcome {
	c := ingester{
		attempt: a, job: j, Ingester: replica.AsIngester(j.local),
		part: a.logs().RangesOf(a.initial.Topics[j.topic].Source, j.local.Index()),
	}
	err := ctx.Err()
	if err == nil {
		err = c.restorePartition(ctx)
	}
	switch {
	case err == nil:
		return outcome{ingested: true}
	case ctx.Err() != nil || errors.Is(err, errNotReady) || errors.As(err, new(*replica.NotLeaderError)):
		return outcome{}
	}
	if stale, ok := errors.AsType[*commitlog.StaleEpochError](err); ok && stale.Epoch < int32(j.epoch) {
		err = archive.Rejectedf("the archived batches do not belong to the same log: %v", stale)
	}
	a.failIfPermanent(ctx, j.local.Topic(), fmt.Errorf("%s-%d: %w", j.local.Topic(), j.local.Index(), a.withRecoveryHint(err)))
	return outcome{problem: err.Error(), retry: time.Now().Add(errorBackoff)}
}

// ingester restores one partition on its leader.
//
// It appends the backup's batches with their original offsets and leader epochs, raises the log
// start offset, and writes markers for the transactions that are still open. Followers replicate
// all that as usual. The ingester does not persist its progress, because a checkpoint could be
// ahead of the log after a crash or an election. Each step inspects the log to see what is left to
// do, so any leader can repeat all steps at any time.
type ingester struct {
	*attempt
	job
	replica.Ingester
	part plan.PartitionRanges
}

func (c *ingester) restorePartition(ctx context.Context) error {
	s, err := c.awaitWritable(ctx)
	if c.initial.Generation != 0 && (err == nil || backupstore.IsPermanentlyUnreadable(err)) {
		err = cmp.Or(c.checkAdopted(ctx, err != nil), err)
	}
	if err != nil {
		return err
	}
	if s.LastEpoch <= c.part.LastEpoch() { // a later leader epoch in the log means that all batches are ingested
		for _, span := range []plan.IngestSpan{c.part.Base, c.part.Next} {
			if err := c.ingestSpan(ctx, span); err != nil {
				return err
			}
		}
	}
	if err := c.advanceStart(ctx); err != nil {
		return err
	}
	return c.endOpenTxns(ctx, c.o.Replicas.Image(), c.o.Wall().UnixMilli())
}

// awaitWritable waits briefly until the log accepts ingested batches, and returns the log's state.
func (c *ingester) awaitWritable(ctx context.Context) (replica.IngestState, error) {
	for until := time.Now().Add(followerWait); ; {
		s, err := c.State()
		awaits, isAwaits := errors.AsType[*replica.ArchiveCatchUpError](s.Blocked)
		switch {
		case err != nil:
			return s, err
		case s.Epoch != c.epoch || isAwaits && awaits.Err == nil:
			return s, errNotReady
		case !errors.As(s.Blocked, new(*replica.IngestBacklogError)):
			return s, s.Blocked
		case time.Now().After(until) || !timeutil.Sleep(ctx.Done(), followerPoll):
			return s, errNotReady
		}
	}
}

// append waits until the log is ready, and appends the batches that the given function returns.
func (c *ingester) append(ctx context.Context, batches func(replica.IngestState) []byte) error {
	s, err := c.awaitWritable(ctx)
	if err != nil {
		return err
	}
	if p := batches(s); len(p) > 0 {
		return c.Append(c.epoch, p)
	}
	return nil
}

func (c *ingester) ingestSpan(ctx context.Context, span plan.IngestSpan) error {
	s, err := c.awaitWritable(ctx)
	if err != nil {
		return err
	}
	err = c.logs().scanBatches(ctx, c.part.ID, span, s.End, visitor{
		batches: func(batches []byte) error {
			if err := c.awaitTiering(ctx); err != nil {
				return err
			}
			return c.append(ctx, func(replica.IngestState) []byte { return batches })
		},
		gap: func(l *layout, g plan.OffsetGap) error { return c.skipGap(ctx, l, g) },
	})
	if errors.Is(err, errPastRestoreTime) {
		return nil
	} else if err != nil {
		return err
	}
	return c.append(ctx, func(s replica.IngestState) []byte {
		if s.End >= span.End {
			return nil
		}
		// The backup has no records at its last offsets, which were deleted or compacted. An empty
		// batch covers those offsets, so that new records do not get them again.
		return batch.NewGapFiller(s.End, span.End, int32(max(0, s.LastEpoch, span.Pointer.LastEpoch)))
	})
}

// skipGap records a loss in the metadata, and then advances the log past it.
func (c *ingester) skipGap(ctx context.Context, l *layout, g plan.OffsetGap) error {
	producers, err := c.local.Producers()
	if err != nil {
		return err
	}
	closed, err := c.source.Load().closeGap(ctx, l, g, producers)
	if err != nil {
		return err
	}
	recorded := false
	if err := c.proposeChange(ctx, func(_ *metadata.Image, change *metadata.AlterRestore) error {
		plan.RecordLostOffsets(&change.Restore, c.local.Topic(), c.local.Index(), closed)
		recorded = true
		return nil
	}); err != nil || !recorded {
		return cmp.Or(err, errNotReady)
	}
	return c.append(ctx, func(s replica.IngestState) []byte { return closed.FillerBatches(max(0, s.LastEpoch)) })
}

var errSlowUpload = errors.New("waiting for the partition's records to be uploaded again; `kctl store status` shows " +
	"the uploads")

// awaitTiering waits until most of a tiered partition's records have been uploaded and removed from
// the disk. The store is read faster than it is written, so a topic that is larger than the disk
// would otherwise fill it. The ingester keeps its slot meanwhile, which bounds the disk space of
// all partitions together.
func (c *ingester) awaitTiering(ctx context.Context) error {
	window := plan.MaxBytesAwaitingUpload(&c.local.Settings().Topic, c.o.DataObjectBytes)
	var woken time.Time
	for until := time.Now().Add(uploadWait); window > 0 && c.canUpload(); {
		switch log, err := c.local.LeaderLog(c.epoch); {
		case err != nil:
			return errNotReady
		case log.Size() < window:
			return nil
		case time.Now().After(until):
			return errSlowUpload
		case time.Since(woken) >= uploadWake:
			woken = time.Now()
			c.o.WakeUploader()
		}
		if !timeutil.Sleep(ctx.Done(), minPollInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// advanceStart raises the log start offset to where it was at the time of the backup. The start
// cannot pass the high watermark, so this may have to wait for the followers.
func (c *ingester) advanceStart(ctx context.Context) error {
	for until := time.Now().Add(followerWait); ; {
		switch s, err := c.awaitWritable(ctx); {
		case err != nil || s.Start >= c.part.Base.Start:
			return err
		case s.HighWatermark >= c.part.Base.Start:
			return c.AdvanceLogStart(c.part.Base.Start)
		case time.Now().After(until) || !timeutil.Sleep(ctx.Done(), followerPoll):
			return errNotReady
		}
	}
}

// endOpenTxns appends commit or abort markers for the transactions that are open at the end of the
// restored log. The markers get the leader epoch just below the current one, in which no other
// leader has written. That epoch is above those of all ingested batches, which shows a later leader
// that the ingest is finished.
func (c *ingester) endOpenTxns(ctx context.Context, im *metadata.Image, nowMillis int64) error {
	producers, err := c.local.Producers()
	if err != nil {
		return err
	}
	if err := c.appendMarkers(ctx, c.logs().CommitMarkers(c.part, producers, nowMillis)); err != nil {
		return err
	}
	if producers, err = c.local.Producers(); err != nil {
		return err
	}
	return c.appendMarkers(ctx, producer.IngestEndMarkers(producers, 0, nowMillis))
}

func (c *ingester) appendMarkers(ctx context.Context, markers []batch.Batch) error {
	return c.append(ctx, func(s replica.IngestState) []byte { return plan.AssignMarkerOffsets(markers, s.End, c.epoch-1) })
}

// API returns the handler that reports this broker's progress to the controller, on the cluster
// port.
func (s *Service) API() protocol.API {
	return wire.RestoreProgressRPC.Handler(func(c *protocol.Call, q *wire.PbRestoreQuery) {
		wire.RestoreProgressRPC.Reply(c, s.report(q))
	})
}

func (s *Service) report(q *wire.PbRestoreQuery) *wire.PbRestoreAnswer {
	resp, a := &wire.PbRestoreAnswer{}, s.running.Load()
	if a == nil || a.initial.ID != string(q.GetId()) || a.initial.Attempt != q.GetAttempt() {
		return resp
	}
	src, sourceError := a.logs(), a.sourceError.Load()
	for j := range a.jobs() {
		o := a.ingests.get(j)
		p := &wire.PbRestoreProgress{
			Topic: int32(j.topic), Partition: j.local.Index(), LeaderEpoch: int32(j.epoch), LeftBytes: -1,
		}
		switch state, err := replica.AsIngester(j.local).State(); {
		case src == nil && sourceError != nil:
			o.problem = *sourceError
		case err != nil || src == nil || state.Epoch != j.epoch:
		case o.ingested:
			p.Copied, p.Synced, p.LeftBytes = true, state.Synced >= state.End, 0
		default:
			p.LeftBytes = src.RangesOf(a.initial.Topics[j.topic].Source, p.Partition).RemainingBytes(state.End)
		}
		p.Problem = strings.ToValidUTF8(o.problem, "?")
		resp.Partitions = append(resp.Partitions, p)
	}
	return resp
}
