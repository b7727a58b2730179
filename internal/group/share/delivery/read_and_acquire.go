package delivery

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

const (
	// chunkBytes is the size of one read. A fetch is limited by records, so it cannot know how many bytes it needs.
	chunkBytes = 64 << 10
	// maxSkippedBytes bounds what one attempt reads without delivering it, such as a long aborted transaction.
	maxSkippedBytes = 16 << 20
	// usualBatchBytes is the least memory that a read reserves, and the size of the largest buffer
	// that is kept for reuse.
	usualBatchBytes = 2 << 20
	// yieldBytes is how much is read before other goroutines may run.
	yieldBytes = 1 << 20
	// maxArchivedBytes bounds a response with archived records, which it holds in memory.
	maxArchivedBytes = 2 << 20
)

// Buffers for chunks, and for single batches that are larger.
var (
	chunks  = sync.Pool{New: func() any { return new([]byte) }}
	batches = sync.Pool{New: func() any { return new([]byte) }}
)

// partitionRead is what one fetch takes from one queue. Batches pass through memory one chunk at a
// time, to be verified and acquired. The response refers to their position in the file, so a
// consumer that reads slowly holds no memory.
type partitionRead struct {
	share.Acquisition
	queue      *queue
	maxBytes   int
	wholeFirst bool // the first batch may exceed maxBytes (KIP-74)
	records    []protocol.FileRange
	last       *commitlog.Slice // the last element of records
	bytes      int              // the total size of records
	saved      *stateSave
	pending    context.Context // set if the next records are being loaded from the archive
}

// readNext reads the log from the first available offset at or after from. The result is empty if there is none.
func (q *queue) readNext(from int64, maxBytes int) (res replica.ReadResult, at int64, err error) {
	ends, err := q.part.OffsetBounds(q.epoch)
	if err != nil {
		return res, 0, err
	}
	var open, committed bool
	q.update(func(p *share.Partition) {
		p.ObserveLogEnd(q.s.clocks(), ends.HighWatermark)
		p.DiscardBelowLogStart(ends.Start)
		at, open = p.NextAvailableOffset(from)
		committed = p.Config.ReadCommitted
	})
	if !open || at >= ends.HighWatermark {
		return res, at, nil
	}
	res, err = q.part.Read(replica.ReadRequest{
		From: at, MaxBytes: maxBytes, WholeFirst: true, ReadCommitted: committed, CurrentEpoch: q.epoch, FetchedEpoch: -1,
	})
	if errors.As(err, new(*commitlog.OffsetRangeError)) { // retention moved the start: the next read trims
		err = nil
	}
	return res, at, err
}

// run acquires records and notes where their batches are. It reports whether it stopped early and
// should be repeated. Reading one chunk needs no memory reservation, so a consumer that keeps up
// never waits behind lagging ones.
func (r *partitionRead) run(ctx context.Context, pool *memory.Pool) (more bool, err error) {
	q := r.queue
	q.reading.Lock()
	defer q.reading.Unlock()
	var reservation memory.Reservation
	defer reservation.Release()
	for from, total, reserved := int64(0), 0, 0; total-r.bytes < maxSkippedBytes; {
		res, at, err := q.readNext(from, chunkBytes)
		n := res.Slice.Len()
		if err != nil || n == 0 {
			r.pending = res.Pending
			return false, err
		}
		if res.Slice.HeapBytes() > 0 {
			r.maxBytes = min(r.maxBytes, maxArchivedBytes)
		}
		if total += n; total > chunkBytes && n > reserved {
			reservation.Release()
			reserved = max(n, usualBatchBytes)
			if reservation, err = pool.ReserveWeighted(ctx, reserved, n); err != nil {
				res.Slice.Release()
				return false, nil // the fetch is over
			}
		}
		if before := total - n; before > 0 && before/yieldBytes != total/yieldBytes {
			runtime.Gosched()
		}
		from, more, err = r.loadAndAcquire(&res, at)
		if !more || from <= at {
			return false, err
		}
	}
	return true, nil
}

// loadAndAcquire loads the bytes of a read result, passes them to acquireBatches, and releases the
// result.
func (r *partitionRead) loadAndAcquire(res *replica.ReadResult, at int64) (next int64, more bool, err error) {
	defer res.Slice.Release()
	pool := &chunks
	if res.Slice.Len() > chunkBytes {
		pool = &batches
	}
	chunk := pool.Get().(*[]byte)
	if *chunk, err = res.Slice.Append((*chunk)[:0]); err == nil {
		r.queue.update(func(p *share.Partition) { next, more, err = r.acquireBatches(p, *chunk, at, res) })
	}
	if len(*chunk) <= usualBatchBytes {
		pool.Put(chunk)
	}
	return next, more, err
}

// acquireBatches acquires records from the batches of a chunk, which was read from the offset at.
// It returns the offset from which to read on, and whether to do so.
func (r *partitionRead) acquireBatches(p *share.Partition, chunk []byte, at int64, res *replica.ReadResult,
) (int64, bool, error) {
	now := r.queue.s.now()
	// A marker is consumed with the last record before it. If it remained, its deletion would look
	// like a loss.
	for !r.Full() || len(chunk) >= batch.HeaderSize && batch.Batch(chunk).Control() {
		b, rest, err := batch.SplitFirst(chunk)
		if errors.Is(err, batch.ErrTruncated) {
			return at, true, nil
		}
		if err == nil {
			err = b.Check() // a corrupt batch must not archive records or use up their delivery attempts
		}
		open := err == nil
		if open && at < b.NextOffset() {
			at, open = p.NextAvailableOffset(at)
		}
		if !open {
			return at, false, err
		}
		p.SkipOffsets(at, b.BaseOffset()-1)
		switch {
		case at >= b.NextOffset(): // none of its records is available
		case isUndeliverable(b, res.Aborted):
			p.SkipOffsets(b.BaseOffset(), b.LastOffset())
		case r.bytes+len(b) > r.maxBytes && (r.bytes > 0 || !r.wholeFirst):
			return at, false, nil
		default:
			p.ApplyDeliveryDelay(now, b.LastOffset(), b.MaxTimestamp())
			if p.Acquire(now, &r.Acquisition, b.BaseOffset(), b.LastOffset()) {
				r.addToResponse(&res.Slice, res.Slice.Len()-len(chunk), len(b))
			}
		}
		at, chunk = max(at, b.NextOffset()), rest
	}
	return at, false, nil
}

// addToResponse adds n bytes of a log slice, starting at the position at, to the response's
// records.
func (r *partitionRead) addToResponse(from *commitlog.Slice, at, n int) {
	r.bytes += n
	if r.last == nil || !r.last.Extend(from, at, n) {
		r.last = new(from.Subslice(at, n))
		r.records = append(r.records, r.last)
	}
}

// isUndeliverable reports whether a batch has nothing for a consumer.
func isUndeliverable(b batch.Batch, aborted []files.AbortedTxn) bool {
	return b.Control() || b.RecordCount() == 0 || b.Transactional() && slices.ContainsFunc(aborted, func(t files.AbortedTxn) bool {
		return t.ProducerID == b.ProducerID() && t.First <= b.BaseOffset() && b.BaseOffset() <= t.Last
	})
}
