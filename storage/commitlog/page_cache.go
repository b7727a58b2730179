package commitlog

import (
	"cmp"
	"sync/atomic"
)

// A log evicts its own pages from the kernel's page cache in two cases: after newly written records
// are no longer needed (page_cache_window.go), and after a reader has passed old records that it
// loaded from the disk (page_cache_readers.go). Leaving that to the kernel would cost more: appends
// would always need fresh pages, and one reader of an old topic would displace the records that all
// others read.
//
// Both cases use evict, which enforces the rule that protects records: only synced pages are
// evicted, and none after the log has failed. The kernel marks a page clean even if its write
// failed, so the cache may have the only good copy.

// evictUnit is the alignment of evictions. The page cache has blocks up to that size, and it keeps
// a block that an eviction covers only in part.
const evictUnit = 2 << 20

// PageCacheEvictions enables page cache eviction for all logs of a FileCache, and counts the
// evicted bytes.
type PageCacheEvictions struct {
	Enabled               atomic.Bool
	AfterWrite, AfterRead atomic.Int64 // bytes evicted after they were appended, and after a reader of old records passed them
}

// bytePos is a byte position in a log: the base offset of a segment, and a position in its file. It
// holds no reference to the segment. After a truncation or a compaction it is only approximate.
type bytePos struct{ base, pos int64 }

func (p bytePos) compare(q bytePos) int {
	return cmp.Or(cmp.Compare(p.base, q.base), cmp.Compare(p.pos, q.pos))
}

func (p bytePos) before(q bytePos) bool { return p.compare(q) < 0 }

func earlier(p, q bytePos) bytePos {
	if p.before(q) {
		return p
	}
	return q
}

func later(p, q bytePos) bytePos {
	if p.before(q) {
		return q
	}
	return p
}

func endPos(segs []*segment) bytePos {
	last := segs[len(segs)-1]
	return bytePos{last.base, last.size.Load()}
}

// posInSegment returns the position of p in s: 0 if p lies before s, and the segment's size if p
// lies after it.
func (p bytePos) posInSegment(s *segment) int64 {
	size := s.size.Load()
	switch {
	case p.base < s.base:
		return 0
	case p.base > s.base:
		return size
	default:
		return min(p.pos, size)
	}
}

// bytesBetween returns the number of bytes between two positions, or 0 unless from lies before to.
func bytesBetween(segs []*segment, from, to bytePos) (n int64) {
	for _, s := range segs[segmentOf(segs, from.base) : max(segmentOf(segs, from.base), segmentOf(segs, to.base))+1] {
		n += max(0, to.posInSegment(s)-from.posInSegment(s))
	}
	return n
}

// advance returns the position n bytes after p, at most the log's end.
func advance(segs []*segment, p bytePos, n int64) bytePos {
	for _, s := range segs[segmentOf(segs, p.base):] {
		pos := p.posInSegment(s)
		left := s.size.Load() - pos
		if n < left {
			return bytePos{s.base, pos + n}
		}
		n -= left
	}
	return endPos(segs)
}

// posBelow returns a position before which all batches lie below offset. It reads only the index,
// so the position may be too early.
func posBelow(segs []*segment, offset int64) bytePos {
	s := segs[segmentOf(segs, offset)]
	if e, ok, err := s.lookup(offset - 1 - s.base); ok && err == nil {
		return bytePos{s.base, int64(e.Pos)}
	}
	return bytePos{s.base, 0}
}

// evict takes the synced bytes between from and to out of the page cache, in multiples of
// evictUnit. It returns the position that it reached, and the number of bytes. The caller must have
// loaded segs before the call: a concurrent truncation has then either lowered the recovery point
// or retired the segment.
func (st *state) evict(segs []*segment, from, to bytePos) (reached bytePos, n int64) {
	if st.health.check() != nil {
		return from, 0
	}
	to = earlier(to, posBelow(segs, st.synced.Load()))
	to.pos -= to.pos % evictUnit
	for _, s := range segs[segmentOf(segs, from.base):] {
		if s.base > to.base {
			break
		}
		if start, end := from.posInSegment(s), to.posInSegment(s); start < end && s.evict(start-start%evictUnit, end) {
			n += end - start
		}
	}
	return later(from, to), n
}

func (s *segment) evict(from, to int64) bool {
	f, err := s.file.acquire()
	if err != nil {
		return false
	}
	defer s.file.release()
	s.file.mapped.end() // the kernel keeps pages that are mapped
	f.Evict(from, to-from)
	return true
}

// inPageCache reports whether the byte at p is in the page cache. It returns true if it cannot find
// out.
func inPageCache(segs []*segment, p bytePos) bool {
	s := segs[segmentOf(segs, p.base)]
	f, err := s.file.acquire()
	if err != nil {
		return true
	}
	defer s.file.release()
	return p.pos >= s.size.Load() || f.Cached(p.pos)
}
