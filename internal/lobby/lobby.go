// Package lobby bounds what connections hold before they have logged in, on all ports together.
//
// Each such connection has a seat, which is charged with its descriptor and an estimate of its
// memory. While there is room, nothing else happens. When there is none, the newcomer is not turned
// away, because a crowd would then lock everybody out. It waits in the accept loop, and the seat
// that has waited longest for its peer is closed, among the addresses that hold more than their
// share of a port. An honest client answers within a round trip, so it also gets through a crowd
// from its own address.
//
// Thousands of honest clients that connect at once look like a crowd, but they log in. So the
// lobby's patience shrinks with each seat that it closes, and grows with each login.
package lobby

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
	// DefaultBytes leaves room for the collector: a full lobby takes about twice as much RSS.
	DefaultBytes = 20 << 20
	// spareSeats of each port are given even when the lobby is full, so that a crowd on one port
	// never delays another.
	spareSeats = 8
	// A claim that leaves a seat below smallSeat may use the last eighth of the lobby. Logins that
	// have begun can thus finish.
	smallSeat = 256 << 10

	// The patience is how long a peer may be silent while others wait for a seat. The kernel's
	// queue of some thousand connections moves by one lobby in that time. A client's first bytes
	// need no round trip, and arrive while it stands in that queue.
	maxPatience   = 500 * time.Millisecond
	minPatience   = 15 * time.Millisecond
	minRoundTrip  = 100 * time.Millisecond // the least for a peer that has been answered
	lostPatience  = 2 * time.Millisecond   // with each closed seat; a large one counts as several
	wonPatience   = 8 * time.Millisecond   // with each login
	shortageLasts = 10 * time.Second       // after the last closed seat; also the pause between warnings
	// overstay is the age from which a seat may be closed, whatever its state and its share.
	overstay = 5 * time.Second
	// retryPause is how often a claim that waits looks for a seat to close.
	retryPause = 5 * time.Millisecond
)

// Options configures a Lobby. The zero value gives the defaults.
type Options struct {
	Bytes    int                   // 0: DefaultBytes
	Seats    int                   // descriptors; 0: as many as Bytes allows
	Logger   *slog.Logger          // nil: discarded
	Registry prometheus.Registerer // nil: metrics are not registered
}

// Lobby is the connections of one broker that have not logged in. It runs no goroutine.
type Lobby struct {
	size   usage
	log    *slog.Logger
	closed *prometheus.CounterVec
	freed  chan struct{} // capacity 1: a seat was given up

	mu struct {
		sync.Mutex
		seats    []*Seat
		bytes    int
		shares   map[origin]*share
		growing  map[string]chan struct{} // a token for the one seat of a port that makes room to grow
		ports    map[string]int           // seats
		admitted usage                    // HTTP requests that have logged in; it has the same bound again

		patience           time.Duration
		closedAt, warnedAt time.Time
	}
}

type usage struct{ seats, bytes int }

// share is what an origin holds.
type share struct {
	usage
	growing chan struct{} // a token for its one place in the port's line of seats that grow
}

// origin is who gets a share.
type origin struct {
	port    string
	network netip.Addr
}

// New makes an empty lobby.
func New(o Options) *Lobby {
	l := &Lobby{
		log:   cmp.Or(o.Logger, slog.New(slog.DiscardHandler)),
		freed: make(chan struct{}, 1),
	}
	l.size.bytes = cmp.Or(o.Bytes, DefaultBytes)
	l.size.seats = cmp.Or(o.Seats, l.size.bytes)
	l.mu.shares, l.mu.ports = map[origin]*share{}, map[string]int{}
	l.mu.growing = map[string]chan struct{}{}
	l.register(o.Registry)
	return l
}

// Enter seats a connection that was accepted on a port. It waits while the lobby is full of seats
// that may not be closed yet; if ctx ends first, it closes the connection.
func (l *Lobby) Enter(ctx context.Context, port string, nc net.Conn, cost Cost) (*Seat, error) {
	s := &Seat{lobby: l, origin: origin{port, network(nc)}, cost: cost, evicted: make(chan struct{})}
	s.close = func() { Reset(nc) }
	sit := func() bool {
		full := len(l.mu.seats) >= l.size.seats || !l.fitsLocked(cost.Base, false)
		if full && l.mu.ports[port] >= spareSeats {
			return false
		}
		s.sitLocked()
		return true
	}
	if !l.makeRoom(ctx.Done(), sit, nil) {
		Reset(nc)
		return nil, ctx.Err()
	}
	return s, nil
}

// Displace closes a seat on one of the ports, for a limit of connections that the caller keeps. It
// waits until one may be closed, and returns at once if they have none.
func (l *Lobby) Displace(ctx context.Context, ports []string) {
	none := func() bool {
		return !slices.ContainsFunc(ports, func(port string) bool { return l.mu.ports[port] > 0 })
	}
	match := func(o origin) bool { return slices.Contains(ports, o.port) }
	for !l.try(none) && !l.evict(match, nil) {
		if !l.pause(ctx.Done()) {
			return
		}
	}
}

// DisplaceFrom is Displace for a limit of nc's address. It never waits, because others would wait
// behind it.
func (l *Lobby) DisplaceFrom(nc net.Conn, ports []string) {
	from := network(nc)
	l.evict(func(o origin) bool { return o.network == from && slices.Contains(ports, o.port) }, nil)
}

func (l *Lobby) fitsLocked(more int, small bool) bool {
	if small {
		return l.mu.bytes+more <= l.size.bytes
	}
	return l.mu.bytes+more <= l.size.bytes/8*7
}

// makeRoom closes seats other than own until claim, which runs under the lock, succeeds.
func (l *Lobby) makeRoom(stop <-chan struct{}, claim func() bool, own *Seat) bool {
	for !l.try(claim) {
		if !l.evict(func(origin) bool { return true }, own) && !l.pause(stop) {
			return false
		}
	}
	return true
}

func (l *Lobby) try(claim func() bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return claim()
}

func (l *Lobby) pause(stop <-chan struct{}) bool {
	timer := time.NewTimer(retryPause)
	defer timer.Stop()
	select {
	case <-l.freed:
	case <-timer.C:
	case <-stop:
		return false
	}
	return true
}

// evict closes one seat of the origins that match, if one may be closed.
func (l *Lobby) evict(match func(origin) bool, own *Seat) bool {
	l.mu.Lock()
	now := time.Now()
	if now.Sub(l.mu.closedAt) > shortageLasts {
		l.mu.patience = maxPatience
	}
	s := l.victimLocked(now, match, own)
	if s == nil {
		l.mu.Unlock()
		return false
	}
	held, closeSeat, warn := s.share.seats, s.close, now.Sub(l.mu.warnedAt) > shortageLasts
	if warn {
		l.mu.warnedAt = now
	}
	lost := lostPatience * time.Duration(max(1, s.bytes/TLS.Base))
	l.mu.closedAt, l.mu.patience = now, max(minPatience, l.mu.patience-lost)
	s.leaveLocked()
	l.mu.Unlock()

	close(s.evicted)
	closeSeat()
	l.closed.WithLabelValues(s.origin.port).Inc()
	if warn {
		l.log.Warn("too many connections have not logged in: closing those that are silent longest",
			"port", s.origin.port, "host", s.origin.network, "connections", held)
	}
	return true
}

// victimLocked returns the seat that is most overdue, or nil if none is.
func (l *Lobby) victimLocked(now time.Time, match func(origin) bool, own *Seat) (victim *Seat) {
	origins, bytes := 0, 0
	for o, share := range l.mu.shares {
		if match(o) {
			origins, bytes = origins+1, bytes+share.bytes
		}
	}
	most, mean := time.Duration(-1), bytes/max(1, origins)
	for _, s := range l.mu.seats {
		overdue := now.Sub(s.entered) - overstay
		if !s.since.IsZero() && 2*s.share.bytes >= mean {
			overdue = max(overdue, s.waited+now.Sub(s.since)-s.allowed(l.mu.patience))
		}
		if overdue > most && s != own && match(s.origin) {
			victim, most = s, overdue
		}
	}
	return victim
}

// network is the address of a peer, or its /64 with IPv6, where one host has all of those.
func network(nc net.Conn) netip.Addr {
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

// Reset closes a connection so that its client tries again at once. Some take an orderly close
// before their first response for a wrong configuration.
func Reset(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // without it, the close is an orderly one
	}
	_ = nc.Close() // nothing is lost that the peer was promised
}
