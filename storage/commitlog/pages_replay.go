package commitlog

import (
	"sort"
	"time"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A replay is a read of records that are not in the page cache, while others read at the end of a
// log. Even alone, a disk at full speed delays those: by its interrupts, and in a virtual machine
// by the work of the host. The log recognizes a replay and gives it no more than the caller allows.
// The rate, and all waiting, are the caller's.

// tailReadTimeout is how long reads count as replays after somebody has read the newest records of a log.
const tailReadTimeout = time.Second

// Replay limits a read if it turns out to be a replay.
type Replay struct {
	// Allowed is the most bytes that a replay gets. If it is positive, the first batch comes whole.
	Allowed int
	// Ongoing says that the reader's last read of this log was a replay.
	Ongoing bool
	// Wanted is set by a replay, to the bytes that it would have got without the limit.
	Wanted int
}

// waiting reports whether the read is only to find out if a replay must still wait.
func (l *Replay) waiting() bool { return l != nil && l.Ongoing && l.Allowed <= 0 }

func (c *FileCache) noteTail(nowMillis int64) {
	if c.lastTailRead.Load() != nowMillis {
		c.lastTailRead.Store(nowMillis)
	}
}

// limitReplay returns how many of the n bytes from b on a read gets. The readable bytes of s, whose
// file is f, end at limit.
func (r *reader) limitReplay(l *Replay, s *segment, f vfs.File, b located, n, limit int64) (int64, error) {
	sinceTail := time.Duration(r.o.Wall().UnixMilli()-s.file.cache.lastTailRead.Load()) * time.Millisecond
	nearEnd := limit-b.pos <= coldChunkBytes // spares the readers at the tail a look at the page cache
	if sinceTail.Abs() >= tailReadTimeout || nearEnd || !needsDisk(f, b.pos+n, limit, l.Ongoing) {
		return n, nil
	}
	l.Wanted = int(n)
	if l.Allowed <= 0 {
		return 0, nil
	}
	if b.size == 0 { // it was found without its header
		var err error
		if b, _, err = s.batchAt(b.pos, limit); err != nil {
			return 0, err
		}
	}
	allowed := min(n, int64(l.Allowed))
	// A client drops a partial batch, so that would use up the allowance for nothing.
	if whole := s.indexedBefore(b.pos+allowed) - b.pos; whole > 0 && b.pos+allowed < limit {
		allowed = whole
	}
	return min(n, max(allowed, b.size)), nil
}

// needsDisk reports whether a read up to end needs the disk. The kernel reads ahead of a reader that
// has missed the cache once, so for an ongoing replay it also looks beyond that read-ahead.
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

// indexedBefore returns the last position up to pos at which the index has a batch, or 0.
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
