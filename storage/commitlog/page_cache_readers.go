package commitlog

import (
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

const (
	// readerTimeout is how long a reader counts as active after its last read. A consumer gets
	// consumerTimeout, which is enough for a restart or a rebalance: the default of
	// max.poll.interval.ms.
	readerTimeout, consumerTimeout = time.Minute, 5 * time.Minute
	// maxTrackedReaders limits the readers that a log tracks. It keeps those that are furthest
	// behind.
	maxTrackedReaders = 16
	// cacheCheckBytes is how many bytes a reader reads between two checks of the page cache.
	cacheCheckBytes = 4 << 20
	// probeDistance is how far ahead of a reader the page cache is checked. It lies beyond the
	// kernel's read-ahead, so a page that is cached there was not loaded for this reader.
	probeDistance = 16 << 20
	// trailingReaderBytes is a distance in the log. If a second reader follows within that
	// distance, the first reader evicts no pages and leaves that to the second.
	trailingReaderBytes = 128 << 20
)

// firstFollowerReader is the lowest ReadOptions.Reader of a follower. Lower values, except for 0,
// identify consumers.
const firstFollowerReader = 1 << 63

// FollowerReaderID returns the ReadOptions.Reader for a follower on the given broker. Followers
// must not read anonymously: their reads overlap, so one could be mistaken for another, whose
// abandoned position would then prevent eviction until it expires.
func FollowerReaderID(broker int32) uint64 { return firstFollowerReader + uint64(broker) }

// readerTracker tracks the positions of a log's active readers, for two decisions about the page
// cache. A PageCacheWindow evicts only pages that all active readers have passed. And a reader
// evicts, once it has passed them, only the pages that it had to load from the disk, so a cached
// topic stays cached for the next consumer group.
//
// Readers do not register. A read continues an earlier read with the same ReadOptions.Reader if it
// begins within that read's bytes, so even anonymous readers can be distinguished. A wrong guess
// changes only which pages are cached.
type readerTracker struct {
	mu  sync.Mutex
	all []trackedReader
}

// trackedReader is what a readerTracker knows about one reader.
type trackedReader struct {
	reader uint64
	at     bytePos // where the reader's last read began
	end    int64   // the position at which the last read ended, in the same segment
	readAt int64   // time of the last read: wall clock, ms

	unchecked int64 // bytes read since the reader's last check of the page cache
	// The reader loads the bytes from coldFrom to coldTo from the disk, and evicts them once it has
	// passed them.
	coldFrom, coldTo bytePos
}

func (p *trackedReader) active(nowMillis int64) bool {
	idle := (time.Duration(nowMillis-p.readAt) * time.Millisecond).Abs()
	isConsumer := p.reader != 0 && p.reader < firstFollowerReader
	return idle < readerTimeout || isConsumer && idle < consumerTimeout
}

// limitToSlowest returns the position of the slowest active reader, or the given position if that
// is earlier. A nil tracker has no readers.
func (ps *readerTracker) limitToSlowest(to bytePos, now time.Time) bytePos {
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

// noteRead records that a reader reads n bytes of s from position pos, and reports whether it loads
// records from the disk. Such a reader evicts those records once it has passed them, because they
// would otherwise displace the records that other readers need. Records that it finds in the page
// cache stay there. caughtUp indicates that the read reaches the end of what this reader may read
// in s.
func (r *reader) noteRead(reader uint64, s *segment, pos, n int64, caughtUp bool) (cold bool) {
	cache := r.dir().cache
	if n <= batch.HeaderSize || !cache.Evictions.Enabled.Load() { // a read of a single header does not count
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
		cache.noteTailRead(now)
	}
	return cold
}

// checkPageCache evicts the pages that a reader has loaded from the disk and passed. It reports
// whether the pages ahead of the reader must be loaded too.
func (r *reader) checkPageCache(segs []*segment, read trackedReader) (cold bool) {
	ahead := advance(segs, read.at, read.end-read.at.pos+probeDistance)
	if inPageCache(segs, ahead) {
		ahead = read.at
	}
	if from, ok := r.tracker.Load().recordDiskRead(segs, read, ahead); ok {
		_, evicted := r.evict(segs, from, read.at)
		r.dir().cache.Evictions.AfterRead.Add(evicted)
	}
	return ahead != read.at
}

// record updates the position of the reader that made a read. due indicates that the page cache
// should be checked for this reader again. cold indicates that an earlier check found these bytes
// missing from the cache.
func (ps *readerTracker) record(segs []*segment, read trackedReader) (due, cold bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := ps.findReaderLocked(segs, read)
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

// findReaderLocked returns the reader whose last read this read continues or repeats, or nil.
func (ps *readerTracker) findReaderLocked(segs []*segment, read trackedReader) (found *trackedReader) {
	at := read.at
	atOrPrevEnd := at // the start of a segment counts as the end of the previous segment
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

// addLocked starts to track a new reader. If the tracker is full, the new reader replaces the one
// that is furthest ahead, unless it is further ahead itself.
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

// recordDiskRead records that a reader will load the bytes up to position ahead from the disk. It
// returns the position from which the reader should now evict. ok is false if there is nothing to
// evict, or if another reader follows closely and takes over the eviction.
func (ps *readerTracker) recordDiskRead(segs []*segment, read trackedReader, ahead bytePos) (from bytePos, ok bool) {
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
		if !ok || !q.active(read.readAt) || !q.at.before(at) || advance(segs, q.at, trailingReaderBytes).before(from) {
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
