package commitlog

import (
	"fmt"
	"io"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// A read verifies the batches that it returns, because some clients do not, and the others cannot
// report corruption to the broker. The read ends before a corrupt batch. A read that begins at one
// fails, and the batches after it remain readable.
//
// Two kinds of read are exempt: reads of recent appends (read_recent.go), and reads for a follower,
// which verifies what it appends. Neither is exempt if there is a reason to suspect the log.

// CorruptBatchError is the result of a read that begins at a corrupt batch. The log remains usable.
type CorruptBatchError struct{ Corruption }

func (e *CorruptBatchError) Error() string {
	return fmt.Sprintf("offsets %d to %d are corrupt: %v", e.From, max(e.From, e.To-1), e.Err)
}

func (e *CorruptBatchError) Unwrap() error { return e.Err }

// segmentRead is the part of a read that lies in one segment.
type segmentRead struct {
	*segment
	limit  int64 // the file position at which the readable batches end
	before int64 // the offset at which the read ends
	end    int64 // the offset at which the readable batches of this segment end
}

// verify shortens a slice that begins at batch b so that it has no corrupt batch. It returns a
// *files.CorruptError if b is corrupt. A batch that the slice cuts off is left to the next read.
func (r *reader) verify(slice *Slice, s segmentRead, b locatedBatch, o ReadOptions) error {
	if slice.n < batch.HeaderSize {
		return nil
	}
	sliceEnd := slice.pos + int64(slice.n)
	stop := sliceEnd
	switch now := r.o.Wall(); {
	case r.repeats.note(o.From, now), r.corruption.Load() != nil, b.base > b.expected && r.isGapUnexplained(b.base):
	case o.Reader >= firstFollowerReader:
		return nil
	default:
		stop = min(stop, s.recent.Load().start(now))
	}
	if stop <= slice.pos {
		return nil
	}
	sc := newScan(slice.file.v, s.path, slice.pos, s.limit, s.base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	for expected, loaded := b.expected, slice.pos; sc.pos < stop; expected = sc.next {
		sc.chunk = int(min(recoverChunk, stop-sc.pos))
		if slice.cold && sc.pos >= loaded {
			yieldProcessor()
			slice.load(sc.pos-slice.pos, sc.chunk)
			loaded = sc.pos + int64(sc.chunk)
		}
		h, err := sc.header()
		if err == nil && sc.pos+sc.size(h) > sliceEnd {
			return nil
		}
		if err == nil {
			err = s.skipIntact(sc, expected)
		}
		if err != nil && (sc.pos == slice.pos || !files.IsCorrupt(err)) {
			return err
		}
		if err != nil {
			slice.n = int(sc.pos - slice.pos)
			_, _, _ = r.findIntact(s, expected) // reports the corruption; the next read returns the error
			return nil
		}
	}
	return nil
}

// skipIntact advances the scan past its current batch, unless that batch is corrupt. The checksum
// does not cover the base offset, so a batch that follows a gap must not overlap the next batch.
func (s segmentRead) skipIntact(sc *scan, expected int64) error {
	whole, err := sc.verifiedBatch()
	if err != nil {
		return err
	}
	b := locate(whole, sc.pos)
	if b.base != expected {
		after, ok, err := sc.peek(whole)
		if err != nil {
			return err
		}
		if b.base < expected || b.next > s.end || ok && after.base < b.next {
			return sc.errCorrupt("batch has an unexpected offset", expected, b.base)
		}
	}
	sc.pos, sc.next, sc.stride = b.pos+b.size, b.next, b.size
	return nil
}

// isGapUnexplained reports whether an offset gap before the given base offset would be corruption,
// because no gap mark and no compaction explains it.
func (r *reader) isGapUnexplained(base int64) bool {
	return r.gaps.tracked.Load() && !r.gaps.allowsGapBefore(base) && base > r.removals.CompactedBelow()
}

// findIntact is segment.find for a segment with corrupt batches. It trusts no header that it has
// not verified. If offset lies in a corrupt range, it reports that range to the log's owner and
// returns a *CorruptBatchError.
func (r *reader) findIntact(s segmentRead, offset int64) (locatedBatch, bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return locatedBatch{}, false, err
	}
	defer s.file.release()
	sc := s.scanFromIndex(f, offset)
	defer sc.close()
	for {
		pos, from := sc.pos, sc.next
		err := s.skipIntact(sc, from)
		switch {
		case err == io.EOF:
			return locatedBatch{}, false, nil
		case err == nil && sc.next > offset:
			return s.batchAt(pos, s.limit)
		case err == nil:
			continue
		case !files.IsCorrupt(err):
			return locatedBatch{}, false, err
		}
		if err := s.skipCorrupt(sc); err != nil {
			return locatedBatch{}, false, err
		}
		if sc.next > offset {
			return locatedBatch{}, false, r.reportCorrupt(s.segment, Corruption{From: from, To: sc.next, Err: err})
		}
	}
}

// scanFromIndex returns a scan that begins after the last indexed batch that lies below offset and
// matches its index entry, or else at the start of the segment. Its next offset is therefore exact.
func (s segmentRead) scanFromIndex(f vfs.File, offset int64) *scan {
	for rel := offset - s.base; ; {
		e, indexed, err := s.lookup(rel - 1)
		if err != nil || !indexed || int64(e.Rel) >= rel {
			return newScan(f, s.path, 0, s.limit, s.base, lookupMax)
		}
		rel = int64(e.Rel)
		sc := newScan(f, s.path, int64(e.Pos), s.limit, s.base, lookupMax)
		if b, err := sc.verifiedBatch(); err == nil && b.LastOffset() == s.base+rel {
			sc.skip(b)
			return sc
		}
		sc.close()
	}
}

// skipCorrupt advances the scan from a corrupt batch to the next valid one, or to its end.
func (s segmentRead) skipCorrupt(sc *scan) error {
	pos, err := nextValidBatch(sc.f, s.path, sc.pos+1, s.limit, sc.next+1)
	if err != nil && err != io.EOF { // a file that has shrunk has no further batches
		return err
	}
	if err != nil || pos == s.limit {
		sc.pos, sc.next = s.limit, s.end
		return nil
	}
	sc.pos = pos
	h, err := sc.header()
	if err == nil {
		sc.next = h.BaseOffset()
	}
	return err
}

// reportCorrupt notifies the log's owner of a corrupt range, and returns the error for the read.
// The range replaces any known one, because it is exact and a reader is blocked by it.
func (r *reader) reportCorrupt(s *segment, d Corruption) error {
	if s.file.retired() {
		return errRetired
	}
	if r.corruption.Load() != nil {
		r.corruption.Store(&d)
	} else if r.o.OnCorruption != nil {
		r.o.OnCorruption(r.dir().log, d)
	}
	return &CorruptBatchError{d}
}
