package commitlog

import (
	"sort"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A replay is a read of records that are not in the page cache, while other clients read the newest
// records of some log. A disk that runs at full speed for the replay delays those clients even
// though they need no disk I/O, because of its interrupts and, in a virtual machine, the load on
// the host.
//
// The log only detects a replay, and returns no more bytes than the caller allows. The caller
// implements the rate limit and does all waiting. While a response is being sent, storage waits
// only for the I/O scheduler, because a slow response would exceed the client's timeout.

// tailReadTimeout is how long reads of uncached records stay rate-limited after a client has read
// the newest records of any log.
const tailReadTimeout = time.Second

// ColdReadLimit limits the size of a read if that read turns out to be a replay of uncached
// records.
type ColdReadLimit struct {
	// Allowed is the most bytes that a read of uncached records gets. If it is positive, the first
	// batch is returned whole even if it is larger.
	Allowed int
	// Ongoing indicates that the reader's last read of this log was a replay: a rate-limited read
	// of uncached records.
	Ongoing bool
	// Wanted is a result: if the read is a replay, it is set to the bytes that the read would have
	// got without the limit.
	Wanted int
}

func (c *FileCache) noteTailRead(nowMillis int64) {
	if c.lastTailRead.Load() != nowMillis {
		c.lastTailRead.Store(nowMillis)
	}
}

// limitColdRead applies the replay limit to a read of n bytes that begins at batch b, and returns
// how many bytes the read gets. f is the file of s, and limit is the position at which its readable
// bytes end.
func (r *reader) limitColdRead(l *ColdReadLimit, s *segment, f vfs.File, b locatedBatch, n, limit int64) (int64, error) {
	sinceTail := time.Duration(r.o.Wall().UnixMilli()-s.file.cache.lastTailRead.Load()) * time.Millisecond
	nearEnd := limit-b.pos <= coldChunkBytes // saves readers of the newest records a page cache check
	if sinceTail.Abs() >= tailReadTimeout || nearEnd || !needsDisk(f, b.pos+n, limit, l.Ongoing) {
		return n, nil
	}
	l.Wanted = int(n)
	if l.Allowed <= 0 {
		return 0, nil
	}
	if b.size == 0 { // the batch's position was cached, so its header was not read
		var err error
		if b, _, err = s.batchAt(b.pos, limit); err != nil {
			return 0, err
		}
	}
	allowed := min(n, int64(l.Allowed))
	// End at a batch boundary. A client drops a partial batch, which would use up the allowance for
	// nothing.
	if whole := s.indexedBefore(b.pos+allowed) - b.pos; whole > 0 && b.pos+allowed < limit {
		allowed = whole
	}
	return min(n, max(allowed, b.size)), nil
}

// needsDisk reports whether a read that ends at position end must load from the disk. The kernel
// reads ahead of a reader that has missed the cache once, so for an ongoing replay it also checks
// beyond that read-ahead.
func needsDisk(f vfs.File, end, limit int64, ongoing bool) bool {
	last := end
	if ongoing {
		last = min(end+probeDistance, limit)
	}
	for f.Cached(end - 1) {
		if end == last {
			return false
		}
		end = min(end+cacheCheckBytes, last)
	}
	return true
}

// indexedBefore returns the position of the last indexed batch that begins at or before pos, or 0.
func (s *segment) indexedBefore(pos int64) (found int64) {
	sort.Search(files.MaxRelOffset, func(rel int) bool {
		e, _, err := s.lookup(int64(rel))
		if err != nil || int64(e.Pos) > pos {
			return true
		}
		found = max(found, int64(e.Pos))
		return false
	})
	return found
}
