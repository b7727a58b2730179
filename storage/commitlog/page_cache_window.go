package commitlog

import "time"

// windowAge is how long written bytes stay in a PageCacheWindow: at least that long, and less than
// twice as long. Older bytes are left to the kernel, so a slow log keeps its pages for as long as
// there is memory.
const windowAge = time.Minute

// PageCacheWindow tracks the newest bytes of a busy log that are still in the page cache. The
// caller evicts the oldest of them with Evict, so that appends reuse those pages instead of
// allocating fresh ones. A PageCacheWindow is not safe for concurrent use.
type PageCacheWindow struct {
	l        *Log
	from     bytePos
	mark     bytePos // the log's end at the time markedAt
	markedAt time.Time
}

// NewPageCacheWindow returns an empty window at the end of a log that has been written to.
func NewPageCacheWindow(l *Log, now time.Time) *PageCacheWindow {
	end := endPos(l.segments.all())
	return &PageCacheWindow{l: l, from: end, mark: end, markedAt: now}
}

// Measure drops the bytes that are older than windowAge from the window, without evicting them, and
// returns how many bytes are left. alive is false if the log is idle, has failed or is closed; the
// caller then discards the window.
func (w *PageCacheWindow) Measure(now time.Time) (bytes int64, alive bool) {
	segs := w.l.segments.all()
	end := endPos(segs)
	alive = w.l.health.check() == nil
	if now.Sub(w.markedAt) >= windowAge {
		alive = alive && w.mark != end
		w.from, w.mark, w.markedAt = later(w.from, w.mark), end, now
	}
	w.from, w.mark = earlier(w.from, end), earlier(w.mark, end) // a truncation may have lowered the end
	return bytesBetween(segs, w.from, end), alive
}

// Evict evicts up to n of the window's oldest bytes and returns how many it evicted. It stops at
// the first record that is unsynced or that some reader still needs.
func (w *PageCacheWindow) Evict(n int64) int64 {
	l, c := w.l, w.l.config.Load()
	if c.Compact { // compaction will read all these records
		return 0
	}
	needed := l.stableOffset() // in-sync followers and read_committed consumers still need later records
	if c.Archive.Exists || c.Archive.Tiered {
		needed = min(needed, c.Archive.End)
	}
	segs := l.segments.all()
	to := earlier(advance(segs, w.from, n), posBelow(segs, needed))
	to = l.reader.tracker.Load().limitToSlowest(to, l.o.Wall())
	w.from, n = l.evict(segs, w.from, to)
	l.dir().cache.Evictions.AfterWrite.Add(n)
	return n
}
