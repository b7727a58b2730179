package commitlog

import (
	"cmp"
	"io"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
)

// JournalSync is one log's part in a commit of its log directory's journal; see package journal. It
// advances SyncedEnd, and leaves the recovery point and all files of the log unchanged. Recovery
// rebuilds indexes, epochs and producers from the batches, as after any crash. The bytes are read
// back from the page cache, so an append does no extra work.
//
// It runs concurrently with a sync of the segments and with earlier commits, and covers only the
// bytes that follow those commits. So the journal syncs of one log must finish in order, and once
// one fails, all that have begun since must fail too.
//
// The caller calls Begin and then Finish, which may run on another goroutine. NotifySynced comes
// last, when nothing is locked, because it runs a callback.
type JournalSync struct {
	// Ranges has the new bytes of the segment before a roll, and those of the active segment. Either
	// may be empty.
	Ranges [2]JournalRange

	l   *Log
	run runningSync
}

// JournalRange is a run of whole batches in a segment.
type JournalRange struct {
	Base      int64 // base offset of the segment
	Pos, Size int64
	End       int64 // an upper bound for the offset after the last batch

	segment *segment
}

// Begin prepares a log for the journal. dir is the partition directory in which the caller expects
// the log. It returns false if the log needs Log.Sync instead: because it has more than maxBytes new
// bytes, after several rolls, or during a truncation, a close or a move.
func (p *JournalSync) Begin(l *Log, dir string, maxBytes int64) bool {
	if !l.segments.loaded() || !l.journaling.TryRLock() {
		return false
	}
	*p = JournalSync{l: l}
	if l.health.check() != nil || l.path() != dir || !p.takeRanges(maxBytes) {
		l.journaling.RUnlock()
		return false
	}
	return true
}

func (p *JournalSync) takeRanges(maxBytes int64) bool {
	l := p.l
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	segs := l.segments.all()
	active, durable := segs[len(segs)-1], l.durable.Load()
	// A replay of the journal can recreate a log's last segment, but no earlier one; see
	// rollLocked.
	if len(unfinishedRolls(segs)) > 1 || len(segs) > 1 && durable < segs[len(segs)-2].base {
		return false
	}
	p.Ranges[1] = active.unjournaled(l.end.Load())
	if durable < active.base && len(segs) > 1 {
		p.Ranges[0] = segs[len(segs)-2].unjournaled(active.base)
	}
	if p.Size() == 0 { // something other than batches may need a sync
		inFlight := active.journaledSize.Load() > active.durableSize.Load()
		return l.writer.unsyncedSince.Load() == 0 && (inFlight || l.end.Load() == l.durable.Load())
	}
	if p.Size() > maxBytes {
		return false
	}
	for _, r := range p.Ranges {
		if r.Size > 0 {
			r.segment.journaledSize.Store(r.Pos + r.Size)
		}
	}
	l.syncer.beginSyncLocked(&p.run)
	return true
}

// unjournaled returns the bytes that are neither durable nor in a commit of the journal.
func (s *segment) unjournaled(end int64) JournalRange {
	pos := max(s.durableSize.Load(), s.journaledSize.Load())
	return JournalRange{Base: s.base, Pos: pos, Size: s.size.Load() - pos, End: end, segment: s}
}

// Size is the number of bytes that the journal must store. It is 0 if all records are durable or in
// an earlier commit.
func (p *JournalSync) Size() int64 { return p.Ranges[0].Size + p.Ranges[1].Size }

// End is the offset after the last of those records.
func (p *JournalSync) End() int64 { return p.run.end.offset }

// AppendTo appends the bytes to buf. It verifies them, because the kernel may have dropped a page
// that it could not write back. After an error the log needs Log.Sync, which reports such a loss.
func (r *JournalRange) AppendTo(buf []byte) ([]byte, error) {
	f, err := r.segment.file.acquire()
	if err != nil {
		return buf, err
	}
	defer r.segment.file.release()
	grown := slices.Grow(buf, int(r.Size))[:len(buf)+int(r.Size)]
	rest := grown[len(buf):]
	if n, err := f.ReadAt(rest, r.Pos); n < len(rest) {
		return buf, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	for len(rest) > 0 {
		var b batch.Batch
		if b, rest, err = batch.SplitFirst(rest); err == nil {
			err = b.Check()
		}
		if err != nil {
			return buf, err
		}
	}
	return grown, nil
}

// Finish moves SyncedEnd if the journal has stored and synced the bytes, and all earlier ones.
// Otherwise it leaves them to the next sync.
func (p *JournalSync) Finish(stored bool) {
	l := p.l
	defer l.journaling.RUnlock()
	if p.Size() == 0 {
		return
	}
	if !stored {
		l.writer.unsyncedSince.CompareAndSwap(0, p.run.since)
		for _, r := range p.Ranges {
			if r.Size > 0 {
				r.segment.journaledSize.Store(min(r.segment.journaledSize.Load(), r.Pos))
			}
		}
	}
	l.syncer.endSync(&p.run, stored)
}

// NotifySynced calls Options.OnSynced, after a Finish with stored bytes.
func (p *JournalSync) NotifySynced() { p.l.notifySynced() }

// HasUnfinishedRoll reports whether a closed segment waits for a sync to get its index files.
func (l *Log) HasUnfinishedRoll() bool {
	return l.segments.loaded() && len(unfinishedRolls(l.segments.all())) > 0
}

// leaveJournal ends the log's dependence on the journal, before a truncation or compaction changes
// its segments. The journal would otherwise write the old bytes over the new ones after a crash.
// The caller holds state.syncing and state.journaling.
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
