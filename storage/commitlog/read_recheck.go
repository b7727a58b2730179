package commitlog

import (
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/storage/files"
)

const (
	recheckAfter    = 8           // number of reads from one offset after which its checksums are verified
	recheckInterval = time.Second // least time between two such verifications in one log
	recheckBytes    = 1 << 20     // bytes that one verification covers after the first batch
)

// repeatedReads notices that an offset is read repeatedly. Reads do not verify checksums, but a client or follower
// that received a damaged batch asks for it again. Concurrent readers may lose counts.
type repeatedReads struct {
	// counts is a small hash table by offset. Each entry has the offset in its upper bytes and a
	// count in its lowest byte. The first read allocates the table.
	counts  atomic.Pointer[[8]atomic.Uint64]
	checked atomic.Int64 // time of the last check, in units of recheckInterval
}

// note counts a read from offset, and reports whether that offset has now been read recheckAfter
// times.
func (r *repeatedReads) note(offset int64) bool {
	key := uint64(offset) << 8
	if r.counts.Load() == nil {
		r.counts.CompareAndSwap(nil, new([8]atomic.Uint64))
	}
	slot := &r.counts.Load()[uint64(offset)*0x9e3779b97f4a7c15>>61]
	n := uint64(1)
	if old := slot.Load(); old&^0xff == key {
		n += old & 0xff
	}
	slot.Store(key | n%recheckAfter)
	return n == recheckAfter
}

// verifyBatchesFrom verifies the batches from offset on and reports damage to the log's owner.
func (r *reader) verifyBatchesFrom(offset int64) {
	interval := r.o.Wall().UnixNano() / int64(recheckInterval)
	if r.o.OnDamaged == nil || r.damage.Load() != nil || r.repeats.checked.Swap(interval) == interval {
		return
	}
	segs := r.segments.all()
	i, end := segmentOf(segs, offset), int64(noLimit)
	if i+1 < len(segs) {
		end = segs[i+1].base
	}
	if from, err := segs[i].checkFrom(offset, end); files.IsCorrupt(err) && !segs[i].file.retired() {
		r.o.OnDamaged(r.dir().log, Damage{From: from, To: min(end, r.end.Load()), Err: err})
	}
}

// IntactBefore returns how far a read from offset may go without meeting damaged batches. The error
// is a *files.CorruptError if the first batch is damaged. It verifies checksums only up to the end
// of known damage, whose range also has intact batches. Other errors are left to the read.
func (l *Log) IntactBefore(offset int64) (int64, error) {
	d := l.Damaged()
	if d == nil || offset >= d.To || l.Load() != nil {
		return noLimit, nil
	}
	segs := l.segments.all()
	if offset < segs[0].base {
		return noLimit, nil
	}
	for _, s := range segs[segmentOf(segs, offset):] {
		from := max(offset, s.base)
		switch next, err := s.checkFrom(from, l.segments.endOf(s, noLimit)); {
		case next > from:
			return next, nil
		case files.IsCorrupt(err) && !s.file.retired():
			return offset, err
		case err != nil:
			return noLimit, nil
		}
	}
	return noLimit, nil
}

// checkFrom verifies some batches of a segment that ends at offset end. It returns the offset at which it stopped.
func (s *segment) checkFrom(offset, end int64) (int64, error) {
	size := s.size.Load()
	first, ok, err := s.find(offset, size)
	if err != nil || !ok {
		return offset, err
	}
	f, err := s.file.acquire()
	if err != nil {
		return offset, err
	}
	defer s.file.release()
	sc := newScan(f, s.path, first.pos, size, min(offset, first.base), recoverChunk)
	defer sc.close()
	for sc.pos < min(size, first.pos+first.size+recheckBytes) {
		b, err := sc.verifiedBatchBelow(end)
		if err != nil {
			return sc.next, err
		}
		sc.skip(b)
	}
	return sc.next, nil
}
