package commitlog

import (
	"errors"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// Close syncs the log and writes the producer snapshot, indexes and epochs, so that the next Open
// need not scan it. ShutdownState is valid only after a successful Close. All later calls fail.
func (l *Log) Close() error {
	if l.closed.Swap(true) {
		return nil
	}
	defer l.health.reportOffline()
	l.syncing.Lock()
	defer l.syncing.Unlock()
	l.loader.mu.Lock()
	defer l.loader.mu.Unlock()
	if !l.segments.loaded() || l.health.failed.Load() != nil {
		err := l.health.check()
		l.releaseFiles()
		return err
	}
	l.writer.mu.Lock() // waits for an append that is in flight; later ones are rejected
	l.health.rejectAllCalls(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	l.writer.saveWriteTimeLocked()
	// Apache Kafka, which may open the log next, does not drop producers at a jump of the leader
	// epoch. So leave the producers of a finished ingest out of the snapshot.
	if c := l.config.Load(); c.KeepProducersBelow == 0 && !c.SuspendCleanup {
		l.writer.dropIngestedProducersLocked(l.writer.epochFence.Load() - 1)
	}
	l.writer.mu.Unlock()
	err := l.syncer.closeFiles()
	if err == nil {
		l.setSynced(l.end.Load())
	}
	err = errors.Join(err, l.trash.UnlinkExpired(time.Time{}))
	l.releaseFiles()
	return err
}

// ErrClosed is the cause in the *files.OfflineError of a closed log.
var ErrClosed = errors.New("log is closed")

func (sy *syncer) closeFiles() error {
	segs := sy.segments.all()
	if err := sy.finishRolls(segs); err != nil {
		return err
	}
	active := segs[len(segs)-1]
	if active.prealloc.used.Load() {
		if err := active.trim(); err != nil {
			return err
		}
		active.unsynced.Store(true)
	}
	active.completeIndex()
	for _, s := range segs[segmentOf(segs, sy.synced.Load()):] {
		if err := errors.Join(s.flushIndex(), s.sync(), s.syncIndex()); err != nil {
			return err
		}
	}
	if x := active.mem.Load(); x != nil {
		active.storeIndexChecksum(x)
	}
	if err := sy.writer.writeEpochs(); err != nil {
		return err
	}
	// The snapshot and the last index entries are not synced, so that ten thousand logs close in
	// seconds. If a power loss discards them, the next Open detects that and rebuilds them. But if
	// all records are only in the object store, the existing snapshot cannot be rebuilt from the
	// log, so it is not overwritten.
	onlyArchived := active.base > 0 && active.base <= sy.gaps.archived.get() && active.base == sy.end.Load()
	if end := sy.end.Load(); sy.writer.mu.snapshotAt != end && !onlyArchived {
		return sy.writer.writeSnapshotLocked(end)
	}
	return nil
}

// CloseWithoutSync closes the log without writing anything, after a disk failure or for a deletion.
// Reads in flight complete.
func (l *Log) CloseWithoutSync() {
	l.closed.Store(true)
	l.health.rejectAllCalls(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	l.releaseFiles()
}

func (l *Log) releaseFiles() {
	l.health.rejectAllCalls(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	if l.segments.loaded() {
		for _, s := range l.segments.all() {
			s.retire()
		}
	}
	l.reader.hints.reset()
}
