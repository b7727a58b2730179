package commitlog

import (
	"errors"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// Close makes everything durable and puts down what the next Open needs, so that it need not read the log: the producer
// snapshot, the indexes, the epochs. Only after a Close without an error is Ends worth keeping. Everything is refused
// from then on.
func (l *Log) Close() error {
	if l.closed.Swap(true) {
		return nil
	}
	defer l.health.report()
	l.syncing.Lock()
	defer l.syncing.Unlock()
	l.loader.mu.Lock()
	defer l.loader.mu.Unlock()
	if !l.segments.loaded() || l.health.failed.Load() != nil {
		err := l.health.check()
		l.releaseFiles()
		return err
	}
	l.writer.mu.Lock() // waits for an append that is under way; later ones are refused
	l.health.refuse(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	l.writer.mu.Unlock()
	err := l.syncer.closeFiles()
	if err == nil {
		l.synced.Store(l.end.Load())
	}
	err = errors.Join(err, l.trash.Unlink(time.Time{}))
	l.releaseFiles()
	return err
}

var ErrClosed = errors.New("log is closed")

func (sy *syncer) closeFiles() error {
	segs := sy.segments.all()
	active := segs[len(segs)-1]
	if active.hasUnusedSpace() {
		if err := active.trim(); err != nil {
			return err
		}
		active.unsynced.Store(true)
	}
	if x := active.mem.Load(); x != nil {
		x.addTime()
	}
	for _, s := range segs[segmentOf(segs, sy.synced.Load()):] {
		if err := errors.Join(s.flushIndex(), s.sync(), s.syncIndex()); err != nil {
			return err
		}
	}
	if err := sy.writer.writeEpochs(); err != nil {
		return err
	}
	// The snapshot and the last entries of the index are not synced: ten thousand logs stop in seconds. If a power cut
	// takes them, their checksum or the log shows it, and they are made anew.
	if end := sy.end.Load(); sy.writer.mu.snapshotAt != end {
		return sy.writer.writeSnapshotLocked(end)
	}
	return nil
}

// Abandon gives the log up without writing anything: its directory failed, or it is being deleted. Reads that are under
// way end by themselves.
func (l *Log) Abandon() {
	l.closed.Store(true)
	l.health.refuse(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	l.releaseFiles()
}

func (l *Log) releaseFiles() {
	l.health.refuse(&files.OfflineError{Dir: l.path(), Err: ErrClosed})
	if l.segments.loaded() {
		for _, s := range l.segments.all() {
			s.retire()
		}
	}
	l.reader.hints.forget()
}
