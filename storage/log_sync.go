package storage

import "github.com/karstlog/karst/internal/mutant"

// Sync makes everything durable that was appended before the call, and then moves the recovery point there. Appends go
// on meanwhile. The first sync that fails takes the directory offline and is never repeated: the system may have marked
// the pages clean that it could not write, and a second sync would say that all is well.
func (l *Log) Sync() error {
	if l.segments.Load() == nil { // not used since it was closed cleanly
		return l.check()
	}
	l.syncing.Lock()
	moved, err := l.syncLocked()
	l.syncing.Unlock()
	if err != nil {
		l.report()
		return err
	}
	if moved && l.o.OnSynced != nil {
		l.o.OnSynced(l, l.synced.Load())
	}
	return nil
}

// syncLocked holds syncing, but not the append lock while it waits for the disk.
func (l *Log) syncLocked() (moved bool, err error) {
	if err := l.check(); err != nil {
		return false, err
	}
	l.mu.Lock()
	end, segs := l.end.Load(), *l.segments.Load()
	since := l.unsyncedSince.Swap(0)
	snapshot := l.dueSnapshotLocked()
	l.mu.Unlock()
	if end == l.synced.Load() && since == 0 {
		return false, nil
	}
	l.syncingSince.Store(since)
	defer l.syncingSince.Store(0)
	if err := l.syncSegments(segs); err != nil && !mutant.On(2) {
		return false, l.syncFailed(since, err)
	}
	if err := l.writeEpochs(); err != nil && !mutant.On(2) {
		if diskFull(err) { // only a new file found no room: the one there was and the batches are whole, and the point stays
			return false, l.syncLater(since, err)
		}
		return false, l.syncFailed(since, err)
	}
	l.synced.Store(end)
	l.keepSnapshot(end, snapshot)
	return true, nil
}

// syncFailed takes the log offline, unless the disk was not even asked: then the next sync tries again.
func (l *Log) syncFailed(since int64, err error) error {
	if noDescriptor(err) {
		return l.syncLater(since, err)
	}
	return l.fail(err)
}

// syncLater leaves to the next sync what this one could not do.
func (l *Log) syncLater(since int64, err error) error {
	l.unsyncedSince.CompareAndSwap(0, since)
	return err
}

// syncSegments makes the segments from the recovery point on durable, the oldest first.
func (l *Log) syncSegments(segs []*segment) error {
	if mutant.On(2) {
		return nil
	}
	for _, s := range segs[segmentOf(segs, l.synced.Load()):] {
		if err := s.flushIndex(); err != nil { // a cache: it stays in memory, and is completed after a crash
			l.o.Logger.Warn("index not written", "segment", s.stem, "err", err)
		}
		if err := s.sync(); err != nil {
			return err
		}
		if err := s.syncIndex(); err != nil {
			return err
		}
	}
	return nil
}
