package quorum

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// Subscription delivers metadata changes to one subscriber. Changes are merged while the subscriber is busy, so memory is bounded
// by the number of changed items and applying never blocks.
type Subscription struct {
	machine *stateMachine
	mu      struct {
		sync.Mutex
		image   *metadata.Image
		pending metadata.DeltaMerger
		some    bool
	}
	wake chan struct{} // capacity 1
}

// Subscribe starts a subscription. The first Next returns immediately, with the current image and a
// delta that covers all of it. Close the subscription when done.
func (q *Quorum) Subscribe() *Subscription {
	s := &Subscription{machine: q.machine, wake: make(chan struct{}, 1)}
	q.machine.subs.Lock()
	defer q.machine.subs.Unlock()
	im := q.machine.image.Load()
	s.add(im, metadata.Diff(metadata.EmptyImage(), im))
	q.machine.subs.list = append(q.machine.subs.list, s)
	return s
}

// add merges a change into the subscription without blocking. The caller holds the machine's lock
// on its subscriptions.
func (s *Subscription) add(im *metadata.Image, d metadata.Delta) {
	s.mu.Lock()
	s.mu.image = im
	s.mu.pending.Add(d)
	s.mu.some = true
	s.mu.Unlock()
	timeutil.Wake(s.wake)
}

// Next waits for a change and returns the newest image with all that changed since the last Next, or ctx's error.
// The delta is empty if only the index has moved.
func (s *Subscription) Next(ctx context.Context) (*metadata.Image, metadata.Delta, error) {
	for {
		if im, d, ok := s.take(); ok {
			return im, d, nil
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
			return nil, metadata.Delta{}, ctx.Err()
		}
	}
}

func (s *Subscription) take() (*metadata.Image, metadata.Delta, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.some {
		return nil, metadata.Delta{}, false
	}
	s.mu.some = false
	return s.mu.image, s.mu.pending.Take(), true
}

// Close ends the subscription.
func (s *Subscription) Close() {
	s.machine.subs.Lock()
	defer s.machine.subs.Unlock()
	s.machine.subs.list = slices.DeleteFunc(s.machine.subs.list, func(o *Subscription) bool { return o == s })
}
