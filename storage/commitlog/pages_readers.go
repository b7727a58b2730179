package commitlog

import (
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

const (
	// readerTimeout is how long a reader counts after its last read. A consumer, which is a reader with
	// a name, gets the time for a restart or a rebalance: the default of max.poll.interval.ms.
	readerTimeout, consumerTimeout = time.Minute, 5 * time.Minute
	// maxTrackedReaders bounds the readers that a log follows. It prefers those furthest behind.
	maxTrackedReaders = 16
	// cacheCheckBytes is how far a reader goes between two looks at the page cache.
	cacheCheckBytes = 4 << 20
	// probeDistance lies beyond the kernel's read-ahead: a page there was not loaded for this reader.
	probeDistance = 16 << 20
	// handOverBytes is the distance within which a reader leaves its pages to the next one.
	handOverBytes = 128 << 20
)

// readerTracker follows the active readers of a log. A read continues an earlier one of the same
// ReadOptions.Reader if it begins within its bytes, so readers without a name are told apart too.
// A wrong guess changes only which pages are cached.
type readerTracker struct {
	mu  sync.Mutex
	all []trackedReader
}

// trackedReader is one reader.
type trackedReader struct {
	reader uint64
	at     bytePos // where its last read began; it has passed what lies before
	end    int64   // of that read, in the same segment
	readAt int64   // wall clock, ms

	unchecked int64 // bytes read since its last look at the page cache
	// It loads the bytes from coldFrom to coldTo from the disk, and evicts them when it has passed.
	coldFrom, coldTo bytePos
}

func (p *trackedReader) active(nowMillis int64) bool {
	idle := (time.Duration(nowMillis-p.readAt) * time.Millisecond).Abs()
	return idle < readerTimeout || p.reader != 0 && idle < consumerTimeout
}

// slowestOr lowers to to the place that all active readers have passed. A nil positions has none.
func (ps *readerTracker) slowestOr(to bytePos, now time.Time) bytePos {
	if ps == nil {
		return to
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for i := range ps.all {
		if p := &ps.all[i]; p.active(now.UnixMilli()) {
			to = earlier(to, p.at)
		}
	}
	return to
}

// noteRead records that n bytes of s are being read. A reader of records that are not in the page
// cache evicts them behind itself, or it would push out the records that everybody else needs.
// Records that it finds in the cache stay there. all says that s has no more for this reader.
// The result says whether the reader loads records from the disk.
func (r *reader) noteRead(reader uint64, s *segment, pos, n int64, caughtUp bool) (cold bool) {
	cache := r.dir().cache
	if n <= batch.HeaderSize || !cache.Evictions.On.Load() { // a look at one header is no reader
		return false
	}
	if r.tracker.Load() == nil {
		r.tracker.CompareAndSwap(nil, new(readerTracker))
	}
	segs, now := r.segments.all(), r.o.Wall().UnixMilli()
	read := trackedReader{reader: reader, at: bytePos{s.base, pos}, end: pos + n, readAt: now}
	due, cold := r.tracker.Load().record(segs, read)
	if cold {
		yieldProcessor() // an eviction takes up to a millisecond, and a fetch may have one for each partition
	}
	if due && r.checkPageCache(segs, read) {
		cold = true
	}
	if !cold && caughtUp && s.base == endPos(segs).base {
		cache.noteTail(now)
	}
	return cold
}

// checkPageCache evicts what a reader has loaded and passed, and reports whether it is loading more.
func (r *reader) checkPageCache(segs []*segment, read trackedReader) (cold bool) {
	ahead := advance(segs, read.at, read.end-read.at.pos+probeDistance)
	if cached(segs, ahead) {
		ahead = read.at
	}
	if from, ok := r.tracker.Load().takeCold(segs, read, ahead); ok {
		_, evicted := r.evict(segs, from, read.at)
		r.dir().cache.Evictions.Stale.Add(evicted)
	}
	return ahead != read.at
}

// record records a read. It reports whether its reader is due for a look at the page cache, and
// whether an earlier look has found these bytes missing.
func (ps *readerTracker) record(segs []*segment, read trackedReader) (due, cold bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.continuedLocked(segs, read)
	if p == nil {
		return ps.addLocked(read), false
	}
	if p.at == read.at {
		read.end = max(read.end, p.end)
	}
	p.unchecked += bytesBetween(segs, p.at, read.at)
	p.at, p.end, p.readAt = read.at, read.end, read.readAt
	if due = p.unchecked >= cacheCheckBytes; due {
		p.unchecked = 0
	}
	return due, p.at.before(p.coldTo)
}

// continuedLocked returns the reader that read continues, or else one that it repeats.
func (ps *readerTracker) continuedLocked(segs []*segment, read trackedReader) (found *trackedReader) {
	at := read.at
	atOrPrevEnd := at // the same place, as the end of the segment before
	if i := segmentOf(segs, at.base); at.pos == 0 && i > 0 {
		atOrPrevEnd = bytePos{segs[i-1].base, segs[i-1].size.Load()}
	}
	for i := range ps.all {
		p := &ps.all[i]
		within := p.at == at || p.at.base == atOrPrevEnd.base && p.at.pos < atOrPrevEnd.pos && atOrPrevEnd.pos <= p.end
		if within && p.reader == read.reader && (found == nil || p.at.before(found.at)) {
			found = p
		}
	}
	return found
}

// addLocked adds a new reader, unless enough others are behind it.
func (ps *readerTracker) addLocked(read trackedReader) (added bool) {
	ps.all = slices.DeleteFunc(ps.all, func(p trackedReader) bool { return !p.active(read.readAt) })
	if len(ps.all) < maxTrackedReaders {
		ps.all = append(ps.all, read)
		return true
	}
	first := &ps.all[0]
	for i := range ps.all {
		if first.at.before(ps.all[i].at) {
			first = &ps.all[i]
		}
	}
	if added = read.at.before(first.at); added {
		*first = read
	}
	return added
}

// takeCold notes that a reader loads the bytes up to ahead from the disk. It returns from
// where that reader is to evict, unless another is close behind and takes that over.
func (ps *readerTracker) takeCold(segs []*segment, read trackedReader, ahead bytePos) (from bytePos, ok bool) {
	at := read.at
	ps.mu.Lock()
	defer ps.mu.Unlock()
	i := slices.IndexFunc(ps.all, func(p trackedReader) bool { return p.at == at && p.reader == read.reader })
	if i < 0 {
		return from, false
	}
	p := &ps.all[i]
	from, ok = p.coldFrom, p.coldFrom.before(p.coldTo)
	p.coldFrom, p.coldTo = at, later(p.coldTo, ahead)
	for i := range ps.all {
		q := &ps.all[i]
		if !ok || !q.active(read.readAt) || !q.at.before(at) || advance(segs, q.at, handOverBytes).before(from) {
			continue
		}
		if !q.coldFrom.before(q.coldTo) {
			q.coldFrom = from
		}
		q.coldTo = later(q.coldTo, p.coldTo)
		return from, false
	}
	return from, ok
}
