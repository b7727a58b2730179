package storage

import (
	"errors"
	"time"
)

// Close makes everything durable and puts down what the next Open needs, so that it need not read the log: the producer
// snapshot, the indexes, the epochs. Only after a Close without an error is Ends worth keeping. Everything is refused
// from then on.
func (l *Log) Close() error {
	if l.closed.Swap(true) {
		return nil
	}
	defer l.report()
	l.syncing.Lock()
	defer l.syncing.Unlock()
	l.loading.Lock()
	defer l.loading.Unlock()
	if l.segments.Load() == nil || l.failed.Load() != nil {
		err := l.check()
		l.abandonLocked()
		return err
	}
	l.mu.Lock() // waits for an append that is under way; later ones are refused
	l.refuse(&OfflineError{Dir: l.dir(), Err: errClosed})
	l.mu.Unlock()
	err := l.closeFiles()
	if err == nil {
		l.synced.Store(l.end.Load())
	}
	err = errors.Join(err, l.unlinkDoomed(time.Time{}))
	l.abandonLocked()
	return err
}

var errClosed = errors.New("log is closed")

func (l *Log) closeFiles() error {
	segs := *l.segments.Load()
	active := segs[len(segs)-1]
	if active.overhangs() {
		if err := l.trim(active); err != nil {
			return err
		}
		active.unsynced.Store(true)
	}
	if x := active.mem.Load(); x != nil {
		x.noteTime()
	}
	for _, s := range segs[segmentOf(segs, l.synced.Load()):] {
		if err := errors.Join(s.flushIndex(), s.sync(), s.syncIndex()); err != nil {
			return err
		}
	}
	if err := l.writeEpochs(); err != nil {
		return err
	}
	// The snapshot and the last entries of the index are not synced: ten thousand logs stop in seconds. If a power cut
	// takes them, their checksum or the log shows it, and they are made anew.
	if end := l.end.Load(); l.mu.snapshotAt != end {
		return l.writeSnapshotLocked(end)
	}
	return nil
}

// Abandon gives the log up without writing anything: its directory failed, or it is being deleted. Reads that are under
// way end by themselves.
func (l *Log) Abandon() {
	l.closed.Store(true)
	l.refuse(&OfflineError{Dir: l.dir(), Err: errClosed})
	l.abandonLocked()
}

func (l *Log) abandonLocked() {
	l.refuse(&OfflineError{Dir: l.dir(), Err: errClosed})
	if segs := l.segments.Load(); segs != nil {
		for _, s := range *segs {
			s.retire()
		}
	}
	l.hints.forget()
}
