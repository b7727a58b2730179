// Package preauth limits the memory and the file descriptors that unauthenticated connections use,
// across all ports. The Limiter tracks the connections that have not authenticated yet, and each of
// them holds a Slot.
//
// A slot is charged with the connection's descriptor and an estimate of its memory. Below the
// limits, nothing else happens. At a limit, a new connection is not rejected, because a flood of
// connections would then lock out all clients. Instead it waits in the accept loop while another
// connection is evicted. The victim is the connection that has waited longest for its peer, among
// the addresses that hold more than their share of a port. A legitimate client responds within a
// round trip, so it can authenticate even during a flood from its own address.
//
// Thousands of legitimate clients that connect concurrently look like a flood, except that they
// authenticate. The time for which a peer may stay silent therefore shrinks with each eviction, and
// grows with each successful authentication.
package preauth

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// DefaultMemoryLimit is the default memory limit for unauthenticated connections. It allows for
	// garbage collection: at the limit, they take about twice as much RSS.
	DefaultMemoryLimit = 20 << 20
	// reservedSlots is how many connections each port may have even when the limit is reached, so
	// that a flood on one port never delays another port.
	reservedSlots = 8
	// A connection whose charge stays below smallSlot may use the last eighth of the memory limit,
	// so that an authentication that has begun can finish.
	smallSlot = 256 << 10

	// The silence limit is how long an unauthenticated peer may send nothing while other
	// connections are waiting for a slot. Within each such period, the Limiter can replace all its
	// connections with new ones from the kernel's accept queue, which holds a few thousand. A
	// client's first bytes need no round trip, and arrive while it is still in that queue.
	maxSilenceLimit      = 500 * time.Millisecond
	minSilenceLimit      = 15 * time.Millisecond
	minRoundTrip         = 100 * time.Millisecond // the lowest limit for a peer that has received a response
	silenceLimitDecrease = 2 * time.Millisecond   // for each eviction; a large connection counts as several
	silenceLimitIncrease = 8 * time.Millisecond   // for each successful authentication
	shortageDuration     = 10 * time.Second       // after the last eviction; also the interval between warnings
	// maxSlotAge is the age from which an unauthenticated connection may be evicted, whatever its
	// state and its address's share.
	maxSlotAge = 5 * time.Second
	// retryInterval is how often a connection that is waiting for a slot or for memory retries the
	// eviction of another one.
	retryInterval = 5 * time.Millisecond
)

// Options configures a Limiter. The zero value gives the defaults.
type Options struct {
	Bytes    int                   // 0: DefaultMemoryLimit
	Slots    int                   // the maximum number of connections; 0: as many as Bytes allows
	Logger   *slog.Logger          // nil: discarded
	Registry prometheus.Registerer // nil: metrics are not registered
	// OnEvict, if not nil, is called for each connection that is evicted.
	OnEvict func(port string, host netip.Addr)
}

// Limiter tracks and limits the unauthenticated connections of one broker. It runs no goroutine.
type Limiter struct {
	size    usage
	log     *slog.Logger
	onEvict func(port string, host netip.Addr)
	closed  *prometheus.CounterVec
	freed   chan struct{} // capacity 1: signals that a slot was released

	mu struct {
		sync.Mutex
		slots    []*Slot
		bytes    int
		shares   map[origin]*originUsage
		growing  map[string]chan struct{} // by port: a lock held while evicting to get more memory
		ports    map[string]int           // the number of slots, by port
		admitted usage                    // authenticated HTTP requests, under a separate limit of the same size

		silenceLimit       time.Duration
		closedAt, warnedAt time.Time
	}
}

type usage struct{ slots, bytes int }

// originUsage is the number of connections and the memory that one origin holds.
type originUsage struct {
	usage
	growing chan struct{} // a lock, so that only one of its connections queues for memory
}

// origin is a port and a client address. The Limiter's capacity is shared fairly among origins.
type origin struct {
	port    string
	network netip.Addr
}

// New returns a Limiter without connections.
func New(o Options) *Limiter {
	l := &Limiter{
		log:     cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		onEvict: o.OnEvict,
		freed:   make(chan struct{}, 1),
	}
	l.size.bytes = cmp.Or(o.Bytes, DefaultMemoryLimit)
	l.size.slots = cmp.Or(o.Slots, l.size.bytes)
	l.mu.shares, l.mu.ports = map[origin]*originUsage{}, map[string]int{}
	l.mu.growing = map[string]chan struct{}{}
	l.register(o.Registry)
	return l
}

// Acquire returns a slot for a connection that was accepted on a port. It waits while the limit is
// reached and no connection may be evicted yet. If ctx ends first, it closes the connection.
func (l *Limiter) Acquire(ctx context.Context, port string, nc net.Conn, cost MemoryCost) (*Slot, error) {
	s := &Slot{limiter: l, origin: origin{port, peerNetwork(nc)}, cost: cost, evicted: make(chan struct{})}
	s.close = func() { ResetConn(nc) }
	acquire := func() bool {
		full := len(l.mu.slots) >= l.size.slots || !l.fitsLocked(cost.Base, false)
		if full && l.mu.ports[port] >= reservedSlots {
			return false
		}
		s.acquireLocked()
		return true
	}
	if !l.makeRoom(ctx.Done(), acquire, nil) {
		ResetConn(nc)
		return nil, ctx.Err()
	}
	return s, nil
}

// EvictFromPorts evicts an unauthenticated connection on one of the ports, to make room under a
// connection limit that the caller enforces. It waits until a connection may be evicted, and
// returns immediately if the ports have no unauthenticated connections.
func (l *Limiter) EvictFromPorts(ctx context.Context, ports []string) {
	none := func() bool {
		return !slices.ContainsFunc(ports, func(port string) bool { return l.mu.ports[port] > 0 })
	}
	match := func(o origin) bool { return slices.Contains(ports, o.port) }
	for !l.tryReserve(none) && !l.evict(match, nil) {
		if !l.waitForRoom(ctx.Done()) {
			return
		}
	}
}

// EvictFromAddr is like EvictFromPorts, but for the connection limit of nc's address. It never
// waits, because that would delay the connections behind nc.
func (l *Limiter) EvictFromAddr(nc net.Conn, ports []string) {
	from := peerNetwork(nc)
	l.evict(func(o origin) bool { return o.network == from && slices.Contains(ports, o.port) }, nil)
}

func (l *Limiter) fitsLocked(more int, small bool) bool {
	if small {
		return l.mu.bytes+more <= l.size.bytes
	}
	return l.mu.bytes+more <= l.size.bytes/8*7
}

// makeRoom evicts connections other than own until reserve, which runs under the lock, succeeds.
func (l *Limiter) makeRoom(stop <-chan struct{}, reserve func() bool, own *Slot) bool {
	for !l.tryReserve(reserve) {
		if !l.evict(func(origin) bool { return true }, own) && !l.waitForRoom(stop) {
			return false
		}
	}
	return true
}

func (l *Limiter) tryReserve(reserve func() bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return reserve()
}

func (l *Limiter) waitForRoom(stop <-chan struct{}) bool {
	timer := time.NewTimer(retryInterval)
	defer timer.Stop()
	select {
	case <-l.freed:
	case <-timer.C:
	case <-stop:
		return false
	}
	return true
}

// evict closes one unauthenticated connection of the matching origins, if any may be evicted.
func (l *Limiter) evict(match func(origin) bool, own *Slot) bool {
	l.mu.Lock()
	now := time.Now()
	if now.Sub(l.mu.closedAt) > shortageDuration {
		l.mu.silenceLimit = maxSilenceLimit
	}
	s := l.nextToEvictLocked(now, match, own)
	if s == nil {
		l.mu.Unlock()
		return false
	}
	held, closeConn, warn := s.share.slots, s.close, now.Sub(l.mu.warnedAt) > shortageDuration
	if warn {
		l.mu.warnedAt = now
	}
	lost := silenceLimitDecrease * time.Duration(max(1, s.bytes/TLSCost.Base))
	l.mu.closedAt, l.mu.silenceLimit = now, max(minSilenceLimit, l.mu.silenceLimit-lost)
	s.releaseLocked()
	l.mu.Unlock()

	close(s.evicted)
	closeConn()
	l.closed.WithLabelValues(s.origin.port).Inc()
	if l.onEvict != nil {
		l.onEvict(s.origin.port, s.origin.network)
	}
	if warn {
		l.log.Warn("too many unauthenticated connections; closing those that have been idle the longest",
			"port", s.origin.port, "host", s.origin.network, "connections", held)
	}
	return true
}

// nextToEvictLocked returns the connection that is furthest past its time limit, or nil if none is
// past it.
func (l *Limiter) nextToEvictLocked(now time.Time, match func(origin) bool, own *Slot) (victim *Slot) {
	origins, bytes := 0, 0
	for o, share := range l.mu.shares {
		if match(o) {
			origins, bytes = origins+1, bytes+share.bytes
		}
	}
	most, mean := time.Duration(-1), bytes/max(1, origins)
	for _, s := range l.mu.slots {
		overdue := now.Sub(s.acquiredAt) - maxSlotAge
		if !s.since.IsZero() && 2*s.share.bytes >= mean {
			overdue = max(overdue, s.waited+now.Sub(s.since)-s.allowedSilence(l.mu.silenceLimit))
		}
		if overdue > most && s != own && match(s.origin) {
			victim, most = s, overdue
		}
	}
	return victim
}

// peerNetwork returns a peer's address. For IPv6 it returns the /64 network, since one host has all
// its addresses.
func peerNetwork(nc net.Conn) netip.Addr {
	tcp, ok := nc.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	addr := tcp.AddrPort().Addr().Unmap()
	if addr.Is6() && !addr.IsLoopback() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}

// ResetConn closes a connection with a TCP reset, so that its client retries immediately. Some
// clients interpret an orderly close before their first response as a configuration error.
func ResetConn(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // without it, the close is an orderly one
	}
	_ = nc.Close() // the connection is being dropped, so the error does not matter
}
