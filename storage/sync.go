package storage

import (
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/storage/commitlog"
)

// syncScheduler decides when and how the logs of one directory are made durable. A sync is due when
// a caller requests it (RequestSync), or when the flusher finds that a log's oldest unsynced write
// is half a flush interval old. The sync then takes one of two paths:
//
//   - The journal (sync_journal.go) makes the new bytes of all waiting logs durable with one write.
//     This is the fastest path, but every byte is written a second time later, to its segment.
//   - A sync of the log's segments (sync_segments.go) writes each byte once, but also commits the
//     file system's own journal.
//
// Small syncs use the journal, and large ones sync the segments. This rule also adapts to the disk:
// when the disk falls behind, more bytes accumulate for each sync, and they are then written only
// once. If the journal cannot accept a log immediately, its segments are synced instead.
type syncScheduler struct {
	*env
	dir      *directory
	queue    syncQueue
	backlogs syncQueue
	flushes  dirtyStack
}

const (
	// largeSyncBytes is the size above which writing the data twice, through the journal, costs
	// more than syncing the segment.
	largeSyncBytes = 64 << 10
	// catchUpBytes is how many unsynced bytes a replica that is catching up may accumulate while
	// the disk's syncs are behind.
	catchUpBytes = 8 << 20
)

// syncState tracks a partition's queued and running syncs.
type syncState struct {
	writtenAtLastSync atomic.Int64 // slot.totalWritten when the last sync began, on either path
	average           atomic.Int64 // a moving average of the bytes that each sync covers

	inJournalQueue bool // guarded by journalScheduler.mu

	state        atomic.Int32 // state of the segment sync: syncIdle, syncQueued, syncRunning or syncAgain
	awaited      atomic.Bool  // a caller has requested the next segment sync
	segmentSyncs atomic.Int32 // the number of segment syncs that have run
}

// unsyncedBytes returns the number of bytes that were written to the slot's log since its last sync
// began.
func (s *slot) unsyncedBytes() int64 {
	return s.totalWritten.Load() - s.syncing.writtenAtLastSync.Load()
}

// recordSyncStart records that a sync of all earlier appends is beginning.
func (s *slot) recordSyncStart() {
	grown := s.totalWritten.Load()
	if bytes := grown - s.syncing.writtenAtLastSync.Swap(grown); bytes > 0 {
		s.syncing.average.Store(s.averageWith(bytes))
	}
}

func (s *slot) averageWith(bytes int64) int64 { return (3*s.syncing.average.Load() + bytes) / 4 }

// RequestSync schedules a sync that covers all earlier appends to l. Concurrent requests share one
// sync (group commit). OnSynced reports success; a failure takes the directory offline.
func (d *Dirs) RequestSync(l *commitlog.Log) {
	if s := d.table.slotOf(l); s != nil {
		s.requestSync()
	}
}

// requestSync chooses between the journal and the segments based on the average sync size. A single
// larger append then does not have to wait until all of the log's journaled records have been
// written to the segment.
func (s *slot) requestSync() {
	if s.averageWith(s.unsyncedBytes()) > largeSyncBytes || !s.dir.journal.offer(true, s) {
		s.dir.syncs.queueSegments(s, true)
	}
}

// flush schedules syncs that nobody waits for. They use the journal only if there are many, or if
// the log uses it anyway.
func (sc *syncScheduler) flush(slots []*slot, many bool) {
	var small, others []*slot
	for _, s := range slots {
		switch l := sc.table.logOf(s); {
		case l == nil:
		case l.OldestUnsynced().IsZero() && l.SyncedEnd() == l.End():
			sc.reportSync(l, nil) // another goroutine may have completed a sync that had failed
		case s.unsyncedBytes() <= largeSyncBytes && (many || l.Config().Fsync):
			small = append(small, s)
		default:
			others = append(others, s)
		}
	}
	if len(small) > 0 && !sc.dir.journal.offer(false, small...) {
		others = append(others, small...)
	}
	sc.enqueue(slices.DeleteFunc(others, func(s *slot) bool { return !s.markSyncWanted() })...)
}

// ShouldThrottleCatchUp reports whether a replica that is catching up should stop fetching, because
// it writes faster than its disk can sync. If so, it also schedules the sync that will let the
// replica continue.
func (d *Dirs) ShouldThrottleCatchUp(l *commitlog.Log) bool {
	s := d.table.slotOf(l)
	if s == nil || s.unsyncedBytes() < catchUpBytes || !s.dir.queue.SyncsSaturateDisk() {
		return false
	}
	s.dir.syncs.queueSegments(s, false)
	return true
}
