package storage

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// This file contains the workers that sync segments. A log is queued at most once, and all requests
// that arrive before its sync begins share that sync. A request that arrives during a sync queues
// another one, because the running sync may miss its records. If SharedSyncThreshold logs are
// waiting, one sync of the whole file system covers them all.
//
// A log with a backlog may take seconds to sync, so such logs have their own queue and workers. In
// each queue, syncs that a caller has requested run before those of the flusher.

// backlogBytes is the number of unsynced bytes in a log's segments that counts as a backlog.
const backlogBytes = 1 << 20

// The values of syncState.state.
const (
	syncIdle    = iota
	syncQueued  // a sync is queued and will cover all writes so far
	syncRunning // a sync is in flight; it may have missed what was written since it began
	syncAgain   // a sync is in flight, and another one was requested
)

// beginSync marks the sync of the slot's segments as running, and reports whether a caller has asked
// for it.
func (s *slot) beginSync() (awaited bool) {
	awaited = s.syncing.awaited.Swap(false)
	s.syncing.state.Store(syncRunning)
	s.recordSyncStart()
	return awaited
}

// syncQueue holds the partitions of one log directory that wait for a sync worker, each at most
// once.
type syncQueue struct {
	mu struct {
		sync.Mutex
		waiting []*slot
		awaited int  // the number of slots at the front of waiting that a caller has requested
		sharing bool // a shared sync is in flight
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

// queueSegments schedules a sync of a log's segments. If a caller awaits it, it overtakes the syncs
// of the flusher.
func (sc *syncScheduler) queueSegments(s *slot, awaited bool) {
	first := awaited && !s.syncing.awaited.Swap(true)
	if s.markSyncWanted() || first && (sc.queue.withdraw(s) || sc.backlogs.withdraw(s)) {
		sc.enqueue(s)
	}
}

// enqueue queues the logs for which markSyncWanted has returned true.
func (sc *syncScheduler) enqueue(slots ...*slot) {
	var small, large []*slot
	for _, s := range slots {
		if s.unsyncedSegmentBytes.Load() >= backlogBytes {
			large = append(large, s)
		} else {
			small = append(small, s)
		}
	}
	sc.queue.push(small...)
	sc.backlogs.push(large...)
}

// markSyncWanted records that a sync is wanted and reports whether the caller has to put the slot
// into the queue.
func (s *slot) markSyncWanted() bool {
	for {
		switch at := s.syncing.state.Load(); at {
		case syncIdle:
			if s.syncing.state.CompareAndSwap(at, syncQueued) {
				return true
			}
		case syncRunning:
			if s.syncing.state.CompareAndSwap(at, syncAgain) {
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
			sc.syncShared(all)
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
	if s.beginSync() {
		defer sc.announceSync(s.unsyncedSegmentBytes.Load())()
	}
	l := sc.table.logOf(s)
	if l != nil {
		_ = sc.syncSegments(s, l) // afterSync schedules the retry
	}
	s.afterSync(l)
}

// announceSync notifies the I/O scheduler that a client is waiting for a sync of the given size. A
// sync of medium size is scheduled like a background sync: the disk is keeping up, so small writes
// can go first.
func (sc *syncScheduler) announceSync(bytes int64) (done func()) {
	switch {
	case bytes <= iopolicy.MinStepBytes:
		return sc.dir.queue.BeginClientIO()
	case bytes > backlogBytes/2:
		return sc.dir.queue.BeginAwaitedSync()
	}
	return func() {}
}

// syncSegments syncs the log l of a slot, and reports the outcome. A failed sync takes the
// directory offline through Options.OnOffline.
func (sc *syncScheduler) syncSegments(s *slot, l *commitlog.Log) error {
	began, wrote := sc.o.Mono(), s.unsyncedSegmentBytes.Swap(0)
	err := sc.dir.preallocator.trackSync(wrote, l.Sync)
	s.syncing.segmentSyncs.Add(1)
	sc.metrics.observeSync(sc.o.Mono().Sub(began), err != nil && s.dir.offline() != nil)
	sc.reportSync(l, err)
	if err == nil {
		s.dir.checkpoints.progress.add(wrote)
	} else {
		s.unsyncedSegmentBytes.Add(wrote)
	}
	return err
}

// afterSync schedules another sync for writes and requests that arrived during this one.
func (s *slot) afterSync(l *commitlog.Log) {
	if l != nil && s.dir.offline() == nil && !l.FilesMissing() && !l.OldestUnsynced().IsZero() {
		s.markDirty() // the log was written during the sync, or the sync must be retried
	}
	if !s.syncing.state.CompareAndSwap(syncRunning, syncIdle) {
		s.syncing.state.Store(syncQueued)
		s.dir.syncs.enqueue(s)
	}
}
