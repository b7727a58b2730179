package remote

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/storage/files"
)

const (
	// aheadBytes is the most that is read ahead for one reader, in requests of up to rangeBytes
	// each.
	aheadBytes, rangeBytes = 8 << 20, 2 << 20
	// minAheadBytes is the minimum that one read-ahead request counts towards the limit aheadBytes.
	// That bounds the number of requests when the data objects are small.
	minAheadBytes = 512 << 10
)

// span is a cached run of a partition's batches, which serves reads at the offsets [from, end).
//
// A read cannot wait for the catalog and the index, which record where blocks begin. So a span
// initially covers only the one offset that was requested, and its load widens it with setRange
// once the blocks are known. A partition's spans never overlap, so readers at nearby offsets share
// one load. The load ends by setting either batches or err. The batches never change after that, so
// readers use them without a lock.
type span struct {
	entry
	id           replica.RemoteLog
	from, end    int64
	plannedBytes int64 // the size of the blocks to load, at least 1; 0 until setRange is called

	localStart int64 // the first local offset of the log when the load was started
	window     int64 // bytes to read ahead, including this span; 0 unless it is a read-ahead
	wanted     bool  // a reader has asked for this span

	notified   map[uint64]bool // the readers that have received the error of a failed load
	notifiedAt time.Time       // when the first reader received the error

	batches *[]byte // may include offsets outside [from, end); empty if compaction left no batch
	aborted []files.AbortedTxn
	through int64 // the field aborted has all transactions aborted below this offset
}

// spanList is a partition's spans, in order and without overlap.
type spanList []*span

// firstEndingAbove returns the index of the first span that ends above offset.
func (l spanList) firstEndingAbove(offset int64) int {
	return sort.Search(len(l), func(i int) bool { return l[i].end > offset })
}

func (l spanList) at(offset int64) *span {
	if i := l.firstEndingAbove(offset); i < len(l) && l[i].from <= offset {
		return l[i]
	}
	return nil
}

// startLoadLocked queues the load of a new span, whose offset no other span covers. It returns nil
// if the queue is full.
func (r *Reader) startLoadLocked(s *span) *span {
	from := s.from
	s.end = from + 1
	r.initEntryLocked(&s.entry, func() { r.dropLocked(s) })
	if !r.loads.add(func(ctx context.Context) { r.load(ctx, s, from) }) {
		return nil
	}
	r.spans[s.id] = slices.Insert(r.spans[s.id], r.spans[s.id].firstEndingAbove(from), s)
	return s
}

// dropLocked removes a span from the cache. Readers that wait for it are woken, and repeat their
// read.
func (r *Reader) dropLocked(s *span) {
	if !r.spanCache.remove(&s.entry) {
		return
	}
	i := r.spans[s.id].firstEndingAbove(s.from)
	if r.spans[s.id] = slices.Delete(r.spans[s.id], i, i+1); len(r.spans[s.id]) == 0 {
		delete(r.spans, s.id)
	}
}

// setRange widens a span from its single offset to the blocks that it will load. It returns those
// blocks, without the ones that a later span already covers, but always with the first. Other spans
// in the range that still cover only a single offset are dropped, so that their readers use this
// span. setRange returns nil if s itself has been dropped.
func (r *Reader) setRange(s *span, blocks []archive.Block) []archive.Block {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.dropped {
		return nil
	}
	from, end := min(s.from, blocks[0].Start), blocks[len(blocks)-1].End
	list := r.spans[s.id]
	for _, o := range list[list.firstEndingAbove(from):] {
		if o.from >= end {
			break
		}
		if o.plannedBytes > 0 && o.from < s.from {
			from = o.end
		} else if o.plannedBytes > 0 && o != s {
			end = o.from
		}
	}
	for _, o := range slices.Clone(list[list.firstEndingAbove(from):]) {
		if o != s && o.from < end {
			s.wanted = s.wanted || o.wanted
			r.dropLocked(o)
		}
	}
	for len(blocks) > 1 && blocks[len(blocks)-1].Start >= end {
		blocks = blocks[:len(blocks)-1]
	}
	s.from, s.end, s.plannedBytes = from, min(end, blocks[len(blocks)-1].End), 0
	for _, b := range blocks {
		s.plannedBytes += b.Bytes
	}
	r.fillWindowLocked(s.id, s.from, s.localStart, s.window)
	return blocks
}

// readAheadLocked starts read-ahead for a reader that has reached the end of a span. The first time
// it loads only one more span, because many readers want just a few records. After that it loads up
// to aheadBytes.
func (r *Reader) readAheadLocked(had *span, next, localStart int64) {
	window := int64(rangeBytes)
	if had.window > 0 {
		window = aheadBytes
	}
	r.fillWindowLocked(had.id, next, localStart, window)
}

// fillWindowLocked starts the first load that is missing in a read-ahead window. The window begins
// at the offset from, and its size is in bytes. That load starts the next one as soon as its own
// range is known.
func (r *Reader) fillWindowLocked(id replica.RemoteLog, from, localStart, window int64) {
	for window >= rangeBytes && from < localStart {
		s := r.spans[id].at(from)
		switch {
		case s == nil:
			if r.loads.hasSpare() && r.spanCache.hasSpare(0) {
				r.startLoadLocked(&span{id: id, from: from, localStart: localStart, window: window})
			}
			return
		case s.plannedBytes == 0:
			s.window = max(s.window, window)
			return
		}
		from, window = s.end, window-max(s.plannedBytes, minAheadBytes)
	}
}

// appendOverlappingTxns selects the aborted transactions that may have records in the offsets
// [from, end), and appends them to the first slice.
func appendOverlappingTxns(to, aborted []files.AbortedTxn, from, end int64) []files.AbortedTxn {
	for _, t := range aborted {
		if t.First < end && t.Last >= from {
			to = append(to, t)
		}
	}
	return to
}

// initEntryLocked initializes a cache entry before its load, and starts the timer that drops idle
// entries if it is not running.
func (r *Reader) initEntryLocked(e *entry, drop func()) {
	e.ended, e.finish = context.WithCancel(context.Background())
	e.drop, e.used = drop, time.Now()
	if r.expiry == nil {
		r.expiry = time.AfterFunc(idleTime/2, r.dropIdleEntries)
	}
}

// dropIdleEntries drops the cache entries that nobody has used for idleTime.
func (r *Reader) dropIdleEntries() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spanCache.dropIdle()
	r.tableCache.dropIdle()
	if len(r.spans)+len(r.tables) == 0 {
		r.expiry = nil
	} else {
		r.expiry.Reset(idleTime / 2)
	}
}
