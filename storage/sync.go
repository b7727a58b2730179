package storage

import (
	"container/heap"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/diskqueue/turns"
)

// syncScheduler decides when the logs of one directory are synced, and runs the syncs. A sync is
// due when a caller asks for it (RequestSync), or when the flusher finds that a log's oldest
// unsynced write is half a flush interval old.
//
// A sync for each request would limit the requests to the disk's rate of flushes. So a log is in
// the queue at most once, and all requests until its sync begins share that sync. A request during
// a sync queues another one, because the running sync may miss its records. If ManyLogs logs are
// waiting, one sync of the whole file system serves them all. While many logs need syncs, the
// journalScheduler gets the requests first.
//
// A log with a backlog may take seconds to sync, so such logs have their own queue and workers. In
// each queue, the syncs that were asked for go before those of the flusher.
type syncScheduler struct {
	*env
	dir      *directory
	queue    syncQueue
	backlogs syncQueue
	flushes  dirtyStack
}

const (
	// backlogBytes is how many unsynced bytes make a backlog.
	backlogBytes = 1 << 20
	// catchUpBytes is how far a replica may copy ahead of its syncs while the disk is behind.
	catchUpBytes = 8 << 20
)

// syncState tracks a partition's queued or running sync.
type syncState struct {
	at      atomic.Int32
	awaited atomic.Bool  // a caller has asked for the next sync
	covered atomic.Int64 // slot.grown when the last sync began
}

// uncovered returns the bytes that wait for the next sync of the slot's log.
func (s *slot) uncovered() int64 { return s.grown.Load() - s.syncing.covered.Load() }

// beginSync marks the slot's sync as running. It returns how many bytes are new, and whether a
// caller has asked for it.
func (s *slot) beginSync() (bytes int64, awaited bool) {
	awaited = s.syncing.awaited.Swap(false)
	s.syncing.at.Store(syncRunning)
	grown := s.grown.Load()
	return grown - s.syncing.covered.Swap(grown), awaited
}

const (
	syncIdle    = iota
	syncQueued  // a sync is queued and will cover all writes so far
	syncRunning // a sync is in flight; it may have missed what was written since it began
	syncAgain   // a sync is in flight, and another one was requested
)

// syncQueue holds the partitions of one log directory that wait for a sync worker, each at most
// once.
type syncQueue struct {
	mu struct {
		sync.Mutex
		waiting []*slot
		awaited int  // so many at the front of waiting were asked for
		sharing bool // a sync of many logs is in flight
	}
	wake chan struct{}
}

func (q *syncQueue) push(slots ...*slot) {
	q.mu.Lock()
	for _, s := range slots {
		at := len(q.mu.waiting)
		if s.syncing.awaited.Load() {
			at = q.mu.awaited
			q.mu.awaited++
		}
		q.mu.waiting = slices.Insert(q.mu.waiting, at, s)
	}
	q.mu.Unlock()
	for range slots {
		select {
		case q.wake <- struct{}{}:
		default: // all workers have been woken
			return
		}
	}
}

// withdraw takes a sync of the flusher out of the queue, and reports whether it was there.
func (q *syncQueue) withdraw(s *slot) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.mu.waiting, s)
	if i < q.mu.awaited {
		return false
	}
	q.mu.waiting = slices.Delete(q.mu.waiting, i, i+1)
	return true
}

func (q *syncQueue) empty() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.waiting) == 0
}

// takeAll empties the queue, so that one sync of the whole file system can serve all waiting logs.
// It does so only if their number reaches the threshold many, and no such sync is running. The
// caller calls endSharedSync when it is done.
func (q *syncQueue) takeAll(many int) []*slot {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.waiting) < many || q.mu.sharing {
		return nil
	}
	all := q.mu.waiting
	q.mu.waiting, q.mu.awaited, q.mu.sharing = nil, 0, true
	return all
}

func (q *syncQueue) endSharedSync() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.sharing = false
}

// pop returns the next partition to sync, or nil if the queue is empty. It also returns nil while a
// sync of the whole file system is running and enough partitions wait for another such sync.
func (q *syncQueue) pop(many int) *slot {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.waiting) == 0 || q.mu.sharing && len(q.mu.waiting) >= many {
		return nil
	}
	s := q.mu.waiting[0]
	q.mu.waiting[0] = nil
	q.mu.waiting, q.mu.awaited = q.mu.waiting[1:], max(0, q.mu.awaited-1)
	return s
}

// RequestSync schedules a sync that covers all earlier appends to l. Concurrent requests share one sync (group commit).
// OnSynced reports success; a failure takes the directory offline.
func (d *Dirs) RequestSync(l *commitlog.Log) {
	if s := d.table.slotOf(l); s != nil {
		s.requestSync()
	}
}

func (s *slot) requestSync() {
	sc, first := &s.dir.syncs, !s.syncing.awaited.Swap(true)
	if s.markSyncWanted() ||
		first && (sc.queue.withdraw(s) || sc.backlogs.withdraw(s) || s.dir.journal.bypass.withdraw(s)) {
		sc.enqueue(s)
	}
}

// Outruns reports whether a replica that is catching up should pause, because it copies faster than
// its disk syncs. A sync that ends the pause is then on its way.
func (d *Dirs) Outruns(l *commitlog.Log) bool {
	s := d.table.slotOf(l)
	if s == nil || s.uncovered() < catchUpBytes || !s.dir.queue.Behind() {
		return false
	}
	if s.markSyncWanted() {
		s.dir.syncs.enqueue(s)
	}
	return true
}

// enqueue schedules the syncs for which markSyncWanted has returned true.
func (sc *syncScheduler) enqueue(slots ...*slot) {
	if len(slots) > 0 && !sc.dir.journal.offer(slots) {
		sc.toWorkers(slots)
	}
}

// toWorkers queues the logs for syncs of their segments.
func (sc *syncScheduler) toWorkers(slots []*slot) {
	var small, large []*slot
	for _, s := range slots {
		if sc.hasBacklog(s) {
			large = append(large, s)
		} else {
			small = append(small, s)
		}
	}
	sc.queue.push(small...)
	sc.backlogs.push(large...)
}

func (sc *syncScheduler) hasBacklog(s *slot) bool {
	if s.uncovered() < backlogBytes {
		return false
	}
	l := sc.table.logOf(s)
	return l != nil && !l.Config().Fsync
}

// markSyncWanted records that a sync is wanted and reports whether the caller has to put the slot
// into the queue.
func (s *slot) markSyncWanted() bool {
	for {
		switch at := s.syncing.at.Load(); at {
		case syncIdle:
			if s.syncing.at.CompareAndSwap(at, syncQueued) {
				return true
			}
		case syncRunning:
			if s.syncing.at.CompareAndSwap(at, syncAgain) {
				return false
			}
		default:
			return false
		}
	}
}

// runWorker syncs the logs of a queue until ctx ends.
func (sc *syncScheduler) runWorker(ctx context.Context, q *syncQueue) {
	many := sc.dir.sharedSyncThreshold()
	for ctx.Err() == nil {
		if all := q.takeAll(many); all != nil {
			sc.syncMany(all)
			q.endSharedSync()
			continue
		}
		if s := q.pop(many); s != nil {
			sc.syncOne(s)
			continue
		}
		select {
		case <-ctx.Done():
		case <-q.wake:
		}
	}
}

func (sc *syncScheduler) syncOne(s *slot) {
	if _, awaited := s.beginSync(); awaited && s.wrote.Load() <= turns.MinStep { // a larger sync takes turns
		defer sc.dir.queue.Urgent()()
	}
	l := sc.table.logOf(s)
	if l != nil {
		_ = sc.syncSegments(s, l) // afterSync schedules the retry
	}
	s.afterSync(l)
}

// syncSegments syncs the log l of a slot, and reports the outcome. A failed sync takes the
// directory offline through Options.Offline.
func (sc *syncScheduler) syncSegments(s *slot, l *commitlog.Log) error {
	began, wrote := sc.o.Mono(), s.wrote.Swap(0)
	err := sc.dir.preallocator.trackSync(wrote, l.Sync)
	sc.metrics.observeSync(sc.o.Mono().Sub(began), err != nil && s.dir.offline() != nil)
	sc.reportSync(l, err)
	if err == nil {
		s.dir.checkpoints.progress.add(wrote)
	} else {
		s.wrote.Add(wrote)
	}
	return err
}

// afterSync schedules another sync for writes and requests that arrived during this one.
func (s *slot) afterSync(l *commitlog.Log) {
	if l != nil && s.dir.offline() == nil && !l.Vanished() && !l.OldestUnsynced().IsZero() {
		s.markDirty() // the log was written during the sync, or the sync must be retried
	}
	if !s.syncing.at.CompareAndSwap(syncRunning, syncIdle) {
		s.syncing.at.Store(syncQueued)
		s.dir.syncs.enqueue(s)
	}
}

// dirtyMark is a slot's entry in the dirtyStack. on is set while the flusher knows that the slot's
// log has unsynced writes.
type dirtyMark struct {
	on   atomic.Bool
	next *slot // the next slot in the stack
}

// dirtyStack is a lock-free stack of slots with unsynced writes. Appends push to it under their own lock.
type dirtyStack struct {
	top  atomic.Pointer[slot]
	wake chan struct{}
}

// markDirty tells the flusher that the slot's log was written to. Only the first write after each
// flush does more than one atomic load.
func (s *slot) markDirty() {
	if s.dirty.on.Load() || s.dirty.on.Swap(true) {
		return
	}
	st := &s.dir.syncs.flushes
	for {
		top := st.top.Load()
		s.dirty.next = top
		if st.top.CompareAndSwap(top, s) {
			break
		}
	}
	tick.Wake(st.wake)
}

// runFlusher limits the age of unsynced bytes in one directory. It requests a sync half a flush
// interval after the first write to a synced log, which leaves the other half for the sync itself.
// Logs without unsynced writes cost nothing.
func (sc *syncScheduler) runFlusher(ctx context.Context) {
	var due dueHeap
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		now := sc.o.Mono()
		for s := sc.flushes.top.Swap(nil); s != nil; {
			next := s.dirty.next
			heap.Push(&due, dueSlot{slot: s, since: now, checkAt: now.Add(min(sc.flushAfter(s), flushRecheck))})
			s = next
		}
		timer.Reset(sc.flushDue(&due, now))
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-sc.flushes.wake:
		}
	}
}

// flushRecheck is how often the flusher looks again at a log whose sync is due later than that,
// because the log's settings may change.
const flushRecheck = 10 * time.Second

// flushDue queues the syncs that are due and returns the time until the next. If many logs are dirty, it includes those
// that are due soon, so that they share one sync.
func (sc *syncScheduler) flushDue(due *dueHeap, now time.Time) time.Duration {
	ahead := time.Duration(0)
	if len(*due) >= min(sc.dir.sharedSyncThreshold(), sc.dir.journal.threshold()) && !(*due)[0].checkAt.After(now) {
		ahead = min(sc.limits.Load().FlushInterval, flushRecheck) / 2
	}
	wait := time.Hour
	var ask []*slot
	for len(*due) > 0 {
		if wait = (*due)[0].checkAt.Sub(now); wait > ahead {
			break
		}
		wait = time.Hour
		e := heap.Pop(due).(dueSlot)
		if left := e.since.Add(sc.flushAfter(e.slot)).Sub(now); left > ahead {
			e.checkAt = now.Add(min(left, flushRecheck))
			heap.Push(due, e)
			continue
		}
		e.slot.dirty.on.Store(false) // the next write marks the log as unsynced again
		if e.slot.markSyncWanted() {
			ask = append(ask, e.slot)
		}
	}
	if len(*due) == 0 {
		*due = nil // free the array, which may have grown to hold every log
	}
	sc.enqueue(ask...)
	return wait
}

// never is a practically infinite duration.
const never = 100 * 365 * 24 * time.Hour

// flushAfter returns how long after its first unsynced write a log is synced: half of the topic's
// flush.ms, or if that is not set, half of karst.flush.interval.ms.
func (sc *syncScheduler) flushAfter(s *slot) time.Duration {
	interval := sc.limits.Load().FlushInterval
	if l, ok := sc.table.get(s.tp); ok {
		if c := l.Config().FlushInterval; c > 0 && c < never {
			interval = c
		}
	}
	if interval <= 0 {
		return never
	}
	return interval / 2
}

type dueSlot struct {
	slot    *slot
	since   time.Time // time of the first unsynced write
	checkAt time.Time // next check
}

// dueHeap orders the partitions with unsynced writes by the time at which the flusher checks them
// next.
type dueHeap []dueSlot

func (h dueHeap) Len() int           { return len(h) }
func (h dueHeap) Less(i, j int) bool { return h[i].checkAt.Before(h[j].checkAt) }
func (h dueHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *dueHeap) Push(x any)        { *h = append(*h, x.(dueSlot)) }

func (h *dueHeap) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	(*h)[last] = dueSlot{}
	*h = (*h)[:last]
	return x
}
