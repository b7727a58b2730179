package commitlog

import (
	"cmp"

	"github.com/karstlog/karst/storage/files"
)

// syncer makes appends durable and advances the recovery point. Its methods require state.syncing.
//
// A sync holds the append lock only briefly, to record the log end, so appends continue while it
// waits for the disk. It then finishes rolls, syncs the segments above the recovery point, and
// writes the epoch file. Only then does the recovery point advance to the recorded end, because
// recovery trusts everything below it without reading it. The caller mostly decides when to sync;
// see also FileSystemSync, JournalSync and iosched.Queue.
type syncer struct {
	*state
	writer   *writer
	progress syncProgress
}

// Sync makes all earlier appends durable and moves the recovery point. Appends continue meanwhile. A failed sync takes the
// directory offline and is never retried: the kernel may have dropped the dirty pages, and a second sync would succeed
// without them.
func (l *Log) Sync() error {
	if !l.segments.loaded() { // the log was not used since its clean shutdown, so nothing is unsynced
		return l.health.check()
	}
	l.syncing.Lock()
	moved, err := l.syncer.syncLocked()
	l.syncing.Unlock()
	if err != nil {
		l.health.reportOffline()
		return err
	}
	if moved {
		l.notifySynced()
	}
	return nil
}

// notifySynced calls Options.OnSynced. The caller holds no lock.
func (l *Log) notifySynced() {
	if l.o.OnSynced != nil {
		l.o.OnSynced(l, l.SyncedEnd())
	}
}

// syncLocked runs one sync and reports whether the recovery point has moved. The caller holds
// state.syncing.
func (sy *syncer) syncLocked() (moved bool, err error) {
	if err := sy.health.check(); err != nil {
		return false, err
	}
	var run runningSync
	sy.writer.mu.Lock()
	sy.beginSyncLocked(&run)
	segs, snapshot := sy.segments.all(), sy.writer.dueSnapshotLocked()
	sy.writer.mu.Unlock()
	defer sy.endSync(&run, false) // has no effect after moveRecoveryPoint
	since := run.since
	if run.end.offset == sy.synced.Load() && since == 0 && len(unfinishedRolls(segs)) == 0 {
		return false, nil
	}
	if err := sy.writeBackRolled(segs); err != nil {
		return false, sy.syncFailed(since, err)
	}
	if err := sy.finishRolls(segs); err != nil {
		return false, sy.markUnsyncedAgain(since, err)
	}
	if err := sy.syncSegments(segs); err != nil {
		return false, sy.syncFailed(since, err)
	}
	if err := sy.writer.writeEpochs(); err != nil {
		if files.IsDiskFull(err) { // the old epoch file and the batches are intact; the recovery point stays
			return false, sy.markUnsyncedAgain(since, err)
		}
		return false, sy.syncFailed(since, err)
	}
	sy.moveRecoveryPoint(&run, snapshot)
	return true, nil
}

// writeBackRolled writes newly closed segments to the disk in chunks, through the I/O scheduler.
// finishRolls truncates them, which would make XFS write all their unsynced bytes in one burst.
func (sy *syncer) writeBackRolled(segs []*segment) error {
	if sy.dir().queue == nil || sy.config.Load().appendsSync() {
		return nil
	}
	for _, s := range unfinishedRolls(segs) {
		if !s.prealloc.used.Load() {
			continue
		}
		if err := s.takeDirtyRange().writeBack(); err != nil {
			return err
		}
	}
	return nil
}

// moveRecoveryPoint ends a sync that has made the segments durable.
func (sy *syncer) moveRecoveryPoint(run *runningSync, snapshot []byte) {
	sy.endSync(run, true)
	sy.synced.Store(run.end.offset)
	sy.writer.writeInterimSnapshot(run.end.offset, snapshot)
}

// syncFailed takes the log offline. But if the process has only run out of file descriptors, it
// leaves the work to the next sync.
func (sy *syncer) syncFailed(since int64, err error) error {
	if files.IsOutOfDescriptors(err) {
		return sy.markUnsyncedAgain(since, err)
	}
	return sy.health.fail(err)
}

// markUnsyncedAgain calls keepUnsynced and returns err.
func (sy *syncer) markUnsyncedAgain(since int64, err error) error {
	sy.keepUnsynced(since)
	return err
}

// keepUnsynced marks the log as unsynced after a sync that did not finish. It does so even if that
// sync covered no append, as after a roll of an idle log: only an unsynced log gets another sync.
func (sy *syncer) keepUnsynced(since int64) {
	sy.writer.unsyncedSince.CompareAndSwap(0, cmp.Or(since, max(1, sy.o.Wall().UnixNano())))
}

// syncSegments makes the segments from the recovery point on durable, the oldest first.
func (st *state) syncSegments(segs []*segment) error {
	queue := st.dir().queue
	if st.config.Load().appendsSync() {
		defer queue.BeginClientIO()()
		queue = nil
	}
	for _, s := range segs[segmentOf(segs, st.synced.Load()):] {
		// Not fatal: the index stays in memory, and recovery can rebuild it.
		if err := s.flushIndex(); err != nil {
			st.o.Logger.Warn("failed to write a segment index", "segment", s.stem, "err", err)
		}
		if err := s.syncInSteps(queue); err != nil {
			return err
		}
		if err := s.syncIndex(); err != nil {
			return err
		}
	}
	return nil
}

// appendsSync reports whether appends sync the log themselves, because of flush.messages.
func (c *Config) appendsSync() bool { return c.FlushMessages > 0 }
