package commitlog

import (
	"slices"
	"sync/atomic"
)

// segmentList holds a log's segments by ascending base offset. The last one is the active segment, which takes appends.
// The slice is immutable and is replaced under the append lock.
type segmentList struct {
	list  atomic.Pointer[[]*segment] // nil until the log is loaded
	bytes atomic.Int64               // total size of the segments; known before the log is loaded
	// base is the base offset of the first segment. It is known before the log is loaded, and is set
	// before the field list.
	base atomic.Int64
}

func (sl *segmentList) loaded() bool    { return sl.list.Load() != nil }
func (sl *segmentList) all() []*segment { return *sl.list.Load() }

func (sl *segmentList) replace(segs []*segment) {
	sl.base.Store(segs[0].base)
	sl.list.Store(&segs)
}

func (sl *segmentList) active() *segment {
	segs := sl.all()
	return segs[len(segs)-1]
}

// endOf returns the base offset of the segment after s, or logEnd if there is none.
func (sl *segmentList) endOf(s *segment, logEnd int64) int64 {
	segs := sl.all()
	if i := slices.Index(segs[:len(segs)-1], s); i >= 0 {
		return segs[i+1].base
	}
	return logEnd
}

func totalSize(segs []*segment) (bytes int64) {
	for _, s := range segs {
		bytes += s.size.Load()
	}
	return bytes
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

// findAt returns the batch that holds offset, or else the next batch, in a list of segments that
// nobody writes to.
func findAt(segs []*segment, offset int64) (locatedBatch, bool, error) {
	for i := segmentOf(segs, offset); i < len(segs); i++ {
		b, ok, err := segs[i].findOnce(offset)
		if ok || err != nil {
			return b, ok, err
		}
	}
	return locatedBatch{}, false, nil
}

// indexOfRun returns the index in segs at which the segments of run occur consecutively, or -1.
func indexOfRun(segs, run []*segment) int {
	at := slices.Index(segs, run[0])
	if at < 0 || at+len(run) > len(segs) || !slices.Equal(segs[at:at+len(run)], run) {
		return -1
	}
	return at
}
