package delivery

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// verifyInterval is how often a queue with waiting fetches or records checks that its offsets
	// were not reset.
	verifyInterval = 10 * time.Second
	// idleTimeout is how long a queue without fetches, locks and waiting records stays in memory.
	idleTimeout = time.Minute
)

// errClosed makes a client refresh its metadata and fetch again.
var errClosed = &replica.NotLeaderError{Leader: metadata.NoBroker, Epoch: -1}

// queue is a share partition in memory. It lives for as long as this broker owns the stored state
// (see share.OpTakeOwnership).
type queue struct {
	s     *Service
	key   share.Key
	part  *replica.Partition
	epoch metadata.LeaderEpoch

	used    atomic.Int64 // when a request last looked up the queue
	closed  atomic.Bool
	reading sync.Mutex // held while a fetch reads the log, so that two do not read the same records

	dismissedMs atomic.Int64 // see kctlmsg.LagQuery
	deliverable atomic.Int64 // one more than the offset at which refresh last found a record

	mu             sync.Mutex
	sharePartition *share.Partition // nil until loaded
	failure        error            // of the last load or save; nothing is acquired meanwhile
	working        bool             // a goroutine loads or saves
	forwarding     bool             // a goroutine writes dead-letter records
	saving, next   *stateSave       // the save in flight, and the one that will follow it
	saved          time.Duration
	waiters        map[signal]struct{}
	timer          *time.Timer // see setTimerLocked
}

// stateSave is one write of a share partition's state. All changes that are made while a write is
// in flight go into the next write.
type stateSave struct {
	done chan struct{}
	err  error
}

func finishedSave(err error) *stateSave {
	w := &stateSave{done: make(chan struct{}), err: err}
	close(w.done)
	return w
}

var nothingToSave = finishedSave(nil)

func (w *stateSave) wait(ctx context.Context) error {
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return errClosed
	}
}

// signal wakes a waiting fetch. It is a channel with capacity 1.
type signal chan struct{}

// watch registers c to be signalled when records become available again, and starts loading the
// state. It reports whether records can be acquired.
func (q *queue) watch(c signal) (ready bool, failure error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed.Load() {
		timeutil.Wake(c)
		return false, nil
	}
	if q.waiters == nil {
		q.waiters = map[signal]struct{}{}
	}
	q.waiters[c] = struct{}{}
	if q.sharePartition == nil && q.failure == nil {
		q.startWorkerLocked()
	}
	return q.sharePartition != nil && q.failure == nil, q.failure
}

// beginLoad starts loading the state, and reports whether the load is still pending.
func (q *queue) beginLoad() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sharePartition == nil && q.failure == nil && !q.closed.Load() {
		q.startWorkerLocked()
	}
	return q.sharePartition == nil && !errors.Is(q.failure, share.ErrNoState)
}

func (q *queue) unwatch(c signal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.waiters, c)
}

func (q *queue) wakeLocked() {
	for c := range q.waiters {
		timeutil.Wake(c)
	}
}

// update lets f change the share partition, if it is loaded. Changes are saved by the next flush.
func (q *queue) update(f func(*share.Partition)) {
	conf := q.s.o.Settings(q.key.Group)
	q.mu.Lock()
	defer q.mu.Unlock()
	p := q.sharePartition
	if p == nil {
		return
	}
	before, wasOpen := p.NextAvailableOffset(0)
	p.Config = conf
	f(p)
	q.s.metrics.count(q, p.TakeDeliveryCounts())
	if share.HasBackoffOrDelay(conf) {
		q.setTimerLocked(p.NextWaitDeadline())
	}
	if after, open := p.NextAvailableOffset(0); open && (!wasOpen || after < before) {
		q.wakeLocked()
	}
}

// flush starts to save the changes so far, and returns the write that covers them.
func (q *queue) flush() *stateSave {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed.Load():
		return finishedSave(errClosed)
	case q.sharePartition != nil && q.sharePartition.Dirty():
		if q.next == nil {
			q.next = &stateSave{done: make(chan struct{})}
		}
		q.startWorkerLocked()
		return q.next
	case q.saving != nil:
		return q.saving
	}
	return nothingToSave
}

func (q *queue) startWorkerLocked() {
	if !q.working {
		q.working = q.s.tasks.Go(q.loadAndSaveState)
	}
}

// loadAndSaveState loads the share partition's state if necessary, and then saves it until no flush
// is waiting.
func (q *queue) loadAndSaveState(ctx context.Context) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.sharePartition == nil {
		q.mu.Unlock()
		p, err := q.load(ctx)
		q.mu.Lock()
		q.sharePartition = p
		q.noteOutcomeLocked(err)
		q.wakeLocked()
		q.mu.Unlock()
		q.refresh()
		q.flush()
		q.mu.Lock()
	}
	for q.next != nil {
		w, op := q.next, share.Op{Kind: share.OpWriteAsOwner, Key: q.key, State: q.sharePartition.Snapshot()}
		q.saving, q.next = w, nil
		q.mu.Unlock()
		began := time.Now()
		w.err = q.s.o.Store.ApplyOps(ctx, op)[0].Err
		q.s.metrics.saveSeconds.Observe(time.Since(began).Seconds())
		q.mu.Lock()
		if w.err != nil {
			q.sharePartition.MarkDirty()
			if !errors.Is(w.err, store.ErrNotAvailable) { // the state was taken over, reset or deleted
				w.err = errClosed
				q.closeLocked()
			}
		}
		q.noteOutcomeLocked(w.err)
		q.saving = nil
		close(w.done)
	}
	q.working = false
}

// noteOutcomeLocked notes how a load or save ended.
func (q *queue) noteOutcomeLocked(err error) {
	switch {
	case err == nil:
		q.saved = q.s.now()
		if q.failure != nil {
			q.wakeLocked()
		}
		if !q.forwarding && q.sharePartition.CountInState(share.RecordArchiving) > 0 {
			q.forwarding = q.s.tasks.Go(q.forwardDeadLetters)
		}
	case errors.Is(err, store.ErrNotAvailable):
		q.s.metrics.stateFailures.Inc()
		if q.failure == nil {
			q.warn("delivery is paused until the share group state can be written", err)
		}
	}
	q.failure = err
	if !errors.Is(err, store.ErrNotAvailable) {
		err = nil // other errors concern the group, and are not a coordinator failure
	}
	work := q.failingWork(taskhealth.KindShareCoordinator)
	work.Expiry = taskhealth.RetryExpiry // it is tried again only while members fetch
	q.s.o.Failures.Report(work, err)
}

func (q *queue) failingWork(part taskhealth.Kind) taskhealth.Task {
	return taskhealth.Task{
		Kind: part, Topic: q.part.Topic(), Partition: q.key.Partition, Group: q.key.Group, Owner: q,
		Grace: taskhealth.FailoverGrace,
	}
}

// MirroringEnded reports whether the queue is closed.
func (q *queue) MirroringEnded() bool { return q.closed.Load() }

func (q *queue) warn(message string, err error) {
	q.s.o.Logger.Warn(message, "group", q.key.Group, "topic", q.part.Topic(), "partition", q.key.Partition, "err", err)
}

func (q *queue) load(ctx context.Context) (*share.Partition, error) {
	if _, ok := q.s.o.Set.Image().Topic(store.ShareStateTopic); !ok { // a fetch alone does not create it
		return nil, share.ErrNoState
	}
	ends, err := q.part.ConfirmedOffsetBounds(q.epoch)
	if err = errors.Join(err, ends.HighWatermarkErr); err != nil {
		return nil, err
	}
	r := q.s.o.Store.ApplyOps(ctx, share.Op{Kind: share.OpTakeOwnership, Key: q.key, LeaderEpoch: int32(q.epoch)})[0]
	if r.Err != nil {
		return nil, r.Err
	}
	conf, reset := q.s.o.Settings(q.key.Group), r.State.Start
	if reset == share.NoStartOffset { // the group's coordinator could not ask a leader
		began := q.s.o.Wall()
		if r.State.UnseenEpoch > 0 {
			began = time.UnixMilli(r.State.Created)
		}
		if reset, err = firstOffset(ctx, q.part, ends, conf, began, r.State.UnseenEpoch); err != nil {
			return nil, err
		}
	}
	return share.NewPartition(q.s.clocks(), q.withoutLostRecords(*r.State), reset, conf), nil
}

// withoutLostRecords returns the state without the offsets of records that the log has lost in a
// power loss or an unclean leader election. New records reuse those offsets, and would otherwise
// count as processed.
func (q *queue) withoutLostRecords(s share.State) share.State {
	if s.UnseenEpoch == 0 {
		return s
	}
	if first, ok := q.part.FirstOffsetAfterEpoch(metadata.LeaderEpoch(s.UnseenEpoch - 1)); ok {
		return s.TruncatedTo(first)
	}
	return s
}

// sweep does the queue's periodic work: it expires locks, saves changes, and closes the queue if it
// is idle, could not be loaded or has lost its leadership.
func (q *queue) sweep() {
	ends, err := q.part.OffsetBounds(q.epoch)
	if err != nil {
		q.close()
		return
	}
	now := q.s.now()
	q.refresh()
	q.mu.Lock()
	p := q.sharePartition
	// If unloading restarted the backoffs and delays, a worker that connects only occasionally
	// would never receive those records.
	needed := len(q.waiters) > 0 || p != nil && p.HasPendingTimers(ends.HighWatermark)
	switch {
	case q.working:
	case p == nil: // the next fetch loads anew
		q.closeLocked()
	case needed && now-q.saved >= verifyInterval:
		p.MarkDirty()
	case !needed && !q.forwarding && !p.Dirty() &&
		now-time.Duration(q.used.Load()) >= idleTimeout && p.CountInState(share.RecordAcquired) == 0:
		q.closeLocked()
	}
	q.mu.Unlock()
	q.flush()
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closeLocked()
}

func (q *queue) closeLocked() {
	q.closed.Store(true)
	q.wakeLocked()
}
