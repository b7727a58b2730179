package commitlog

import (
	"errors"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/storage/files"
)

// ReadOptions holds the range and the limits of a read.
type ReadOptions struct {
	From       int64 // first offset wanted; the batch that holds it is sent whole
	Before     int64 // exclusive; a batch that crosses it is left out
	MaxBytes   int   // the result may end inside a batch, which clients ignore (KIP-74)
	WholeFirst bool  // return the first batch whole even if it is larger than MaxBytes

	Reader uint64         // identifies the reader, and whether it is a follower (FollowerReaderID); 0 if anonymous
	Replay *ColdReadLimit // limits a read of uncached records; nil for no limit
}

// Read returns a range of one segment's file, beginning with the batch that holds o.From. The
// result is empty if there is nothing to read below o.Before. Without o.WholeFirst it is also empty
// if readers hold too many files open already. The caller releases the Slice.
//
// Errors: *OffsetRangeError when From lies outside [Start, End]; *NotLocalError below LocalStart;
// *CorruptBatchError; *OfflineError and *CorruptError from a log that has failed; I/O errors.
func (l *Log) Read(o ReadOptions) (Slice, error) {
	if err := l.Load(); err != nil {
		return Slice{}, err
	}
	for {
		s, err := l.reader.readOnce(o)
		if errors.Is(err, errRetired) { // a segment was truncated or deleted meanwhile: retry
			if err := l.health.check(); err != nil {
				return Slice{}, err
			}
			continue
		}
		l.health.reportOffline()
		return s, err
	}
}

// reader finds batches by offset or time. It never takes the append lock, so a slow write delays no
// fetch. It works on the list of segments as it was when the read began. If one of those segments
// is replaced meanwhile, the read gets errRetired and starts again.
//
// A read returns a range of a file (Slice) and not the bytes, so that the records can go to a
// socket without passing through this process's heap. A reader at the end of the log needs no
// verification (read_verify.go), and usually no search either, because positionHints remembers
// where the last reads ended.
type reader struct {
	*state
	hints   positionHints
	repeats repeatedReads
	tracker atomic.Pointer[readerTracker] // nil until the first read
}

// checkLocal returns an error for an offset of the log that lies below segs. Such an offset is
// archived, unless the log has been truncated since segs was loaded; a truncation lowers the log
// end before it changes the segment list.
func (r *reader) checkLocal(segs []*segment, offset int64) error {
	switch first := segs[0]; {
	case offset >= first.base:
		return nil
	case r.end.Load() < first.base || r.segments.all()[0] != first:
		return errRetired
	}
	return &NotLocalError{Offset: offset, LocalStart: segs[0].base}
}

func (r *reader) readOnce(o ReadOptions) (Slice, error) {
	segs := r.segments.all()
	end := r.end.Load()
	if start := r.start.Load(); o.From < start || o.From > end {
		return Slice{}, &OffsetRangeError{Offset: o.From, Start: start, End: end}
	}
	before := min(o.Before, end)
	if o.From >= before {
		return Slice{}, nil
	}
	if err := r.checkLocal(segs, o.From); err != nil {
		return Slice{}, err
	}
	for i := segmentOf(segs, o.From); i < len(segs); i++ {
		s := segmentRead{segment: segs[i], before: before, end: before}
		if i+1 < len(segs) {
			s.end = min(before, segs[i+1].base)
		}
		var err error
		if s.limit, err = r.readLimitPos(segs, i, before, end); err != nil {
			return Slice{}, err
		}
		if slice, found, err := r.readSegment(s, o); found || err != nil {
			return slice, err
		}
	}
	return Slice{}, nil
}

// readSegment returns the Slice that begins in s. It returns false if s has no batch from o.From on.
func (r *reader) readSegment(s segmentRead, o ReadOptions) (slice Slice, found bool, err error) {
	b, found, err := r.locate(s, o)
	if err == nil && found {
		slice, err = r.slice(s, b, o)
	}
	// A corrupt header of an earlier batch also misleads the search.
	if files.IsCorrupt(err) || err == nil && !found && o.From < s.end && r.isGapUnexplained(s.end) {
		if b, found, err = r.findIntact(s, o.From); err == nil && found {
			slice, err = r.slice(s, b, o)
		}
	}
	return slice, found, err
}

// slice returns the Slice of s that begins at batch b. It applies the size limits in o, acquires
// the file and verifies the batches.
func (r *reader) slice(s segmentRead, b locatedBatch, o ReadOptions) (Slice, error) {
	limit := s.limit
	available := int32(min(limit-b.pos, MaxAvailableBytes))
	if s.end < s.before {
		available = MaxAvailableBytes
	}
	n := min(limit-b.pos, int64(max(0, o.MaxBytes)))
	if o.WholeFirst {
		n = max(n, min(b.size, limit-b.pos))
	}
	if n <= 0 {
		return Slice{}, nil
	}
	// A fetch of thousands of partitions would hold a file open for each. Return nothing now; a
	// later fetch gets this partition's records.
	if !o.WholeFirst && s.file.cache.nearLimit() {
		return Slice{available: available}, nil
	}
	f, err := s.file.acquire()
	if err != nil {
		return Slice{}, err
	}
	if o.Replay != nil {
		if n, err = r.limitColdRead(o.Replay, s.segment, f, b, n, limit); n == 0 {
			s.file.release()
			return Slice{}, err
		}
	}
	cold := r.noteRead(o.Reader, s.segment, b.pos, n, n == limit-b.pos)
	if n == limit-b.pos { // the read took all there is, so the next read will begin at this position
		r.hints.put(s.segment, s.before, limit)
	}
	slice := Slice{file: s.file, pos: b.pos, n: int(n), queue: s.dir.queue, cold: cold, available: available}
	if err := r.verify(&slice, s, b, o); err != nil {
		slice.Release()
		return Slice{}, err
	}
	return slice, nil
}

// readLimitPos returns the position in segment i at which a read must stop: the end of the last
// batch whose offsets are all less than before. end is the log end offset that the caller saw.
func (r *reader) readLimitPos(segs []*segment, i int, before, end int64) (int64, error) {
	s := segs[i]
	if i+1 < len(segs) && before >= segs[i+1].base {
		return s.size.Load(), nil
	}
	size := s.size.Load()
	if before == end && i+1 == len(segs) && r.pendingEnd.Load() == end {
		return size, nil // no append has changed the segment's size since the caller read the log end
	}
	if pos, ok := r.hints.get(s, before); ok {
		return pos, nil
	}
	b, ok, err := s.find(before, size)
	if files.IsCorrupt(err) || ok && b.base > before && r.isGapUnexplained(b.base) {
		b, ok, err = r.findIntact(segmentRead{segment: s, limit: size, end: r.segments.endOf(s, end)}, before)
	}
	if err != nil || !ok {
		return size, err
	}
	r.hints.put(s, before, b.pos)
	return b.pos, nil
}

// locate finds the batch that holds o.From. It tries the cached end positions of recent reads
// before the index. If everything from such a position on fits, it returns only the position.
func (r *reader) locate(s segmentRead, o ReadOptions) (locatedBatch, bool, error) {
	if pos, ok := r.hints.get(s.segment, o.From); ok && pos < s.limit {
		if s.limit-pos <= int64(o.MaxBytes) {
			return locatedBatch{pos: pos, expected: o.From}, true, nil
		}
		b, ok, err := s.batchAt(pos, s.limit)
		if err != nil || ok && b.base == o.From {
			return b, ok, err
		}
	}
	return s.find(o.From, s.limit)
}

// batchAt reads the header at a position where a batch is known to begin.
func (s *segment) batchAt(pos, limit int64) (locatedBatch, bool, error) {
	f, err := s.file.acquire()
	if err != nil {
		return locatedBatch{}, false, err
	}
	defer s.file.release()
	sc := newScan(f, s.path, pos, limit, s.base, headerChunk)
	defer sc.close()
	h, err := sc.header()
	if err != nil {
		return locatedBatch{}, false, err
	}
	return locate(h, pos), true, nil
}

// positionHints caches the positions at which recent reads ended, for readers at the end of the
// log. A reader skips the cache if it is locked.
type positionHints struct {
	sync.Mutex
	items []positionHint // nil until the log is read
	next  int
}

// positionHint is the file position in segment s at which a read from offset begins.
type positionHint struct {
	s      *segment
	offset int64 // the first offset at or after pos
	pos    int64
}

func (h *positionHints) get(s *segment, offset int64) (int64, bool) {
	if !h.TryLock() {
		return 0, false
	}
	defer h.Unlock()
	for i := range h.items {
		if x := &h.items[i]; x.s == s && x.offset == offset {
			return x.pos, true
		}
	}
	return 0, false
}

func (h *positionHints) put(s *segment, offset, pos int64) {
	if !h.TryLock() {
		return
	}
	defer h.Unlock()
	for i := range h.items {
		if x := &h.items[i]; x.s == s && x.offset == offset {
			x.pos = pos
			return
		}
	}
	if h.items == nil {
		h.items = make([]positionHint, 8)
	}
	h.items[h.next] = positionHint{s, offset, pos}
	h.next = (h.next + 1) % len(h.items)
}

// reset drops all cached read positions, which would keep replaced segments in memory.
func (h *positionHints) reset() {
	h.Lock()
	defer h.Unlock()
	h.items = nil
}

// AbortedTxns lists the aborted transactions that overlap [from, before), in the order of their
// markers. After an error no records may be sent to a read_committed consumer. A corrupt
// transaction index is rebuilt from the log.
func (l *Log) AbortedTxns(from, before int64) ([]files.AbortedTxn, error) {
	if err := l.Load(); err != nil {
		return nil, err
	}
	for {
		all, err := l.reader.tryListAborted(from, before)
		if errors.Is(err, errRetired) && l.health.check() == nil {
			continue
		}
		return all, err
	}
}

func (r *reader) tryListAborted(from, before int64) (all []files.AbortedTxn, err error) {
	segs := r.segments.all()
	for i := segmentOf(segs, from); i < len(segs); i++ {
		if !segs[i].hasAborted.Load() {
			continue
		}
		entries, err := r.abortedIn(segs, i)
		if err != nil {
			return nil, err
		}
		first := sort.Search(len(entries), func(i int) bool { return entries[i].Last >= from })
		for _, e := range entries[first:] {
			if e.First < before {
				all = append(all, files.AbortedTxn{ProducerID: e.ProducerID, First: e.First, Last: e.Last})
			}
			if e.Stable >= before {
				return all, nil
			}
		}
	}
	return all, nil
}
