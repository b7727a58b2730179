package preauth

import (
	"context"
	"errors"
	"net/netip"
	"sync/atomic"
	"time"
)

// ErrEvicted reports that an unauthenticated connection was closed to make room for others.
var ErrEvicted = errors.New("the connection was closed before it authenticated, to make room for new connections")

// maxResponses is how many responses may restart an unauthenticated connection's timeout. No
// authentication needs more round trips.
const maxResponses = 8

// MemoryCost estimates the memory of an unauthenticated connection. Every byte that the peer sends
// before it has authenticated is charged, whether or not the connection retains it.
type MemoryCost struct {
	Base    int // the goroutine, the buffers, and the cost of the first Free bytes received
	Free    int
	PerByte int // memory per further byte received, including copies and parsed data
}

// Costs of a connection that speaks a binary protocol.
var (
	PlaintextCost = MemoryCost{Base: 16 << 10, Free: 2 << 10, PerByte: 4}
	TLSCost       = MemoryCost{Base: 64 << 10, Free: 4 << 10, PerByte: 4}
)

// Slot is the share of the Limiter's capacity that one unauthenticated connection holds. Initially
// the peer counts as waiting for the broker (see MarkProcessing). The methods of a nil or released
// Slot do nothing.
type Slot struct {
	limiter  *Limiter
	origin   origin
	cost     MemoryCost
	evicted  chan struct{}
	acquired atomic.Bool // the slot is held; changes under the Limiter's lock

	// Guarded by the Limiter's lock.
	close      func()
	index      int // in the Limiter's list of slots
	share      *originUsage
	admitted   bool
	exempt     bool
	bytes      int // the memory that the connection is charged
	received   int
	responses  int
	acquiredAt time.Time
	since      time.Time     // start of the current wait for the peer; zero while the broker works
	waited     time.Duration // earlier waits for the peer since the last response
}

// update runs change under the Limiter's lock, unless the slot has been released.
func (s *Slot) update(change func()) {
	if s == nil || !s.acquired.Load() {
		return
	}
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.acquired.Load() {
		change()
	}
}

// SetCloseFunc sets the function that closes the connection when it is evicted.
func (s *Slot) SetCloseFunc(f func()) { s.update(func() { s.close = f }) }

// MarkWaitingForPeer records that the connection is waiting for its peer, or because of its peer.
// That time counts toward its eviction.
func (s *Slot) MarkWaitingForPeer() { s.update(s.markWaitingLocked) }

func (s *Slot) markWaitingLocked() {
	if s.since.IsZero() {
		s.since = time.Now()
	}
}

// MarkProcessing records that the peer is waiting for the broker. That time does not count toward
// the connection's eviction.
func (s *Slot) MarkProcessing() {
	s.update(func() {
		if !s.since.IsZero() {
			s.waited, s.since = s.waited+time.Since(s.since), time.Time{}
		}
	})
}

// MarkResponded is like MarkWaitingForPeer, but also restarts the timeout, because the broker has
// responded to a complete message. Bytes that trickle in do not count as progress.
func (s *Slot) MarkResponded() {
	s.update(func() {
		if s.responses < maxResponses {
			s.responses, s.waited, s.since = s.responses+1, 0, time.Now()
		}
	})
	s.MarkWaitingForPeer()
}

// allowedSilence returns how long the peer may be silent. A peer that has received a response gets
// more time, because its next message needs a round trip.
func (s *Slot) allowedSilence(silenceLimit time.Duration) time.Duration {
	if s.responses > 0 {
		return max(minRoundTrip, 2*silenceLimit)
	}
	return silenceLimit
}

// ChargeReceived charges the slot for n bytes that the peer has sent or announced. It waits for
// memory, and the connection may be evicted meanwhile. No connection is charged more than a quarter
// of the memory limit, so an authentication of any size can proceed.
func (s *Slot) ChargeReceived(n int) error {
	if s == nil || !s.acquired.Load() {
		return nil
	}
	l := s.limiter
	grow := func() bool {
		if !s.acquired.Load() {
			return true
		}
		paid := min(max(0, s.received+n-s.cost.Free), l.size.bytes)
		bytes := max(s.bytes, min(s.cost.Base+s.cost.PerByte*paid, l.size.bytes/4))
		if bytes > s.bytes && !l.fitsLocked(bytes-s.bytes, bytes < smallSlot) {
			return false
		}
		s.received = min(s.received+n, l.size.bytes)
		s.chargeLocked(bytes)
		return true
	}
	if l.tryReserve(grow) {
		return nil
	}
	s.MarkWaitingForPeer()
	defer s.MarkProcessing()
	s.queueForMoreMemory(grow)
	select {
	case <-s.evicted:
		return ErrEvicted
	default:
		return nil
	}
}

// queueForMoreMemory evicts other connections until reserve succeeds. Each port has its own queue
// for this, with one entry for each address, so that no connection waits behind a whole flood from
// another address.
func (s *Slot) queueForMoreMemory(reserve func() bool) {
	var turns []chan struct{}
	s.update(func() { turns = append(turns, s.share.growing, s.limiter.mu.growing[s.origin.port]) })
	for _, turn := range turns {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-s.evicted:
			return
		}
	}
	s.limiter.makeRoom(s.evicted, reserve, s)
}

// MarkAuthenticated releases the slot after a successful authentication, and raises the silence
// limit.
func (s *Slot) MarkAuthenticated() {
	s.update(func() {
		s.limiter.mu.silenceLimit = min(maxSilenceLimit, s.limiter.mu.silenceLimit+silenceLimitIncrease)
		s.releaseLocked()
	})
}

// Release releases the slot.
func (s *Slot) Release() { s.update(s.releaseLocked) }

// PeerNetwork returns the peer's address, or its /64 network for IPv6. It remains valid after
// authentication.
func (s *Slot) PeerNetwork() netip.Addr {
	if s == nil {
		return netip.Addr{}
	}
	return s.origin.network
}

func (s *Slot) acquireLocked() {
	m := &s.limiter.mu
	if s.share = m.shares[s.origin]; s.share == nil {
		s.share = &originUsage{growing: make(chan struct{}, 1)}
		m.shares[s.origin] = s.share
	}
	if m.growing[s.origin.port] == nil {
		m.growing[s.origin.port] = make(chan struct{}, 1)
	}
	s.index, m.slots = len(m.slots), append(m.slots, s)
	s.share.slots++
	m.ports[s.origin.port]++
	s.acquiredAt, s.since, s.waited = time.Now(), time.Time{}, 0
	s.bytes, s.received, s.responses = 0, 0, 0
	s.chargeLocked(s.cost.Base)
	s.acquired.Store(true)
}

func (s *Slot) chargeLocked(bytes int) {
	s.share.bytes += bytes - s.bytes
	s.limiter.mu.bytes += bytes - s.bytes
	s.bytes = bytes
}

// releaseLocked releases the slot. It keeps s.bytes, which AdmitRequest needs for an authenticated
// HTTP request.
func (s *Slot) releaseLocked() {
	m := &s.limiter.mu
	s.acquired.Store(false)
	s.share.bytes -= s.bytes
	m.bytes -= s.bytes
	if s.share.slots--; s.share.slots == 0 {
		delete(m.shares, s.origin)
	}
	m.ports[s.origin.port]--
	last := len(m.slots) - 1
	m.slots[s.index], m.slots[last].index = m.slots[last], s.index
	m.slots[last], m.slots = nil, m.slots[:last]
	select {
	case s.limiter.freed <- struct{}{}:
	default:
	}
}

type slotKey struct{}

// NewContext returns a context that carries the connection's Slot to the code that checks a
// password.
func NewContext(ctx context.Context, s *Slot) context.Context {
	return context.WithValue(ctx, slotKey{}, s)
}

// FromContext returns the Slot of a connection's context, or nil.
func FromContext(ctx context.Context) *Slot {
	s, _ := ctx.Value(slotKey{}).(*Slot)
	return s
}
