package storage

import (
	"container/heap"
	"context"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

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

// markDirty notifies the flusher that the slot's log has been written to. Only the first write
// after each flush costs more than one atomic load.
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
	timeutil.Wake(st.wake)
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

// flushRecheck is the longest time before the flusher checks a dirty log again, because the log's
// settings may change.
const flushRecheck = 10 * time.Second

// journalFlushLogs is the number of dirty logs at which the flusher starts to use the journal. With
// fewer logs, syncing their segments is cheap enough, and no client waits for it.
const journalFlushLogs = 50

// flushDue queues the syncs that are due and returns the time until the next. If many logs are
// dirty, it includes those that are due soon, so that they share one sync.
func (sc *syncScheduler) flushDue(due *dueHeap, now time.Time) time.Duration {
	ahead, many := time.Duration(0), len(*due) >= journalFlushLogs
	if (many || len(*due) >= sc.dir.sharedSyncThreshold()) && !(*due)[0].checkAt.After(now) {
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
		ask = append(ask, e.slot)
	}
	if len(*due) == 0 {
		*due = nil // free the array, which may have grown to hold every log
	}
	sc.flush(ask, many)
	return wait
}

// never is a practically infinite duration.
const never = 100 * 365 * 24 * time.Hour

// fsyncFlushAfter is how long a log with karst.durability=fsync may leave a write unsynced if
// nobody waits for it.
const fsyncFlushAfter = 100 * time.Millisecond

// flushAfter returns how long after its first unsynced write a log is synced.
func (sc *syncScheduler) flushAfter(s *slot) time.Duration {
	if l := sc.table.logOf(s); l != nil && l.Config().Fsync {
		return min(sc.flushInterval(s)/2, fsyncFlushAfter)
	}
	return sc.flushInterval(s) / 2
}

// flushInterval returns how old a log's unsynced writes may get: the topic's flush.ms, or if that is
// not set, karst.flush.interval.ms.
func (sc *syncScheduler) flushInterval(s *slot) time.Duration {
	interval := sc.limits.Load().FlushInterval
	if l, ok := sc.table.get(s.tp); ok {
		if c := l.Config().FlushInterval; c > 0 && c < never {
			interval = c
		}
	}
	if interval <= 0 {
		return never
	}
	return interval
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

// SyncsOverdue returns, for the path of each log directory, the longest time by which an unsynced
// record has exceeded its topic's flush interval. It checks every log.
func (d *Dirs) SyncsOverdue() map[string]time.Duration {
	overdue := make(map[string]time.Duration, len(d.dirs))
	for _, dir := range d.dirs {
		overdue[dir.path] = dir.syncOverdue()
	}
	return overdue
}

// syncOverdue compares each log with its own flush interval, because the oldest unsynced record may
// belong to a topic that syncs rarely or never. Logs that can no longer be synced do not count.
func (dir *directory) syncOverdue() (worst time.Duration) {
	if dir.offline() != nil {
		return 0
	}
	now := dir.o.Wall()
	slots, logs := dir.table.slotsAndLogsOf(dir)
	for i, l := range logs {
		if l == nil || l.FilesMissing() {
			continue
		}
		if at := l.OldestUnsynced(); !at.IsZero() && now.Sub(at) > worst {
			worst = max(worst, now.Sub(at)-dir.syncs.flushInterval(slots[i]))
		}
	}
	return worst
}
