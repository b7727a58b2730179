package commitlog

import "sort"

// TrimToBatches cuts s after its last whole batch, and returns the offset at which a reader of s
// goes on. from and before are the offsets with which s was read. If the result is false, the batches
// could not be walked, and s is unchanged.
//
// The offset is only a hint, since it rests on headers and an index without checksums.
func (l *Log) TrimToBatches(s *Slice, from, before int64) (next int64, ok bool) {
	if s.n == s.Available() {
		return before, true
	}
	segs := l.segments.all()
	for _, seg := range segs[segmentOf(segs, from):] {
		if seg.file == s.file {
			return seg.trimToBatches(s, from, before)
		}
	}
	return 0, false
}

func (s *segment) trimToBatches(slice *Slice, from, before int64) (next int64, ok bool) {
	cut := slice.pos + int64(slice.n)
	start := max(slice.pos, s.indexedBelow(cut, max(from, s.base), before))
	sc := newScan(slice.file.v, s.path, start, cut, s.base, lookupChunk)
	defer sc.close()
	sc.sparse = true
	for h, err := sc.header(); err == nil; h, err = sc.header() {
		sc.skip(h)
	}
	if sc.pos == start {
		return 0, false
	}
	slice.n = int(sc.pos - slice.pos)
	return sc.next, true
}

// indexedBelow returns the position of a late batch that ends at or below position cut, or 0. It
// looks at the offsets in [from, before).
func (s *segment) indexedBelow(cut, from, before int64) int64 {
	above := from + int64(sort.Search(int(min(before-from, MaxAvailable)), func(i int) bool {
		e, _, err := s.lookup(from + int64(i) - s.base)
		return err != nil || int64(e.Pos) > cut
	}))
	last, _, err := s.lookup(above - 1 - s.base) // its batch may reach beyond cut
	if err != nil {
		return 0
	}
	earlier, _, _ := s.lookup(int64(last.Rel) - 1)
	return int64(earlier.Pos)
}
