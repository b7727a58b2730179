package storage

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

func (l *Log) appendLocked(b batch.Batch, epoch int32, now time.Time) (Appended, error) {
	if err := l.admitLocked(b, epoch); err != nil {
		return Appended{}, err
	}
	dup, isDup, err := l.mu.producers.check(b)
	if err != nil {
		return Appended{}, err
	}
	if isDup {
		return Appended{
			First: dup.firstOffset(), Last: dup.lastOffset, Duplicate: true, AppendTime: dup.timestamp,
			LogStart: l.start.Load(), End: l.end.Load(),
		}, nil
	}
	if err := l.putLocked(b, epoch, now); err != nil {
		return Appended{}, err
	}
	l.mu.producers.apply(b, now.UnixMilli())
	l.publishLocked(b)
	return l.appended(b), nil
}

func (l *Log) appendMarkerLocked(b batch.Batch, m marker, epoch int32, now time.Time) (Appended, error) {
	if err := l.admitLocked(b, epoch); err != nil {
		return Appended{}, err
	}
	if err := l.mu.producers.checkMarker(m); err != nil {
		return Appended{}, err
	}
	if err := l.makeRoomLocked(b, l.end.Load(), now); err != nil {
		return Appended{}, err
	}
	m.offset = l.end.Load()
	b.SetBaseOffset(m.offset)
	b.SetLeaderEpoch(epoch)
	if err := l.writeMarkerLocked(b, m, now); err != nil {
		return Appended{}, err
	}
	l.publishLocked(b)
	return l.appended(b), nil
}

// admitLocked refuses what no state of a producer could make right.
func (l *Log) admitLocked(b batch.Batch, epoch int32) error {
	if err := l.check(); err != nil {
		return err
	}
	l.leadLocked()
	if newest := l.epochs.Load().newest(); epoch < newest {
		return &StaleEpochError{Epoch: epoch, Newest: newest}
	}
	if c := l.config.Load(); len(b) > int(c.SegmentBytes) {
		return &SegmentTooSmallError{Size: len(b), SegmentBytes: int(c.SegmentBytes)}
	}
	return nil
}

// leadLocked lets the epoch of SetEpoch begin where the log ends. Whatever writes calls it first.
func (l *Log) leadLocked() {
	if e, epoch := l.epochs.Load(), l.floor.Load()-1; epoch > e.lead.Epoch {
		l.epochs.Store(&epochList{starts: e.starts, lead: EpochStart{epoch, l.end.Load()}, last: e.last})
	}
}

// putLocked stamps b with the next offset and the epoch, and writes it to the active segment, a new one if need be.
// Nothing can be read of it before publishLocked.
func (l *Log) putLocked(b batch.Batch, epoch int32, now time.Time) error {
	end := l.end.Load()
	if err := l.makeRoomLocked(b, end, now); err != nil {
		return err
	}
	b.SetBaseOffset(end)
	b.SetLeaderEpoch(epoch)
	return l.writeLocked(b, now)
}

// makeRoomLocked refuses when the disk is as full as it may be, and rolls the active segment when b does not fit.
func (l *Log) makeRoomLocked(b batch.Batch, first int64, now time.Time) error {
	if err := l.home.Load().fullError(); err != nil {
		return err
	}
	s := l.active()
	last := first + int64(b.LastOffsetDelta())
	if !l.fits(s, 0, b, last, now) {
		return l.rollLocked(max(l.end.Load(), min(first, last-maxRel)), now)
	}
	return nil
}

// writeLocked writes p, whole batches, behind the last byte of the active segment. What a failed write left is cut off
// before anything else can be written there; if that fails too, the log cannot tell any more what it holds.
func (l *Log) writeLocked(p []byte, now time.Time) error {
	s := l.active()
	f, err := s.file.acquire()
	if err != nil {
		return l.writeFailed(err)
	}
	defer s.file.release()
	s.unsynced.Store(true)
	l.unsyncedSince.CompareAndSwap(0, max(1, now.UnixNano()))
	s.reserve(f, len(p))
	n, err := f.WriteAt(p, s.size.Load())
	if err == nil && n == len(p) {
		return nil
	}
	if err == nil {
		err = fmt.Errorf("wrote %d of %d bytes", n, len(p))
	}
	if terr := f.Truncate(s.size.Load()); terr != nil {
		return l.fail(fmt.Errorf("cut a failed write back: %w", errors.Join(terr, err)))
	}
	// Remains of the failed write must not come back under what is written here next.
	if serr := f.Sync(); serr != nil {
		return l.fail(fmt.Errorf("sync after a failed write: %w", errors.Join(serr, err)))
	}
	return l.writeFailed(err)
}

// publishLocked makes a batch that was written to the active segment visible.
func (l *Log) publishLocked(b batch.Batch) {
	s, epochs := l.active(), l.epochs.Load()
	pos := s.size.Load()
	s.mem.Load().note(int32(b.LastOffset()-s.base), pos, len(b), b.MaxTimestamp(), int(l.config.Load().IndexIntervalBytes))
	if s.firstTime < 0 {
		s.firstTime = b.MaxTimestamp()
	}
	if e := epochs.with(b.LeaderEpoch(), b.BaseOffset()); e != epochs {
		l.epochs.Store(e)
		l.mu.epochsDirty = true
	}
	l.ending.Store(b.NextOffset())
	s.size.Store(pos + int64(len(b)))
	l.size.Add(int64(len(b)))
	l.end.Store(b.NextOffset())
}

func (l *Log) appended(b batch.Batch) Appended {
	a := Appended{
		First: b.BaseOffset(), Last: b.LastOffset(), AppendTime: -1, LogStart: l.start.Load(), End: l.end.Load(),
	}
	if b.LogAppendTime() {
		a.AppendTime = b.MaxTimestamp()
	}
	return a
}

// writeMarkerLocked writes a marker whose offset is stamped. The entry of an abort in the transaction index comes first:
// one without a marker is taken away again, but a marker without one would turn aborted data into committed data.
func (l *Log) writeMarkerLocked(b []byte, m marker, now time.Time) error {
	s, e := l.active(), abortedEntry{}
	p := l.mu.producers.byID[m.producerID]
	aborts := !m.commit && p != nil && p.txnFirst >= 0
	if aborts {
		e = abortedEntry{m.producerID, p.txnFirst, m.offset, l.mu.producers.txns.stableAfter(m.producerID, m.offset)}
		if err := s.writeAborted(e); err != nil {
			return l.writeFailed(errors.Join(err, l.unwriteAborted(s)))
		}
	}
	if err := l.writeLocked(b, now); err != nil {
		if aborts {
			err = errors.Join(err, l.unwriteAborted(s))
		}
		return err
	}
	if aborts {
		s.mem.Load().aborted.add(e)
		s.hasAborted.Store(true)
	}
	l.mu.producers.applyMarker(m, now.UnixMilli())
	return nil
}

// unwriteAborted takes an entry away whose marker was not written. While it is there, the transaction counts as aborted
// though it may yet be committed; so if this fails the log is not trusted any more.
func (l *Log) unwriteAborted(s *segment) error {
	f, err := l.fs().OpenFile(s.stem+suffixTxn, os.O_RDWR|os.O_CREATE, 0o644)
	if err == nil {
		err = errors.Join(f.Truncate(int64(len(s.mem.Load().aborted.view())*abortedEntrySize)), f.Close())
	}
	if err != nil {
		return l.fail(fmt.Errorf("take back a transaction index entry: %w", err))
	}
	return nil
}

// writeAborted writes an entry behind those that the active segment's transaction index has.
func (s *segment) writeAborted(e abortedEntry) error {
	f, err := s.env.fs.OpenFile(s.stem+suffixTxn, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	s.abortedSync.Store(true)
	_, err = f.WriteAt(encodeAborted(nil, []abortedEntry{e}), int64(len(s.mem.Load().aborted.view())*abortedEntrySize))
	return errors.Join(err, f.Close())
}
