package commitlog

import (
	"sync/atomic"
	"time"
)

const (
	// recentAge is how long reads skip the verification of a batch that this process has verified
	// and appended. Such a batch has rarely been read back from the disk. Presence in the page
	// cache would not be a sufficient criterion, because read-ahead and recovery load pages from
	// the disk.
	recentAge = time.Minute

	recheckAfter    = 8           // number of reads from one offset after which a read verifies everything
	recheckInterval = time.Second // least time between two such reads in one log
)

// recentAppends records where in a segment the last two periods of appends began, the older one
// first. A period lasts half of recentAge, so a batch is recent for at least that long.
type recentAppends [2]struct {
	pos int64
	at  time.Time
}

// noteAppend records that a batch is about to be appended. The caller holds the append lock.
func (s *segment) noteAppend(now time.Time) {
	var last recentAppends
	if r := s.recent.Load(); r != nil {
		if now.Sub(r[1].at).Abs() < recentAge/2 {
			return
		}
		last = *r
	}
	s.recent.Store(&recentAppends{last[1], {s.size.Load(), now}})
}

// start returns the file position from which all batches are recent. r may be nil.
func (r *recentAppends) start(now time.Time) int64 {
	for i := 0; r != nil && i < len(r); i++ {
		if now.Sub(r[i].at).Abs() < recentAge {
			return r[i].pos
		}
	}
	return noLimit
}

// repeatedReads detects that the same offset is read repeatedly, as happens when a follower or a
// client has received a corrupt batch from an unverified read. Concurrent readers may lose counts.
type repeatedReads struct {
	// counts is a small hash table by offset. Each entry has the offset in its upper bytes and a
	// count in its lowest byte. The first read allocates the table.
	counts  atomic.Pointer[[8]atomic.Uint64]
	checked atomic.Int64 // time of the last check, in units of recheckInterval
}

// note counts a read from offset, and reports whether that read must verify all its batches.
func (r *repeatedReads) note(offset int64, now time.Time) bool {
	key := uint64(offset) << 8
	if r.counts.Load() == nil {
		r.counts.CompareAndSwap(nil, new([8]atomic.Uint64))
	}
	slot := &r.counts.Load()[uint64(offset)*0x9e3779b97f4a7c15>>61]
	n := uint64(1)
	if old := slot.Load(); old&^0xff == key {
		n += old & 0xff
	}
	slot.Store(key | n%recheckAfter)
	interval := now.UnixNano() / int64(recheckInterval)
	return n == recheckAfter && r.checked.Swap(interval) != interval
}
