package replica

import (
	"sync/atomic"
	"time"
)

// eagerPoll is how long fetchSignal.poll rechecks its condition after every fetch of a follower.
// The time is limited because each check triggers another fetch.
const eagerPoll = 2 * time.Millisecond

// fetchSignal wakes the goroutines that wait for the next fetch of any follower. A timer would be
// too slow: the fetch arrives within a tenth of a millisecond, but an idle process sleeps for at
// least a whole one.
type fetchSignal struct{ next atomic.Pointer[chan struct{}] }

func (s *fetchSignal) notify() {
	if next := s.next.Load(); next != nil && s.next.CompareAndSwap(next, nil) {
		close(*next)
	}
}

func (s *fetchSignal) subscribe() <-chan struct{} {
	for {
		if next := s.next.Load(); next != nil {
			return *next
		}
		s.next.CompareAndSwap(nil, new(make(chan struct{})))
	}
}

// poll calls pending until it returns false: at first after each fetch, and then with a backoff.
func (s *fetchSignal) poll(pending func() bool) {
	late := time.After(eagerPoll)
	for fetched := s.subscribe(); pending(); fetched = s.subscribe() {
		select {
		case <-fetched:
		case <-late:
			poll(pending)
			return
		}
	}
}
