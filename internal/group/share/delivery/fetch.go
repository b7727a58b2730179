package delivery

import (
	"context"
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// fetchedPartition is a partition during one attempt of a fetch.
type fetchedPartition struct {
	*queue
	seen    int64 // the partition's counter of readable bytes before the attempt
	ready   bool
	failure error
	pending context.Context // see replica.ReadResult
}

// fetch acquires records, and waits for some until the deadline.
func (x *shareCall) fetch(ctx context.Context) {
	for _, tp := range x.added { // the offsets may have been reset since the last member left
		if q, err := x.queue(tp); err == nil {
			q.update((*share.Partition).MarkDirty)
		}
	}
	wake := make(signal, 1)
	appends := replica.FetchWaiter{Wake: func() { timeutil.Wake(wake) }}
	deadline := time.NewTimer(time.Until(x.Fetch.Deadline))
	defer deadline.Stop()
	for done := false; !done; {
		fetchable, failed := x.watchPartitions(wake)
		last := failed || len(fetchable) == 0 || !time.Now().Before(x.Fetch.Deadline) ||
			x.waiting.Err() != nil || ctx.Err() != nil
		done = (last || x.hasMinBytes(fetchable)) && x.tryAcquire(ctx, fetchable, wake) || last
		x.flushAcks()
		if !done {
			x.shortenWaitForAcks(fetchable)
			deadline.Reset(time.Until(x.Fetch.Deadline))
			park(&appends, fetchable)
			select {
			case <-wake:
			case <-deadline.C:
			case <-x.waiting.Done():
			case <-ctx.Done():
			}
			appends.Disarm()
			appends.RemoveFromPartitions()
		}
		for _, src := range fetchable {
			src.unwatch(wake)
			// Clients treat a coordinator's errors in a fetch as fatal, so other failures look like an empty partition.
			if done && errors.Is(src.failure, share.ErrNoState) {
				x.result(src.key.TopicPartition).Err = src.failure
			}
		}
	}
}

// shortenWaitForAcks brings the deadline forward if the member's own records keep an in-flight
// window full. A client that prefetches sends their acknowledgements only after this response, so
// all members would be blocked for the whole wait. The wait grows with the age of the locks, so
// slow processing does not cause a busy loop.
func (x *shareCall) shortenWaitForAcks(fetchable []fetchedPartition) {
	for _, src := range fetchable {
		if !src.ready {
			continue
		}
		src.mu.Lock()
		held, ok := src.sharePartition.MemberBlocksInFlightWindow(x.s.now(), x.Member)
		src.mu.Unlock()
		if soon := time.Now().Add(held.Abs() / 4); ok && soon.Before(x.Fetch.Deadline) {
			x.Fetch.Deadline = soon
		}
	}
}

// park makes the waiter appends fire when one of the partitions has more to read.
func park(appends *replica.FetchWaiter, partitions []fetchedPartition) {
	appends.Arm(1, len(partitions))
	for _, src := range partitions {
		src.part.AddFetchWaiter(appends, src.seen)
		if src.pending != nil {
			appends.WakeWhenDone(src.pending)
		}
	}
}

// watchPartitions looks up the session's partitions and reports whether one has an error for the
// client.
func (x *shareCall) watchPartitions(wake signal) (fetchable []fetchedPartition, failed bool) {
	for _, tp := range x.fetchable {
		q, err := x.queue(tp)
		if err == nil {
			_ = q.part.AwaitLeadershipConfirmed() // ConfirmedOffsetBounds reports the same error, in the right order
			_, err = q.part.ConfirmedOffsetBounds(q.epoch)
		}
		if err != nil {
			x.result(tp).Err, failed = err, true
			continue
		}
		src := fetchedPartition{queue: q, seen: q.part.ReadableBytes()}
		src.ready, src.failure = q.watch(wake)
		fetchable = append(fetchable, src)
	}
	return fetchable, failed
}

// hasMinBytes reports whether the logs have enough bytes from their first available records on.
// A later segment and archived records are always enough.
func (x *shareCall) hasMinBytes(fetchable []fetchedPartition) bool {
	missing := x.Fetch.MinBytes
	if missing <= 1 {
		return true
	}
	for _, src := range fetchable {
		res, _, err := src.readNext(0, 1)
		missing -= res.Available
		res.Slice.Release()
		if missing <= 0 || res.Pending != nil || err != nil {
			return true
		}
	}
	return false
}

// tryAcquire acquires the available records and saves the state. It reports whether the fetch has
// something to respond with.
func (x *shareCall) tryAcquire(ctx context.Context, fetchable []fetchedPartition, wake signal) (hasResponse bool) {
	x.session.fetching.Lock()
	defer x.session.fetching.Unlock()
	var reads []*partitionRead
	records, bytes := x.Fetch.MaxRecords, x.Fetch.MaxBytes
	for i, src := range fetchable {
		if !src.ready || records <= 0 || bytes <= 0 || x.waiting.Err() != nil {
			continue
		}
		x.s.trackPartition(x.session, src.key.TopicPartition)
		r := &partitionRead{queue: src.queue, maxBytes: bytes, wholeFirst: len(reads) == 0}
		r.Acquisition = share.Acquisition{Member: x.Member, Remaining: records, HardLimit: x.Fetch.HardLimit, BatchSize: x.Fetch.BatchSize}
		more, err := r.run(x.waiting, x.Fetch.Memory)
		r.saved, fetchable[i].pending = src.flush(), r.pending
		switch {
		case len(r.Batches) > 0:
			reads, records, bytes = append(reads, r), r.Remaining, r.maxBytes-r.bytes
		case err != nil:
			x.result(src.key.TopicPartition).Err, hasResponse = err, true
		case more:
			timeutil.Wake(wake)
		}
	}
	x.flushAcks()
	for _, r := range reads {
		if r.saved.wait(ctx) != nil || x.waiting.Err() != nil {
			r.queue.update(func(p *share.Partition) { p.UndoAcquire(x.Member, r.Batches) })
			for _, f := range r.records {
				f.Release()
			}
			continue
		}
		res := x.result(r.queue.key.TopicPartition)
		res.Records, res.Bytes, res.Acquired, hasResponse = r.records, r.bytes, r.Batches, true
		r.queue.part.CountBytesOut(int64(r.bytes))
		x.s.metrics.countDeliveries(r.Batches)
	}
	return hasResponse
}
