package storage

import (
	"container/heap"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
)

// syncScheduler decides when the logs of one directory are synced, and runs the syncs.
type syncScheduler struct {
	*env
	dir     *directory
	queue   syncQueue
	flushes dirtyStack
	steps   *commitlog.SyncSteps // each keeps a processor busy, so they get half the processors
}

// syncStepBytes is the size of one step of a large sync. Smaller steps cost the disk much more of its bandwidth.
const syncStepBytes = 8 << 20

// syncState tracks a slot's queued or running sync.
type syncState struct{ at atomic.Int32 }

const (
	syncIdle    = iota
	syncQueued  // a sync is queued and will cover all writes so far
	syncRunning // a sync is in flight; it may have missed what was written since it began
	syncAgain   // the same, and another one is wanted
)

// syncQueue holds the slots of one directory that wait for a sync worker, each at most once.
type syncQueue struct {
	mu struct {
		sync.Mutex
		waiting []*slot
		sharing bool // a sync of many logs is in flight
	}
	wake chan struct{}
}

func (q *syncQueue) push(slots ...*slot) {
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, slots...)
	q.mu.Unlock()
	for range slots {
		select {
		case q.wake <- struct{}{}:
		default: // all workers have been woken
			return
		}
	}
}

// takeAll empties the queue for a shared sync if it has at least many slots and none is running. The caller calls shared
// when it is done.
func (q *syncQueue) takeAll(many int) []*slot {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.waiting) < many || q.mu.sharing {
		return nil
	}
	all := q.mu.waiting
	q.mu.waiting, q.mu.sharing = nil, true
	return all
}

func (q *syncQueue) endSharedSync() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.sharing = false
}

// pop returns the next slot. It returns nil if the queue is empty, or long enough for the next shared sync while one is
// running.
func (q *syncQueue) pop(many int) *slot {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.waiting) == 0 || q.mu.sharing && len(q.mu.waiting) >= many {
		return nil
	}
	s := q.mu.waiting[0]
	q.mu.waiting[0] = nil
	q.mu.waiting = q.mu.waiting[1:]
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
	if s.wantsSync() {
		s.dir.syncs.queue.push(s)
	}
}

// wantsSync records that a sync is wanted and reports whether the caller has to put the slot into the queue.
func (s *slot) wantsSync() bool {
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

// runWorker syncs what is queued in one directory until ctx ends.
func (sc *syncScheduler) runWorker(ctx context.Context) {
	many := sc.dir.sharedSyncThreshold()
	for ctx.Err() == nil {
		if all := sc.queue.takeAll(many); all != nil {
			sc.syncMany(all)
			sc.queue.endSharedSync()
			continue
		}
		if s := sc.queue.pop(many); s != nil {
			sc.syncOne(s)
			continue
		}
		select {
		case <-ctx.Done():
		case <-sc.queue.wake:
		}
	}
}

func (sc *syncScheduler) syncOne(s *slot) {
	s.syncing.at.Store(syncRunning)
	l := sc.table.logOf(s)
	if l != nil {
		began, wrote := sc.o.Mono(), s.wrote.Swap(0)
		err := sc.dir.preallocator.trackSync(wrote, l.Sync) // a failure reports itself: Options.Offline
		sc.metrics.synced(sc.o.Mono().Sub(began), err != nil && s.dir.offline() != nil)
		sc.reportSync(l, err)
		if err == nil {
			s.dir.checkpoints.progress.add(wrote)
		} else {
			s.wrote.Add(wrote)
		}
	}
	s.afterSync(l)
}

// afterSync schedules another sync for writes and requests that arrived during this one.
func (s *slot) afterSync(l *commitlog.Log) {
	if l != nil && s.dir.offline() == nil && !l.OldestUnsynced().IsZero() {
		s.markDirty() // written meanwhile, or to be tried again
	}
	if !s.syncing.at.CompareAndSwap(syncRunning, syncIdle) {
		s.syncing.at.Store(syncQueued)
		s.dir.syncs.queue.push(s)
	}
}

// dirtyMark reports whether a slot is known to the flusher.
type dirtyMark struct {
	on   atomic.Bool
	next *slot // in the stack
}

// dirtyStack is a lock-free stack of slots with unsynced writes. Appends push to it under their own lock.
type dirtyStack struct {
	top  atomic.Pointer[slot]
	wake chan struct{}
}

// markDirty tells the flusher that the slot's log was written to. The first write after a flush pays for it.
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
	notify(st.wake)
}

// runFlusher bounds the age of unsynced bytes in one directory: half an interval after the first write to a clean log it
// asks for a sync, which leaves the other half for the sync itself. Clean logs cost nothing.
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

// flushRecheck is how often a log with a longer interval is rechecked, because its settings may change.
const flushRecheck = 10 * time.Second

// flushDue queues the syncs that are due and returns the time until the next. If many logs are dirty, it includes those
// that are due soon, so that they share one sync.
func (sc *syncScheduler) flushDue(due *dueHeap, now time.Time) time.Duration {
	ahead := time.Duration(0)
	if len(*due) >= sc.dir.sharedSyncThreshold() && !(*due)[0].checkAt.After(now) {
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
		e.slot.dirty.on.Store(false) // a write from now on marks it again
		if e.slot.wantsSync() {
			ask = append(ask, e.slot)
		}
	}
	if len(*due) == 0 {
		*due = nil // it may have held every log
	}
	sc.queue.push(ask...)
	return wait
}

// never is a practically infinite duration.
const never = 100 * 365 * 24 * time.Hour

// flushAfter is how long after the first write a log is synced: half of flush.ms if the topic has it, of
// karst.flush.interval.ms otherwise.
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
	since   time.Time // of the first write
	checkAt time.Time // next check
}

// dueHeap orders slots by their next check.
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
