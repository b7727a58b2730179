package storage

import "slices"

// active is the segment that is written to.
func (l *Log) active() *segment {
	segs := *l.segments.Load()
	return segs[len(segs)-1]
}

// endOfSegment is the offset behind a segment.
func (l *Log) endOfSegment(s *segment) int64 {
	segs := *l.segments.Load()
	for i := range segs[:len(segs)-1] {
		if segs[i] == s {
			return segs[i+1].base
		}
	}
	return l.End()
}

// segmentOf is the index of the segment that holds offset, or would.
func segmentOf(segs []*segment, offset int64) int {
	lo, hi := 0, len(segs)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		if segs[mid].base <= offset {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return max(0, lo-1)
}

// findAt looks for the first batch that ends behind offset in a list of segments that nobody writes to.
func findAt(segs []*segment, offset int64) (located, bool, error) {
	for i := segmentOf(segs, offset); i < len(segs); i++ {
		b, ok, err := segs[i].find(offset, segs[i].size.Load())
		if ok || err != nil {
			return b, ok, err
		}
	}
	return located{}, false, nil
}

// runOf finds a run of segments in a list, -1 when they do not stand there one behind the other.
func runOf(segs, run []*segment) int {
	at := slices.Index(segs, run[0])
	if at < 0 || at+len(run) > len(segs) || !slices.Equal(segs[at:at+len(run)], run) {
		return -1
	}
	return at
}
