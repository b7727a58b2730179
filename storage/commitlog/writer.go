package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// writer appends to the active segment. It owns the append lock and the state that changes with
// each batch.
//
// An append has four steps: checkAppendLocked and the producer state may reject it, makeRoomLocked
// may roll the segment (roll.go), writeLocked writes it, and publishLocked makes it visible to
// readers. No step waits for a sync; the package comment lists the exceptions.
//
// The log has no write buffer. A batch is written to the page cache with one system call before its
// offset is visible, so a killed process loses no appended record, and readers find every record in
// the file. A failed write is truncated away before the lock is released, so the next batch never
// follows a partial one.
type writer struct {
	*state
	epochFence    atomic.Int32 // one more than the epoch of the last SetEpoch; older epochs may not write
	unsyncedSince atomic.Int64 // when the oldest append that no sync covers yet was made: wall clock, ns; 0 for none

	mu struct { // the append lock
		sync.Mutex
		producers    *producer.State
		epochsDirty  bool  // the epoch file is out of date
		snapshotAt   int64 // offset of the newest producer snapshot, -1 if unknown
		snapshotSize int64 // size of the active segment when the newest snapshot was written
	}
}

func (w *writer) appendLocked(b batch.Batch, o AppendOptions) (AppendResult, error) {
	if o.Held != nil && o.Held.Load() { // before the epoch is checked, because a leader change clears Held
		return AppendResult{}, ErrAppendsOnHold
	}
	if o.Guard != nil {
		if err := w.mu.producers.CheckTxnNotEnded(b.ProducerID(), *o.Guard); err != nil {
			return AppendResult{}, err
		}
	}
	epoch, now := o.Epoch, o.Now
	if err := w.checkAppendLocked(b, epoch); err != nil {
		return AppendResult{}, err
	}
	dup, isDup, err := w.mu.producers.CheckBatch(b)
	if err != nil {
		// A full disk causes sequence gaps when it rejects the first of a producer's batches in
		// flight, so report the full disk instead.
		if gap, ok := errors.AsType[*producer.OutOfOrderSequenceError](err); ok && gap.Sequence > gap.Last {
			err = cmp.Or(w.dir().fullError(forProducer, len(b)), err)
		}
		return AppendResult{}, err
	}
	if isDup {
		return AppendResult{
			First: dup.FirstOffset(), Last: dup.LastOffset, Duplicate: true, AppendTime: dup.Timestamp,
			LogStart: w.start.Load(), End: w.end.Load(),
		}, nil
	}
	if err := w.putLocked(b, epoch, now); err != nil {
		return AppendResult{}, err
	}
	w.mu.producers.ApplyBatch(b, now.UnixMilli())
	w.publishLocked(b)
	return w.appendResult(b), nil
}

func (w *writer) appendMarkerLocked(b batch.Batch, m producer.Marker, o AppendOptions) (AppendResult, error) {
	if o.Guard != nil {
		if err := w.mu.producers.CheckTxnUnchanged(m.ProducerID, *o.Guard); err != nil {
			return AppendResult{}, err
		}
	}
	epoch, now := o.Epoch, o.Now
	if err := w.checkAppendLocked(b, epoch); err != nil {
		return AppendResult{}, err
	}
	if err := w.mu.producers.CheckMarker(m); err != nil {
		return AppendResult{}, err
	}
	if err := w.makeRoomLocked(forBroker, b, w.end.Load(), now); err != nil {
		return AppendResult{}, err
	}
	m.Offset, m.LeaderEpoch = w.end.Load(), epoch
	b.SetBaseOffset(m.Offset)
	b.SetLeaderEpoch(epoch)
	if err := w.writeMarkerLocked(b, m, now); err != nil {
		return AppendResult{}, err
	}
	w.publishLocked(b)
	return w.appendResult(b), nil
}

// checkAppendLocked makes the checks that do not depend on the producer: the log's health, the
// leader epoch and the batch size. It also prepares the log for a local batch.
func (w *writer) checkAppendLocked(b batch.Batch, epoch int32) error {
	if err := w.health.check(); err != nil {
		return err
	}
	w.startEpochLocked()
	if newest := w.epochs.Load().newest(); epoch < newest {
		return &StaleEpochError{Epoch: epoch, Newest: newest}
	}
	if c := w.config.Load(); len(b) > int(c.SegmentBytes) {
		return &SegmentTooSmallError{Size: len(b), SegmentBytes: int(c.SegmentBytes)}
	}
	// A replica may have been elected while it was still catching up with its leader. The offset
	// below which tombstones were removed may then lie above its log end.
	if err := w.removals.lowerTo(w.end.Load()); err != nil {
		return w.health.writeFailed(err)
	}
	w.dropIngestedProducersLocked(epoch)
	return nil
}

// startEpochLocked starts the epoch of the last SetEpoch at the log end. Every write calls it first.
func (w *writer) startEpochLocked() {
	if e, epoch := w.epochs.Load(), w.epochFence.Load()-1; epoch > e.current.Epoch {
		current := files.EpochStart{Epoch: epoch, Start: w.end.Load()}
		w.epochs.Store(&epochList{starts: e.starts, current: current, last: e.last})
	}
}

// putLocked stamps b with the next offset and the epoch, and writes it to the active segment, after
// a roll if necessary. Readers do not see the batch before publishLocked.
func (w *writer) putLocked(b batch.Batch, epoch int32, now time.Time) error {
	end := w.end.Load()
	if err := w.makeRoomLocked(forProducer, b, end, now); err != nil {
		return err
	}
	b.SetBaseOffset(end)
	b.SetLeaderEpoch(epoch)
	return w.writeLocked(b, now)
}

// makeRoomLocked rejects b if the disk has no space for its purpose (see DiskSpace), and rolls the
// active segment if b does not fit.
func (w *writer) makeRoomLocked(p writePurpose, b batch.Batch, first int64, now time.Time) error {
	if b.Control() || w.config.Load().Internal {
		p = forBroker
	}
	if err := w.dir().fullError(p, len(b)); err != nil {
		return err
	}
	s := w.segments.active()
	last := first + int64(b.LastOffsetDelta())
	if !w.fits(s, 0, b, last, now) {
		return w.rollLocked(max(w.end.Load(), min(first, last-files.MaxRelOffset)), now)
	}
	return nil
}

// writeLocked writes whole batches at the end of the active segment. It truncates the remains of a failed write. If that
// fails too, the log goes offline.
func (w *writer) writeLocked(p []byte, now time.Time) error {
	s := w.segments.active()
	f, err := s.file.acquire()
	if err != nil {
		return w.health.writeFailed(err)
	}
	defer s.file.release()
	w.unsyncedSince.CompareAndSwap(0, max(1, now.UnixNano()))
	written := w.o.Wall() // the clock of reads and retention, which may differ from the caller's
	s.noteAppend(written)
	w.unsavedWriteTime.Store(written.UnixMilli())
	n, err := s.write(f, p)
	s.unsyncedBytes.Add(int64(n))
	s.unsynced.Store(true) // after the write, or a running sync could reset it and miss these bytes
	if err == nil && n == len(p) {
		return nil
	}
	if err == nil {
		err = fmt.Errorf("short write: wrote %d of %d bytes", n, len(p))
	}
	if terr := s.truncateToSize(f); terr != nil {
		return w.health.fail(fmt.Errorf("cannot truncate the segment after a failed write: %w", errors.Join(terr, err)))
	}
	// Without a sync, a power loss could restore the truncated bytes in place of the next write.
	if serr := s.auxSyncs.sync(f); serr != nil {
		return w.health.fail(fmt.Errorf("cannot sync the segment after a failed write: %w", errors.Join(serr, err)))
	}
	return w.health.writeFailed(err)
}

// publishLocked makes a batch that was written to the active segment visible.
func (w *writer) publishLocked(b batch.Batch) {
	s, epochs := w.segments.active(), w.epochs.Load()
	pos := s.size.Load()
	s.mem.Load().add(int32(b.LastOffset()-s.base), pos, len(b), b.MaxTimestamp(), int(w.config.Load().IndexIntervalBytes))
	if s.firstTime < 0 {
		s.firstTime = b.MaxTimestamp()
	}
	if e := epochs.withEpochAt(b.LeaderEpoch(), b.BaseOffset()); e != epochs {
		w.epochs.Store(e)
		w.mu.epochsDirty = true
	}
	w.pendingEnd.Store(b.NextOffset())
	s.size.Store(pos + int64(len(b)))
	w.segments.bytes.Add(int64(len(b)))
	w.end.Store(b.NextOffset())
}

func (w *writer) appendResult(b batch.Batch) AppendResult {
	a := AppendResult{
		First: b.BaseOffset(), Last: b.LastOffset(), AppendTime: -1, LogStart: w.start.Load(), End: w.end.Load(),
	}
	if b.LogAppendTime() {
		a.AppendTime = b.MaxTimestamp()
	}
	return a
}

// writeMarkerLocked writes a marker whose offset is stamped. For an abort it writes the transaction index entry first. An
// entry without a marker can be removed, but a marker without an entry would make aborted records look committed.
func (w *writer) writeMarkerLocked(b []byte, m producer.Marker, now time.Time) error {
	s := w.segments.active()
	e, aborts := w.mu.producers.AbortedTxnEntry(m)
	if aborts {
		if err := s.appendTxnEntry(e); err != nil {
			return w.health.writeFailed(errors.Join(err, w.removeLastTxnEntry(s)))
		}
	}
	if err := w.writeLocked(b, now); err != nil {
		if aborts {
			err = errors.Join(err, w.removeLastTxnEntry(s))
		}
		return err
	}
	if aborts {
		s.mem.Load().aborted.add(e)
		s.abortedSum.Store(txnIndexChecksum(s.abortedSum.Load(), e))
		s.hasAborted.Store(true)
	}
	w.mu.producers.ApplyMarker(m, now.UnixMilli())
	return nil
}

// removeLastTxnEntry removes a transaction index entry whose marker could not be written. If that
// fails, the log goes offline: the transaction may still commit, and the entry would hide its
// records.
func (w *writer) removeLastTxnEntry(s *segment) error {
	f, err := w.fs().OpenFile(s.stem+files.SuffixTxnIndex, os.O_RDWR|os.O_CREATE, 0o644)
	if err == nil {
		err = errors.Join(f.Truncate(int64(len(s.mem.Load().aborted.view())*files.TxnIndexEntrySize)), f.Close())
		s.abortedDirty.Store(true) // a sync may have made the entry durable
	}
	if err != nil {
		return w.health.fail(fmt.Errorf("cannot remove a transaction index entry: %w", err))
	}
	return nil
}

// appendTxnEntry appends an entry to the file of the active segment's transaction index.
func (s *segment) appendTxnEntry(e files.TxnIndexEntry) error {
	f, err := s.dir.fs.OpenFile(s.stem+files.SuffixTxnIndex, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(files.EncodeTxnIndex(nil, []files.TxnIndexEntry{e}), int64(len(s.mem.Load().aborted.view())*files.TxnIndexEntrySize))
	s.abortedDirty.Store(true) // set after the write, or a running sync could reset it and miss the entry
	return errors.Join(err, f.Close())
}
