package remote

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/storage/files"
)

const (
	// aheadBytes is the most that is loaded ahead of a reader, in requests of up to rangeBytes.
	aheadBytes, rangeBytes = 8 << 20, 2 << 20
	// leastAheadBytes is what a span counts for in aheadBytes. It bounds the requests for small
	// pieces.
	leastAheadBytes = 512 << 10
)

// span answers the reads at the offsets [from, end) of a partition. It begins as a load for one
// offset, and is placed once its blocks are known. It ends with batches or with err, and only its
// entry and wanted change afterwards.
type span struct {
	entry
	id           replica.RemoteLog
	from, end    int64
	plannedBytes int64 // the bytes of its blocks, at least 1; 0: not placed yet

	localStart int64 // of the log whose reader caused the load
	window     int64 // bytes to read ahead, this span included; 0: it is no read-ahead
	wanted     bool  // a reader has asked for it

	batches *[]byte // may reach beyond [from, end); empty if compaction has left none
	aborted []files.AbortedTxn
	through int64 // as in replica.RemoteResult
}

// spanList is a partition's spans, in order and without overlap.
type spanList []*span

// after returns the number of the first span that ends above offset.
func (l spanList) after(offset int64) int {
	return sort.Search(len(l), func(i int) bool { return l[i].end > offset })
}

func (l spanList) at(offset int64) *span {
	if i := l.after(offset); i < len(l) && l[i].from <= offset {
		return l[i]
	}
	return nil
}

// startLocked queues the load of an offset that no span has. It returns nil if the queue is full.
func (r *Reader) startLocked(s *span) *span {
	from := s.from
	s.end = from + 1
	r.beginLocked(&s.entry, func() { r.dropLocked(s) })
	if !r.loads.add(func(ctx context.Context) { r.load(ctx, s, from) }) {
		return nil
	}
	r.spans[s.id] = slices.Insert(r.spans[s.id], r.spans[s.id].after(from), s)
	return s
}

// dropLocked forgets a span, and has its readers ask again.
func (r *Reader) dropLocked(s *span) {
	if !r.spanCache.remove(&s.entry) {
		return
	}
	i := r.spans[s.id].after(s.from)
	if r.spans[s.id] = slices.Delete(r.spans[s.id], i, i+1); len(r.spans[s.id]) == 0 {
		delete(r.spans, s.id)
	}
}

// setRange widens a span to the blocks that it will load, and returns those that no later span has, or
// at least the first. Loads for single offsets in them are dropped, so their readers come to this
// one.
func (r *Reader) setRange(s *span, blocks []archive.Block) []archive.Block {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.dropped {
		return nil
	}
	from, end := min(s.from, blocks[0].Start), blocks[len(blocks)-1].End
	list := r.spans[s.id]
	for _, o := range list[list.after(from):] {
		if o.from >= end {
			break
		}
		if o.plannedBytes > 0 && o.from < s.from {
			from = o.end
		} else if o.plannedBytes > 0 && o != s {
			end = o.from
		}
	}
	for _, o := range slices.Clone(list[list.after(from):]) {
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

// readAheadLocked follows a reader that has had all of a span. The first time it loads one more
// span, since many readers want only a few records.
func (r *Reader) readAheadLocked(had *span, next, localStart int64) {
	window := int64(rangeBytes)
	if had.window > 0 {
		window = aheadBytes
	}
	r.fillWindowLocked(had.id, next, localStart, window)
}

// fillWindowLocked starts the first load that is missing within window bytes from an offset. That
// load starts the next one when it is placed.
func (r *Reader) fillWindowLocked(id replica.RemoteLog, from, localStart, window int64) {
	for window >= rangeBytes && from < localStart {
		s := r.spans[id].at(from)
		switch {
		case s == nil:
			if r.loads.hasSpare() && r.spanCache.hasSpare(0) {
				r.startLocked(&span{id: id, from: from, localStart: localStart, window: window})
			}
			return
		case s.plannedBytes == 0:
			s.window = max(s.window, window)
			return
		}
		from, window = s.end, window-max(s.plannedBytes, leastAheadBytes)
	}
}

// overlapping appends the transactions that may have records in [from, end).
func overlapping(to, aborted []files.AbortedTxn, from, end int64) []files.AbortedTxn {
	for _, t := range aborted {
		if t.First < end && t.Last >= from {
			to = append(to, t)
		}
	}
	return to
}

// beginLocked makes an entry ready for its load, and sees to it that it expires.
func (r *Reader) beginLocked(e *entry, drop func()) {
	e.ended, e.finish = context.WithCancel(context.Background())
	e.drop, e.used = drop, time.Now()
	if r.expiry == nil {
		r.expiry = time.AfterFunc(idleTime/2, r.expire)
	}
}

// expire drops what nobody has used for idleTime.
func (r *Reader) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spanCache.expire()
	r.tableCache.expire()
	if len(r.spans)+len(r.tables) == 0 {
		r.expiry = nil
	} else {
		r.expiry.Reset(idleTime / 2)
	}
}
