package restore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	// copiers is how many partitions a broker copies at a time. Each holds 4 MiB.
	copiers = 8
	// A copier waits this long for its followers before another partition gets its turn.
	followerWait, followerPoll = time.Second, 2 * time.Millisecond
)

// leaders is what a broker remembers of its partitions. It can all be found again from their logs.
type leaders struct {
	sync.Mutex
	outcomes map[*replica.Partition]outcome
}

// outcome is the result of the last try in one leadership.
type outcome struct {
	epoch   metadata.LeaderEpoch
	busy    bool
	copied  bool
	problem string
	retry   time.Time // not before
}

func (l *leaders) get(j job) outcome {
	l.Lock()
	defer l.Unlock()
	if o := l.outcomes[j.local]; o.busy || o.epoch == j.epoch {
		return o
	}
	return outcome{}
}

func (l *leaders) set(j job, o outcome) {
	l.Lock()
	defer l.Unlock()
	if l.outcomes == nil {
		l.outcomes = map[*replica.Partition]outcome{}
	}
	o.epoch = j.epoch
	l.outcomes[j.local] = o
}

// job is one partition in one leadership of this broker.
type job struct {
	topic int // its place in the restore
	local *replica.Partition
	epoch metadata.LeaderEpoch
	copy  *metadata.Copy
}

// jobs walks the partitions that this broker leads and that take batches.
func (a *attempt) jobs() iter.Seq[job] {
	return func(yield func(job) bool) {
		im := a.o.Replicas.Image()
		for at, p := range plan.Unopened(a.first, im) {
			if p.Leader != a.o.Self || !p.Copying.TakesBatches() {
				continue
			}
			local, err := a.o.Replicas.ByID(a.first.Topics[at.Topic].ID, at.Partition)
			if err == nil && !yield(job{at.Topic, local, p.LeaderEpoch, p.Copying}) {
				return
			}
		}
	}
}

// lead reads the points, and then copies until ctx ends.
func (a *attempt) lead(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	slots := make(chan struct{}, copiers)
	repeat(ctx, func() error {
		if err := a.readSource(ctx); err != nil {
			return err
		}
		for j := range a.jobs() {
			o := a.leaders.get(j)
			if o.busy || o.copied || time.Now().Before(o.retry) {
				continue
			}
			slots <- struct{}{} // copiers end with ctx
			a.leaders.set(j, outcome{busy: true, problem: o.problem})
			all.Go(func() {
				a.leaders.set(j, a.try(ctx, j))
				<-slots
			})
		}
		return nil
	})
}

func (a *attempt) readSource(ctx context.Context) error {
	if a.source.Load() != nil {
		return nil
	}
	src, err := a.reopen(ctx, a.first)
	if err != nil {
		a.sourceError.Store(new(err.Error()))
		a.failIfLasting(ctx, "", err)
	}
	a.source.Store(src)
	return err
}

// errWaits is no problem: the followers are at work, or the leader reads an adopted archive.
var errWaits = errors.New("the partition takes no batches yet")

func (a *attempt) try(ctx context.Context, j job) outcome {
	src := a.source.Load()
	c := copier{
		job: j, Copier: replica.CopierOf(j.local), source: src,
		part: src.Part(a.first.Topics[j.topic].Source, j.local.Index()),
	}
	err := ctx.Err()
	if err == nil {
		err = c.run(ctx, a)
	}
	switch {
	case err == nil:
		return outcome{copied: true}
	case ctx.Err() != nil || errors.Is(err, errWaits) || errors.As(err, new(*replica.NotLeaderError)):
		return outcome{}
	}
	a.failIfLasting(ctx, j.local.Topic(), fmt.Errorf("%s-%d: %w", j.local.Topic(), j.local.Index(), err))
	return outcome{problem: err.Error(), retry: time.Now().Add(errorPause)}
}

// copier completes one log. Each step looks at the log first, so it can be repeated by any leader.
type copier struct {
	job
	replica.Copier
	source *backupReader
	part   plan.Part
}

func (c *copier) run(ctx context.Context, a *attempt) error {
	s, err := c.ready(ctx)
	if err != nil {
		return err
	}
	adopted := a.first.Generation != 0 && c.local.Settings().Log.Archive.Tiered && c.part.Cut.Pointer.Exists()
	if adopted { // nobody reads them now, and a reader would find the gap too late
		if err := c.source.checkPieces(ctx, c.part.ID, c.part.Cut); err != nil {
			return err
		}
	}
	if s.LastEpoch <= c.part.LastEpoch() { // otherwise the markers have begun
		for _, span := range []plan.Span{c.part.Cut, c.part.Later} {
			if err := c.copySpan(ctx, span); err != nil {
				return err
			}
		}
	}
	if err := c.advanceStart(ctx); err != nil {
		return err
	}
	return c.close(ctx, a.o.Replicas.Image().NextProducerID(), a.o.Wall().UnixMilli())
}

// ready returns the log's state once it takes batches.
func (c *copier) ready(ctx context.Context) (replica.CopyState, error) {
	for until := time.Now().Add(followerWait); ; {
		s, err := c.State()
		awaits, isAwaits := errors.AsType[*replica.AwaitsArchiveError](s.Blocked)
		switch {
		case err != nil:
			return s, err
		case s.Epoch != c.epoch || isAwaits && awaits.Err == nil:
			return s, errWaits
		case !errors.As(s.Blocked, new(*replica.CopyBacklogError)):
			return s, s.Blocked
		case time.Now().After(until) || !tick.Sleep(ctx.Done(), followerPoll):
			return s, errWaits
		}
	}
}

// append appends what batches makes for the log's state.
func (c *copier) append(ctx context.Context, batches func(replica.CopyState) []byte) error {
	s, err := c.ready(ctx)
	if err != nil {
		return err
	}
	if p := batches(s); len(p) > 0 {
		return c.AppendCopied(c.epoch, p)
	}
	return nil
}

func (c *copier) copySpan(ctx context.Context, span plan.Span) error {
	s, err := c.ready(ctx)
	if err != nil {
		return err
	}
	stopped, err := c.source.scan(ctx, c.part.ID, span, s.End, func(batches []byte) error {
		return c.append(ctx, func(replica.CopyState) []byte { return batches })
	})
	if err != nil || stopped {
		return err
	}
	return c.append(ctx, func(s replica.CopyState) []byte {
		if s.End >= span.End {
			return nil
		}
		// The last offsets were deleted or compacted. New records must not take them again.
		return batch.Empty(s.End, span.End, int32(max(0, s.LastEpoch, span.Pointer.LastEpoch)))
	})
}

// advanceStart hides what was deleted before the cut. The start cannot pass the high watermark.
func (c *copier) advanceStart(ctx context.Context) error {
	for until := time.Now().Add(followerWait); ; {
		switch s, err := c.ready(ctx); {
		case err != nil || s.Start >= c.part.Cut.Start:
			return err
		case s.HighWatermark >= c.part.Cut.Start:
			return c.AdvanceStart(c.part.Cut.Start)
		case time.Now().After(until) || !tick.Sleep(ctx.Done(), followerPoll):
			return errWaits
		}
	}
}

// close ends the open transactions. No other leader has written in the epoch before this one's.
func (c *copier) close(ctx context.Context, nextProducerID, nowMillis int64) error {
	producers, err := c.local.Producers()
	if err != nil {
		return err
	}
	if err := c.mark(ctx, c.source.Commits(c.part, producers, nowMillis)); err != nil {
		return err
	}
	if producers, err = c.local.Producers(); err != nil {
		return err
	}
	return c.mark(ctx, plan.Aborts(producers, c.copy, nextProducerID, nowMillis))
}

func (c *copier) mark(ctx context.Context, markers []batch.Batch) error {
	return c.append(ctx, func(s replica.CopyState) []byte { return plan.Stamp(markers, s.End, c.epoch-1) })
}

// API is the row for the cluster port that answers the controller.
func (s *Service) API() protocol.API {
	return wire.RestoreReport.Route(func(c *protocol.Call, q *wire.PbRestoreQuery) {
		wire.RestoreReport.Reply(c, s.report(q))
	})
}

func (s *Service) report(q *wire.PbRestoreQuery) *wire.PbRestoreAnswer {
	answer, a := &wire.PbRestoreAnswer{}, s.running.Load()
	if a == nil || a.first.ID != string(q.GetId()) || a.first.Attempt != q.GetAttempt() {
		return answer
	}
	src, sourceError := a.source.Load(), a.sourceError.Load()
	for j := range a.jobs() {
		o := a.leaders.get(j)
		p := &wire.PbRestoreProgress{
			Topic: int32(j.topic), Partition: j.local.Index(), LeaderEpoch: int32(j.epoch), LeftBytes: -1,
		}
		switch state, err := replica.CopierOf(j.local).State(); {
		case src == nil && sourceError != nil:
			o.problem = *sourceError
		case err != nil || src == nil || state.Epoch != j.epoch:
		case o.copied:
			p.Copied, p.Synced, p.LeftBytes = true, state.Synced >= state.End, 0
		default:
			p.LeftBytes = src.Part(a.first.Topics[j.topic].Source, p.Partition).LeftBytes(state.End)
		}
		p.Problem = strings.ToValidUTF8(o.problem, "?")
		answer.Partitions = append(answer.Partitions, p)
	}
	return answer
}
