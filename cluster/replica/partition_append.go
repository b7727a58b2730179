package replica

import (
	"errors"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// An append writes to the log without the partition's lock, in the leader epoch of the role that it
// has read. If the leadership has ended meanwhile, the log rejects that epoch. The append then
// takes the lock to advance the high watermark, which package replication computes from the log
// ends of the ISR. A follower's fetch, a sync and a change of the ISR advance it in the same way.
//
// All of these go through advanceWatermarkLocked, which queues new records for the followers and
// collects the produces and fetches that can now be completed. Their callbacks run after the lock
// is released. The role and the high watermark change under the same lock, so a produce is never
// acknowledged because a later leader has committed other records at its offsets.

const maxOffset = math.MaxInt64

// AppendOptions are the options of Partition.Append.
type AppendOptions struct {
	Acks    int16     // -1 all, 1 leader, 0 none: with -1 the ISR must be large enough
	Now     time.Time // wall clock, once per request
	Records int       // number of records in the batch, for the topic's metrics
	// Deadline is until when the append may wait for a handover to end, or for an unconfirmed
	// leadership to be confirmed. With the zero value it is rejected immediately. Handlers of the
	// cluster port must not wait, and leave it zero.
	Deadline time.Time
	// Guard is set for the first batch of a transaction. It is the producer's state from before the
	// coordinator was asked to verify the transaction.
	Guard *producer.TxnGuard
	// Wakes, if set, collects the followers to be woken; the caller fires it after its last append.
	Wakes  *DeferredFollowerWakeups
	marker bool // the batch is a transaction marker
}

// AppendResult holds a batch's offsets, its leader epoch, and whether the high watermark has
// already passed it.
type AppendResult struct {
	commitlog.AppendResult
	Epoch     metadata.LeaderEpoch
	Committed bool
}

// Append writes one validated batch as the leader. It does not wait for followers: for acks=all,
// the caller then calls AwaitCommit unless AppendResult.Committed is true. If the leader was
// replaced meanwhile, the log rejects the append, because it knows a newer epoch. With acks=1,
// Append waits while a handover is in progress.
//
// Errors: *NotLeaderError, *files.OfflineError, *NotEnoughReplicasError, those of
// Ingester.ProduceError, and those of commitlog.Log.Append.
func (p *Partition) Append(b batch.Batch, o AppendOptions) (AppendResult, error) {
	return p.append(p.role.Load(), b, o)
}

// AppendInEpoch is Append, but fails with *NotLeaderError unless the given leader epoch is still
// current.
func (p *Partition) AppendInEpoch(epoch metadata.LeaderEpoch, b batch.Batch, o AppendOptions) (AppendResult, error) {
	r := p.role.Load()
	if r.err == nil && r.meta.LeaderEpoch != epoch {
		return AppendResult{}, r.notLeaderError()
	}
	return p.append(r, b, o)
}

func (p *Partition) append(r *role, b batch.Batch, o AppendOptions) (AppendResult, error) {
	if err := r.checkLeader(); err != nil {
		return AppendResult{}, err
	}
	if r.meta.Ingest != nil && !o.marker {
		return AppendResult{}, r.ingestProduceError(p.topic.name)
	}
	if err := p.env.confirmer.awaitAppend(p, r, o.Deadline); err != nil {
		return AppendResult{}, err
	}
	if o.Acks == -1 {
		if have, want := p.isrSize(r); have < want {
			return AppendResult{}, &NotEnoughReplicasError{InSync: have, Wanted: want}
		}
	}
	write := commitlog.AppendOptions{Epoch: int32(r.meta.LeaderEpoch), Now: o.Now, Marker: o.marker, Guard: o.Guard}
	if o.Acks == 1 && !o.marker {
		write.Held = &p.held
	}
	a, err := p.log.Append(b, write)
	if errors.Is(err, commitlog.ErrAppendsOnHold) {
		return p.appendAfterHold(r, b, o)
	}
	if err != nil {
		return AppendResult{}, p.retryIfReordered(r, p.handleAppendError(err))
	}
	if !a.Duplicate {
		p.topic.bytesIn.Add(int64(len(b)))
		p.topic.recordsIn.Add(int64(o.Records))
		p.topic.appends.Add(1)
		p.appended.Add(int64(len(b)))
	}
	if o.Acks != -1 && p.Settings().Log.Fsync { // no AwaitCommit follows, and consumers see only synced records
		if !o.marker {
			p.noteAckedUnsynced(a.Last + 1)
		}
		if o.marker || len(r.meta.Replicas) > 1 || p.hasParkedFetch() {
			p.env.requestSync(p.log)
		}
	}
	committed := p.advanceWatermark(r.meta.LeaderEpoch, a.Last+1, o.Wakes)
	return AppendResult{AppendResult: a, Epoch: r.meta.LeaderEpoch, Committed: committed}, nil
}

// reorderWindow is how long a new leader assumes that a gap in a producer's sequence numbers comes
// from reordering: the missing batch was sent to the old leader, or arrived here before this broker
// became the leader.
const reorderWindow = time.Second

// retryIfReordered turns the sequence error for such a gap into an error that clients simply retry.
// After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch and resends its unacknowledged
// batches in all partitions, which duplicates those that were already stored.
func (p *Partition) retryIfReordered(r *role, err error) error {
	gap, ok := errors.AsType[*producer.OutOfOrderSequenceError](err)
	if ok && gap.Sequence > gap.Last && p.env.mono().Before(r.takenOver.Add(reorderWindow)) {
		return r.unconfirmedError()
	}
	return err
}

// handleAppendError maps a stale epoch to *NotLeaderError, and takes the partition offline if its
// directory has failed.
func (p *Partition) handleAppendError(err error) error {
	if errors.As(err, new(*commitlog.StaleEpochError)) {
		return p.role.Load().notLeaderError()
	}
	if off, ok := errors.AsType[*files.OfflineError](err); ok {
		p.fail(off)
	}
	return err
}

// advanceWatermark moves the high watermark as far as the ISR allows, and completes the waiting
// requests. It reports whether the high watermark has reached end in the given leader epoch.
// Callers that only want to notify the followers pass the epoch -1.
func (p *Partition) advanceWatermark(epoch metadata.LeaderEpoch, end int64, w *DeferredFollowerWakeups) bool {
	var space [8]*FetchWaiter
	p.mu.Lock()
	done, woken := p.advanceWatermarkLocked(space[:0], w)
	r := p.role.Load()
	committed := r.err == nil && r.leads && r.meta.LeaderEpoch == epoch && p.log.HighWatermark() >= end
	p.mu.Unlock()
	finishCommitWaits(done)
	wakeAll(woken)
	return committed
}

// advanceWatermarkLocked updates the high watermark and offers new data to the followers. It
// returns the waiters to notify after unlocking.
func (p *Partition) advanceWatermarkLocked(woken []*FetchWaiter, w *DeferredFollowerWakeups) (*CommitWait, []*FetchWaiter) {
	if p.mu.lead == nil {
		return nil, woken
	}
	// Load the byte count before the log end. An append that comes in between calls
	// advanceWatermarkLocked itself.
	appended := p.appended.Load()
	before, end := p.log.HighWatermark(), p.log.End()
	if to, _ := p.mu.lead.RecordAppend(end, p.endForHighWatermark(end)); to > before {
		p.log.SetHighWatermark(to)
	}
	after := p.log.HighWatermark()
	for _, c := range p.mu.cursors {
		c.queueIfChangedLocked(end, after, w)
	}
	readable := p.countReadable(appended, before, after, end)
	if p.mu.parked.head != nil {
		woken = p.mu.parked.collectSatisfied(readable, woken)
	}
	if p.mu.commits.head == nil {
		return nil, woken
	}
	return p.mu.commits.take(after, p.isrShrunkError(p.role.Load())), woken
}

// endForHighWatermark returns how much of the leader's own log counts for the high watermark: the
// log end, or only the synced end with karst.durability=fsync.
func (p *Partition) endForHighWatermark(end int64) int64 {
	if p.Settings().Log.Fsync {
		return p.log.SyncedEnd()
	}
	return end
}

// countReadable updates and returns the count of bytes below the high watermark, after the high
// watermark has moved from the offset before to the offset hw. While hw is below the log end, the
// count is an estimate that is proportional to the offsets and grows by at least one byte per move.
// That suffices, because it is only used to wake waiting fetches.
func (p *Partition) countReadable(appended, before, hw, end int64) int64 {
	readable := p.readable.Load()
	switch {
	case hw >= end:
		readable = max(readable, appended)
	case hw > before:
		pending := float64(max(appended-readable, 0))
		readable += max(1, int64(pending*float64(hw-before)/float64(end-before)))
	}
	p.readable.Store(readable)
	return readable
}

// isrShrunkError returns a *NotEnoughReplicasAfterAppendError if the ISR is now smaller than
// min.insync.replicas, and otherwise nil.
func (p *Partition) isrShrunkError(r *role) error {
	if have, want := p.isrSize(r); have < want {
		return &NotEnoughReplicasAfterAppendError{InSync: have, Wanted: want}
	}
	return nil
}

// AwaitCommit calls w.Done once the high watermark has reached w.End in leader epoch w.Epoch,
// possibly before it returns. With karst.durability=fsync it requests a sync, which concurrent
// waiters share.
func (p *Partition) AwaitCommit(w *CommitWait) {
	p.mu.Lock()
	r := p.role.Load()
	err := r.checkLeader()
	if err == nil && r.meta.LeaderEpoch != w.Epoch {
		err = r.notLeaderError()
	}
	if err == nil && p.log.HighWatermark() < w.End {
		p.mu.commits.insert(w)
		p.mu.Unlock()
		if p.Settings().Log.Fsync {
			p.env.requestSync(p.log)
		}
		return
	}
	if err == nil {
		err = p.isrShrunkError(r)
	}
	p.mu.Unlock()
	w.Done.Committed(w, err)
}

// CancelCommitWait cancels a wait that AwaitCommit has registered. It returns false if w.Done was
// called or is about to be.
func (p *Partition) CancelCommitWait(w *CommitWait) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !w.listed {
		return false
	}
	p.mu.commits.remove(w)
	return true
}

// onLogSynced is called after a sync of the log. A follower reports it to its leader. On a leader
// with karst.durability=fsync the high watermark may move.
func (p *Partition) onLogSynced() {
	r := p.role.Load()
	switch {
	case r.err != nil:
	case r.leads && p.Settings().Log.Fsync:
		p.advanceWatermark(-1, 0, nil)
	case !r.leads && p.env.synced != nil:
		p.env.synced(p)
	}
}
