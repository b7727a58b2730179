package replica

import (
	"context"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/metadata"
)

// Two kinds of requests wait on a partition: a produce with acks=all waits for the high watermark
// (CommitWait), and a fetch waits for enough committed bytes (FetchWaiter). Neither blocks a
// goroutine, so the connection can continue with its next request. The caller owns the wait's
// memory, and the partition only links it into a list under its lock.
//
// Each wait ends exactly once. The goroutine that advances the high watermark or changes the role
// collects the waits under the lock, and runs their callbacks after releasing it. A fetch counts
// the bytes that it still needs, so an append can wake it without reading the log again.

// CommitWait is one wait until a partition's high watermark has reached End in the given leader
// epoch, as for a produce with acks=all. It belongs to the caller, who must not move or reuse it
// until Done has been called or Partition.CancelCommitWait has returned true.
type CommitWait struct {
	End   int64
	Epoch metadata.LeaderEpoch
	Done  CommitListener
	// FailOnExpiredLeadership makes the wait also fail with *NotLeaderError when the leadership
	// expires. It is meant for client requests. An expired leadership can be confirmed again, in
	// the same epoch.
	FailOnExpiredLeadership bool

	prev, next *CommitWait
	err        error // the result to pass to Done
	listed     bool  // guarded by the partition's mutex
}

// CommitListener receives the result of a CommitWait: nil if the records are committed,
// *NotLeaderError if the leadership in which they were appended has ended, *files.OfflineError, or
// *NotEnoughReplicasAfterAppendError. Committed is called exactly once, without a lock held, on the goroutine
// that ended the wait. It must not block.
type CommitListener interface {
	Committed(w *CommitWait, err error)
}

// commitList holds the waits of one partition, ordered by End. Waits arrive almost in order, so insertion from the back takes a
// step or two.
type commitList struct{ head, tail *CommitWait }

func (l *commitList) insert(w *CommitWait) {
	at := l.tail
	for at != nil && at.End > w.End {
		at = at.prev
	}
	w.listed = true
	w.prev = at
	if at == nil {
		w.next, l.head = l.head, w
	} else {
		w.next, at.next = at.next, w
	}
	if w.next == nil {
		l.tail = w
	} else {
		w.next.prev = w
	}
}

func (l *commitList) remove(w *CommitWait) {
	if w.prev == nil {
		l.head = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		l.tail = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next, w.listed = nil, nil, false
}

// take unlinks every wait with End <= end and sets err as its result. It returns those waits as a
// linked list for finishCommitWaits.
func (l *commitList) take(end int64, err error) *CommitWait {
	if l.head == nil || l.head.End > end {
		return nil
	}
	first, last := l.head, (*CommitWait)(nil)
	for w := first; w != nil && w.End <= end; w = w.next {
		w.prev, w.listed, w.err = nil, false, err
		last = w
	}
	l.head = last.next
	if l.head == nil {
		l.tail = nil
	} else {
		l.head.prev = nil
	}
	last.next = nil
	return first
}

// finishCommitWaits runs the callbacks of the waits that commitList.take has returned. No lock may
// be held.
func finishCommitWaits(w *CommitWait) {
	for w != nil {
		next, err := w.next, w.err
		w.next, w.err = nil, nil // before Done, after which the owner may reuse the wait
		w.Done.Committed(w, err)
		w = next
	}
}

// FetchWaiter is one waiting ("parked") fetch, registered on every partition that it reads. It
// wakes exactly once: when enough bytes are readable or a partition's role changes.
// RemoveFromPartitions then removes it from all partitions.
type FetchWaiter struct {
	// Wake is called exactly once per Arm, from whichever goroutine made the data readable, without a lock held. It must
	// not block.
	Wake func()
	// AllowFollower is set if the fetch may read from followers.
	AllowFollower bool

	need    atomic.Int64 // bytes still missing
	armed   atomic.Bool
	entries []parkedFetch
	loads   []func() bool // each cancels one call of WakeWhenDone
}

// parkedFetch is a FetchWaiter's entry in one partition's list of waiting fetches.
type parkedFetch struct {
	w          *FetchWaiter
	p          *Partition
	seen       int64 // the value of p.readable that w.need already accounts for
	prev, next *parkedFetch
	listed     bool
}

// Arm prepares w to wait for needBytes, at least 1, on up to n partitions. w must not be parked on
// any partition.
func (w *FetchWaiter) Arm(needBytes int64, n int) {
	w.need.Store(max(needBytes, 1))
	if cap(w.entries) < n {
		w.entries = make([]parkedFetch, 0, n)
	}
	w.entries = w.entries[:0]
	w.armed.Store(true)
}

// WakeOnce wakes w, unless it has been woken already. The owner calls it when the fetch's deadline
// passes.
func (w *FetchWaiter) WakeOnce() {
	if w.armed.CompareAndSwap(true, false) {
		w.Wake()
	}
}

// WakeWhenDone makes w also wake when pending is done, which is a ReadResult.Pending.
func (w *FetchWaiter) WakeWhenDone(pending context.Context) {
	w.loads = append(w.loads, context.AfterFunc(pending, w.WakeOnce))
}

// Disarm makes sure that w does not wake any more. It reports false when it was woken before.
func (w *FetchWaiter) Disarm() bool { return w.armed.CompareAndSwap(true, false) }

// RemoveFromPartitions takes w off all partitions. The owner calls it after the wake and before the
// next Arm.
func (w *FetchWaiter) RemoveFromPartitions() {
	for i := range w.entries {
		s := &w.entries[i]
		s.p.unpark(s)
	}
	clear(w.entries)
	w.entries = w.entries[:0]
	for _, stop := range w.loads {
		stop()
	}
	w.loads = nil
}

// parkedList holds the fetches that wait on one partition, in no particular order.
type parkedList struct{ head *parkedFetch }

func (l *parkedList) insert(s *parkedFetch) {
	s.prev, s.next, s.listed = nil, l.head, true
	if l.head != nil {
		l.head.prev = s
	}
	l.head = s
}

func (l *parkedList) remove(s *parkedFetch) {
	if s.prev == nil {
		l.head = s.next
	} else {
		s.prev.next = s.next
	}
	if s.next != nil {
		s.next.prev = s.prev
	}
	s.prev, s.next, s.listed = nil, nil, false
}

// collectSatisfied credits each waiting fetch with the bytes that became readable, given the
// partition's new total. It appends the fetches that now have enough bytes to the given slice. The
// caller wakes them after unlocking.
func (l *parkedList) collectSatisfied(total int64, into []*FetchWaiter) []*FetchWaiter {
	for s := l.head; s != nil; s = s.next {
		fresh := total - s.seen
		s.seen = total
		if fresh > 0 && s.w.need.Add(-fresh) <= 0 {
			into = append(into, s.w)
		}
	}
	return into
}

func (l *parkedList) all(into []*FetchWaiter) []*FetchWaiter {
	for s := l.head; s != nil; s = s.next {
		into = append(into, s.w)
	}
	return into
}

func wakeAll(ws []*FetchWaiter) {
	for _, w := range ws {
		w.WakeOnce()
	}
}
