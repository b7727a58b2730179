package delivery

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

const (
	// chunkBytes is the size of one read. A fetch is limited by records, so it cannot know how many bytes it needs.
	chunkBytes = 64 << 10
	// maxSkippedBytes bounds what one attempt reads without delivering it, such as a long aborted transaction.
	maxSkippedBytes = 16 << 20
)

var chunks = sync.Pool{New: func() any { return new([]byte) }}

// read is what one fetch takes from one queue.
type read struct {
	share.Acquisition
	queue      *queue
	maxBytes   int
	wholeFirst bool // the first batch may exceed maxBytes (KIP-74)
	records    []byte
	saved      *save
}

// readNext reads the log from the first available offset at or after from. The result is empty if there is none.
func (q *queue) readNext(from int64, maxBytes int) (res replica.ReadResult, at int64, err error) {
	ends, err := q.part.Ends(q.epoch)
	if err != nil {
		return res, 0, err
	}
	var open, committed bool
	q.update(func(p *share.Partition) {
		p.Trim(ends.Start)
		p.Expire(q.s.now())
		at, open = p.Next(from)
		committed = p.Config.ReadCommitted
	})
	if !open || at >= ends.HighWatermark {
		return res, at, nil
	}
	res, err = q.part.Read(replica.ReadRequest{
		From: at, MaxBytes: maxBytes, WholeFirst: true, Committed: committed, CurrentEpoch: q.epoch, FetchedEpoch: -1,
	})
	if errors.As(err, new(*commitlog.OffsetRangeError)) { // retention moved the start: the next read trims
		err = nil
	}
	return res, at, err
}

// run acquires records and copies their batches. It reports whether it stopped early and should be repeated.
func (r *read) run() (more bool, err error) {
	q := r.queue
	q.reading.Lock()
	defer q.reading.Unlock()
	chunk := chunks.Get().(*[]byte)
	defer chunks.Put(chunk)
	now := q.s.now()
	for from, total := int64(0), 0; total-len(r.records) < maxSkippedBytes; total += len(*chunk) {
		res, at, err := q.readNext(from, chunkBytes)
		if err == nil {
			*chunk, err = res.Slice.Append((*chunk)[:0])
			res.Slice.Release()
		}
		if err != nil || len(*chunk) == 0 {
			return false, err
		}
		q.update(func(p *share.Partition) { from, more, err = r.take(p, now, *chunk, at, res.Aborted) })
		if !more || from <= at {
			return false, err
		}
	}
	return true, nil
}

// take offers the batches of a chunk that was read from an offset. It returns the offset after them, and whether to go on.
func (r *read) take(p *share.Partition, now time.Duration, chunk []byte, at int64, aborted []files.AbortedTxn) (int64, bool, error) {
	for !r.Full() {
		b, rest, err := batch.Next(chunk)
		if errors.Is(err, batch.ErrShort) {
			return at, true, nil
		}
		if err == nil {
			err = b.Check() // a damaged header must not archive records, nor a damaged batch use up their deliveries
		}
		if _, open := p.Next(at); !open || err != nil {
			return at, false, err
		}
		p.Skip(at, b.BaseOffset()-1)
		switch {
		case hidden(b, aborted):
			p.Skip(b.BaseOffset(), b.LastOffset())
		case len(r.records)+len(b) > r.maxBytes && (len(r.records) > 0 || !r.wholeFirst):
			return at, false, nil
		case p.Acquire(now, &r.Acquisition, b.BaseOffset(), b.LastOffset()):
			r.records = append(r.records, b...)
		}
		at, chunk = b.NextOffset(), rest
	}
	return at, false, nil
}

// hidden reports whether a batch has nothing for a consumer.
func hidden(b batch.Batch, aborted []files.AbortedTxn) bool {
	return b.Control() || b.RecordCount() == 0 || b.Transactional() && slices.ContainsFunc(aborted, func(t files.AbortedTxn) bool {
		return t.ProducerID == b.ProducerID() && t.First <= b.BaseOffset() && b.BaseOffset() <= t.Last
	})
}
