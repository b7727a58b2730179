package replica

import (
	"sync/atomic"
	"time"
)

// eagerPoll is how long a wait follows each fetch. It is bounded, because each check solicits
// another fetch.
const eagerPoll = 2 * time.Millisecond

// fetchSignal wakes those who wait for any follower's next fetch. That takes a tenth of a
// millisecond, and an idle process sleeps for a whole one at least.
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
