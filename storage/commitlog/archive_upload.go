package commitlog

import (
	"errors"
	"io"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// UploadSource is the view of a log through which the archive's uploader reads it. All offsets
// passed to its methods must lie in the log's local segments.
//
// The uploader cannot use Log.Read, which does not verify every batch. The archive may become the
// only copy of the records, so corruption on a disk must never reach it. ReadVerified therefore
// checks checksums and offsets before it returns a Slice, which the uploader then streams from the
// file. The other methods return what the archive stores with the batches: timestamps, leader
// epochs and producer state.
type UploadSource struct{ *Log }

// SegmentSpan is a range of offsets in one segment.
type SegmentSpan struct {
	Start, End      int64
	Bytes           int64
	TimestampMillis int64 // the time from which retention counts the segment's age
	Closed          bool  // the span reaches the end of a closed segment
	// WrittenMillis is the time from which the segment's grace period is measured.
	WrittenMillis int64
}

// readWithRetry loads the log and calls read. It calls read again if a segment was replaced
// meanwhile.
func (l UploadSource) readWithRetry(read func(segs []*segment) error) error {
	if err := l.Load(); err != nil {
		return err
	}
	defer l.health.reportOffline()
	for {
		if err := read(l.segments.all()); !errors.Is(err, errRetired) || l.health.check() != nil {
			return err
		}
	}
}

// locateRange returns the file positions in segment i between which lie the batches of the offsets
// [from, before). The batch that holds from is included whole.
func (l UploadSource) locateRange(segs []*segment, i int, from, before int64) (pos, limit int64, err error) {
	if limit, err = l.reader.readLimitPos(segs, i, before, l.End()); err != nil || from <= segs[i].base {
		return 0, limit, err
	}
	b, ok, err := segs[i].find(from, limit)
	if !ok {
		return limit, limit, err
	}
	return b.pos, limit, err
}

// ActiveSegmentEmpty reports whether the active segment is empty, so that all records lie in closed segments.
// It does not load the log.
func (l UploadSource) ActiveSegmentEmpty() bool {
	return l.segments.loaded() && l.segments.active().size.Load() == 0
}

// SegmentSpans divides [from, before) by segments. It reads a few headers at most.
func (l UploadSource) SegmentSpans(from, before int64) (spans []SegmentSpan, err error) {
	now := l.o.Wall()
	err = l.readWithRetry(func(segs []*segment) error {
		spans = nil
		for i := segmentOf(segs, from); i < len(segs) && max(from, segs[i].base) < before; i++ {
			s := SegmentSpan{Start: max(from, segs[i].base), End: before}
			if i+1 < len(segs) && segs[i+1].base <= before {
				s.End, s.Closed = segs[i+1].base, true
			}
			pos, limit, err := l.locateRange(segs, i, from, before)
			if err == nil {
				s.TimestampMillis, err = segs[i].ageMillis(now.UnixMilli())
			}
			if err == nil {
				s.WrittenMillis, err = l.retention.writeTime(segs[i], s.End, now)
			}
			if err != nil {
				return err
			}
			s.Bytes = limit - pos
			spans = append(spans, s)
		}
		return nil
	})
	return spans, err
}

// ReadVerified verifies consecutive batches of one segment, passes each to visit, and returns them
// as a Slice. It begins with the batch that holds o.From, and stops at o.Before or once it has
// o.MaxBytes. The Slice is empty only if no batch is left. The caller releases it.
//
// A wrong checksum or an unexplained gap marks the log as corrupt, and is returned as a
// *files.CorruptError.
func (l UploadSource) ReadVerified(o ReadOptions, visit func(batch.Batch) error) (s Slice, err error) {
	err = l.readWithRetry(func(segs []*segment) error {
		if o.From < segs[0].base {
			return &OffsetRangeError{Offset: o.From, Start: segs[0].base, End: l.End()}
		}
		for i := segmentOf(segs, o.From); i < len(segs) && segs[i].base < o.Before; i++ {
			pos, limit, err := l.locateRange(segs, i, o.From, o.Before)
			if err != nil {
				return err
			}
			if pos < limit {
				s, err = l.verify(segs[i], pos, limit, o, visit)
				return err
			}
		}
		if o.From < o.Before && !l.explainsGap(o.Before) {
			return &files.CorruptError{Path: l.Dir(), Reason: "offsets are missing", Want: o.From, Got: o.Before}
		}
		return nil
	})
	return s, err
}

func (l UploadSource) verify(s *segment, pos, limit int64, o ReadOptions, visit func(batch.Batch) error) (Slice, error) {
	f, err := s.file.acquire()
	if err != nil {
		return Slice{}, err
	}
	sc := newScan(s.dir.queue.BackgroundFile(f), s.path, pos, limit, s.base, recoverChunk)
	defer sc.close()
	for next := o.From; err == nil && sc.pos-pos < int64(o.MaxBytes); next = sc.next {
		var b batch.Batch
		b, err = sc.verifiedBatchBelow(o.Before)
		// The checksum does not cover the base offset.
		if err == nil && b.BaseOffset() > next && !l.explainsGap(b.BaseOffset()) {
			err = sc.errCorrupt("offsets are missing", next, b.BaseOffset())
		}
		if err == nil {
			err = visit(b)
			sc.skip(b)
		}
	}
	if err == nil || err == io.EOF {
		l.reader.noteRead(o.Reader, s, pos, sc.pos-pos, false)
		return Slice{file: s.file, pos: pos, n: int(sc.pos - pos)}, nil
	}
	if files.IsCorrupt(err) && !s.file.retired() && l.o.OnCorruption != nil {
		l.o.OnCorruption(l.dir().log, Corruption{From: max(sc.next, o.From), To: l.segments.endOf(s, l.End()), Err: err})
	}
	s.file.release()
	return Slice{}, err
}

// explainsGap reports whether the offsets before end may be missing on purpose.
func (l UploadSource) explainsGap(end int64) bool {
	return !l.gaps.tracked.Load() || end <= l.removals.CompactedBelow()
}

// SegmentLossAccepted reports whether a repair has accepted the loss of the segments before
// localStart.
func (l UploadSource) SegmentLossAccepted(localStart int64) bool {
	return l.Load() == nil && l.gaps.lost.get() == localStart
}

// LeaderEpochs returns the leader epoch history. Do not modify it.
func (l UploadSource) LeaderEpochs() ([]files.EpochStart, error) {
	err := l.Load()
	return l.epochs.Load().starts, err
}

// ProducerStateAt rebuilds the producer state as of an offset. It may replay the headers of a
// segment.
func (l UploadSource) ProducerStateAt(offset int64) (ps *producer.State, err error) {
	err = l.readWithRetry(func(segs []*segment) error {
		names, err := l.dir().names()
		if err == nil {
			ps, _, err = l.dir().replayProducers(segs, snapshotsIn(names), offset, offset, laterState{}, nil)
		}
		return err
	})
	return ps, err
}

// ageMillis is the segment's largest timestamp, or its modification time if there is none or it is
// in the future.
func (s *segment) ageMillis(now int64) (int64, error) {
	t, _, err := s.maxTime()
	if err != nil || t >= 0 && (t <= now || t <= s.dir.log.o.Wall().UnixMilli()) {
		return t, err
	}
	written, err := s.modified()
	if t < 0 || written < t {
		t = written
	}
	return t, err
}
