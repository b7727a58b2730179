package commitlog

import (
	"cmp"
	"io"

	"github.com/karstlog/karst/protocol/batch"
)

// JournalSync is one log's part in a write to its directory's journal; see the package journal. It
// moves SyncedEnd, and leaves the recovery point and all files of the log as they are.
//
// Only the end of an active segment whose name is durable can be journaled. The journal therefore
// never has to create a file, and recovery rebuilds indexes, epochs and producers from the batches
// as after any crash. The bytes are read back from the page cache, so an append does no extra work.
//
// The caller calls NewJournalSync, AppendTo, and in any case Finish. The log's state.syncing is
// held until then. Notify comes last, when nothing is locked, because it runs a callback.
type JournalSync struct {
	Base int64 // base offset of the segment
	Pos  int64 // position of the first byte that is not durable yet

	l     *Log
	end   logEnd
	since int64
}

// NewJournalSync prepares a log for the journal. dir is the partition directory in which the caller
// expects the log. The result is false if the log needs Log.Sync: because more than maxBytes are
// not durable, after a roll, or during another sync, a truncation, a close or a move.
func NewJournalSync(l *Log, dir string, maxBytes int64) (JournalSync, bool) {
	if !l.segments.loaded() || !l.syncing.TryLock() {
		return JournalSync{}, false
	}
	p, ok := l.syncer.journalSyncLocked(dir, maxBytes)
	if !ok {
		l.syncing.Unlock()
	}
	p.l = l
	return p, ok
}

func (sy *syncer) journalSyncLocked(dir string, maxBytes int64) (JournalSync, bool) {
	if sy.health.check() != nil || sy.path() != dir {
		return JournalSync{}, false
	}
	sy.writer.mu.Lock()
	defer sy.writer.mu.Unlock()
	end := sy.noteEndLocked()
	p := JournalSync{Base: end.active.base, Pos: end.active.durableSize, end: end}
	p.since = sy.writer.unsyncedSince.Load()
	switch {
	case sy.synced.Load() < p.Base || len(unfinishedRolls(sy.segments.all())) > 0:
		return p, false
	case p.Size() > maxBytes:
		return p, false
	case p.Size() == 0 && (p.since != 0 || end.offset != sy.durable.Load()): // something else than batches is unsynced
		return p, false
	}
	sy.syncingSince.Store(p.since)
	sy.writer.unsyncedSince.Store(0)
	return p, true
}

// Size is the number of bytes that the journal must store. It is 0 if all records are durable.
func (p *JournalSync) Size() int64 { return p.end.size - p.Pos }

// End is the offset after the last of those records.
func (p *JournalSync) End() int64 { return p.end.offset }

// AppendTo appends the bytes to buf. It verifies them, because the kernel may have dropped a page
// that it could not write back. After an error the log needs Log.Sync, which reports such a loss.
func (p *JournalSync) AppendTo(buf []byte) ([]byte, error) {
	f, err := p.end.active.file.acquire()
	if err != nil {
		return buf, err
	}
	defer p.end.active.file.release()
	grown := append(buf, make([]byte, p.Size())...)
	rest := grown[len(buf):]
	if n, err := f.ReadAt(rest, p.Pos); n < len(rest) {
		return buf, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	for len(rest) > 0 {
		var b batch.Batch
		if b, rest, err = batch.Next(rest); err == nil {
			err = b.Check()
		}
		if err != nil {
			return buf, err
		}
	}
	return grown, nil
}

// Finish moves SyncedEnd if the journal has stored and synced the bytes. Otherwise it leaves them
// to the next sync.
func (p *JournalSync) Finish(stored bool) {
	l := p.l
	defer l.syncing.Unlock()
	defer l.syncer.syncingSince.Store(0)
	if !stored {
		l.writer.unsyncedSince.CompareAndSwap(0, p.since)
		return
	}
	p.end.active.durableSize = p.end.size
	l.durable.Store(p.end.offset)
}

// Notify calls Options.OnSynced, after a Finish with stored bytes.
func (p *JournalSync) Notify() { p.l.notifySynced() }

// leaveJournal ends the log's dependence on the journal, before a truncation or compaction changes
// its segments. The journal would otherwise write the old bytes over the new ones after a crash.
// The caller holds state.syncing until that change is complete.
func (st *state) leaveJournal() error {
	if err := st.health.check(); err != nil {
		return err
	}
	segs := st.segments.all()
	if st.synced.Load() < st.durable.Load() {
		if err := st.finishRolls(segs); err != nil {
			return err
		}
		if err := st.syncSegments(segs); err != nil {
			return st.health.syncDirFailed(err)
		}
	}
	if leave := st.dir().leaveJournal; leave != nil {
		return st.health.writeFailed(leave(st.dir().log))
	}
	return nil
}
