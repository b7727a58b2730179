package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	retryBackoff = 25 * time.Millisecond
	maxCallBytes = 1 << 20
)

// opQueue batches the operations for one partition of __share_group_state. One call per queue is in
// flight at a time, and one of the waiting callers makes it. A partition that cannot commit
// therefore delays no other partition.
type opQueue struct {
	store     *Store
	partition int32
	turn      chan struct{} // one slot, held during a call

	mu      sync.Mutex
	waiting []*queuedOp
}

// queuedOp is an operation that waits in an opQueue.
type queuedOp struct {
	op       share.Op
	deadline time.Time
	result   chan Result // one slot
}

func (s *Store) queueFor(partition int32) *opQueue {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues[partition] == nil {
		s.queues[partition] = &opQueue{store: s, partition: partition, turn: make(chan struct{}, 1)}
	}
	return s.queues[partition]
}

func (l *opQueue) do(ops []share.Op) []Result {
	own, deadline := make([]*queuedOp, len(ops)), time.Now().Add(l.store.o.Config.WriteTimeout)
	for i, op := range ops {
		own[i] = &queuedOp{op: op, deadline: deadline, result: make(chan Result, 1)}
	}
	l.mu.Lock()
	l.waiting = append(l.waiting, own...)
	l.mu.Unlock()
	results := make([]Result, 0, len(ops))
	for len(results) < len(ops) {
		next := own[len(results)].result
		select {
		case r := <-next:
			results = append(results, r)
		case l.turn <- struct{}{}:
			if len(next) == 0 {
				l.flush()
			}
			<-l.turn
		}
	}
	return results
}

// flush sends the waiting operations in one call. At least one must be waiting. Operations that
// must be retried keep their position in the queue.
func (l *opQueue) flush() {
	var ops []share.Op
	l.mu.Lock()
	for size := 0; len(ops) < len(l.waiting) && size < maxCallBytes; {
		op := l.waiting[len(ops)].op
		ops, size = append(ops, op), size+recordSize(op.Key, &op.State)
	}
	taken := l.waiting[:len(ops)]
	l.mu.Unlock()
	var retry []*queuedOp
	for i, r := range l.call(ops) {
		transient := errors.Is(r.Err, ErrNotAvailable) || errors.Is(r.Err, ErrNotCoordinator)
		if transient && time.Now().Before(taken[i].deadline) && l.store.ctx.Err() == nil {
			retry = append(retry, taken[i])
			continue
		}
		if errors.Is(r.Err, ErrNotCoordinator) { // the caller did not choose the broker, so this error would mislead it
			r.Err = ErrNotAvailable
		}
		taken[i].result <- r
	}
	l.mu.Lock()
	l.waiting = slices.Replace(l.waiting, 0, len(taken), retry...)
	l.mu.Unlock()
	if len(retry) > 0 {
		timeutil.Sleep(l.store.ctx.Done(), retryBackoff)
	}
}

func (l *opQueue) call(ops []share.Op) []Result {
	s := l.store
	_, leader, err := s.FindCoordinator(ops[0].Key.String())
	if err != nil || leader < 0 {
		return failedResults(len(ops), ErrNotAvailable)
	}
	if leader == s.o.BrokerID {
		return s.apply(l.partition, ops)
	}
	ctx, cancel := context.WithTimeout(s.ctx, s.o.Config.WriteTimeout)
	defer cancel()
	results, err := s.callPeer(ctx, leader, ops)
	if err != nil {
		return failedResults(len(ops), fmt.Errorf("%w: %v", ErrNotAvailable, err))
	}
	return results
}
