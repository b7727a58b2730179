package commitlog

import (
	"sort"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/storage/files"
)

// appendOnly is an array that one goroutine extends while others read it without a lock. An item
// never changes once it is added.
type appendOnly[T any] struct {
	cur atomic.Pointer[appendBlock[T]]
}

type appendBlock[T any] struct {
	items []T // allocated in full; only the first n items are in use
	n     atomic.Int32
}

// view returns the current items.
func (a *appendOnly[T]) view() []T {
	b := a.cur.Load()
	if b == nil {
		return nil
	}
	return b.items[:b.n.Load()]
}

func (a *appendOnly[T]) add(v T) {
	b := a.cur.Load()
	if b == nil || int(b.n.Load()) == len(b.items) {
		b = a.grow(b)
	}
	n := b.n.Load()
	b.items[n] = v
	b.n.Store(n + 1)
}

func (a *appendOnly[T]) grow(old *appendBlock[T]) *appendBlock[T] {
	b := &appendBlock[T]{items: make([]T, 8)}
	if old != nil {
		b.items = make([]T, max(len(b.items), 2*len(old.items)))
		n := copy(b.items, old.items)
		b.n.Store(int32(n))
	}
	a.cur.Store(b)
	return b
}

// set replaces all items. Earlier views stay valid.
func (a *appendOnly[T]) set(v []T) {
	if len(v) == 0 {
		a.cur.Store(nil)
		return
	}
	b := &appendBlock[T]{items: v[:len(v):len(v)]}
	b.n.Store(int32(len(v)))
	a.cur.Store(b)
}

// memIndex is the index of the active segment. The segment's writer extends it; readers search it without a lock.
type memIndex struct {
	offsets appendOnly[files.OffsetIndexEntry]
	times   appendOnly[files.TimeIndexEntry]
	aborted appendOnly[files.TxnIndexEntry]

	max struct { // locked only for a moment, so that readers may take the lock
		sync.Mutex
		entry files.TimeIndexEntry // largest timestamp, -1 for none, and the last offset of the first batch that has it
	}

	sinceEntry int            // log bytes since the last offset entry; used only by the writer
	written    writtenEntries // guarded by segment.mu
}

func newMemIndex() *memIndex {
	x := &memIndex{}
	x.max.entry.Timestamp = -1
	return x
}

// maxTime is the largest timestamp, -1 for none, and the last offset of the first batch that has it.
func (x *memIndex) maxTime() files.TimeIndexEntry {
	x.max.Lock()
	defer x.max.Unlock()
	return x.max.entry
}

// add updates the index for a batch at file position pos, whose last offset is rel, relative to the
// segment's base. It adds an entry only after every interval bytes. Kafka: LogSegment.append.
func (x *memIndex) add(rel int32, pos int64, size int, maxTime int64, interval int) {
	x.max.Lock()
	if maxTime > x.max.entry.Timestamp {
		x.max.entry = files.TimeIndexEntry{Timestamp: maxTime, Rel: rel}
	}
	x.max.Unlock()
	if x.sinceEntry > interval {
		x.offsets.add(files.OffsetIndexEntry{Rel: rel, Pos: int32(pos)})
		x.addTime()
		x.sinceEntry = 0
	}
	x.sinceEntry += size
}

// addTime adds the segment's largest timestamp when it has grown since the last entry.
func (x *memIndex) addTime() {
	ts, e := x.times.view(), x.maxTime()
	if e.Timestamp < 0 || len(ts) > 0 && ts[len(ts)-1].Timestamp >= e.Timestamp {
		return
	}
	x.times.add(e)
}

// full reports whether another entry would exceed segment.index.bytes.
func (x *memIndex) full(maxBytes int32) bool {
	return (len(x.offsets.view())+1)*files.OffsetIndexEntrySize > int(maxBytes) ||
		(len(x.times.view())+2)*files.TimeIndexEntrySize > int(maxBytes)
}

// searchOffsets returns the last entry whose batch ends at or before the relative offset rel. The
// result is false if there is none, and the search must begin at the start of the segment.
func searchOffsets(es []files.OffsetIndexEntry, rel int64) (files.OffsetIndexEntry, bool) {
	i := sort.Search(len(es), func(i int) bool { return int64(es[i].Rel) > rel })
	if i == 0 {
		return files.OffsetIndexEntry{}, false
	}
	return es[i-1], true
}

// searchTimes returns the last entry below timestamp. Any match lies after that entry's batch.
func searchTimes(es []files.TimeIndexEntry, timestamp int64) (files.TimeIndexEntry, bool) {
	i := sort.Search(len(es), func(i int) bool { return es[i].Timestamp >= timestamp })
	if i == 0 {
		return files.TimeIndexEntry{}, false
	}
	return es[i-1], true
}
