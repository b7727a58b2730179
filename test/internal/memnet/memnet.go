// Package memnet is an in-memory network. It waits only on condition variables and timers, so the
// clock of a testing/synctest bubble can advance. It has no name resolution and no send window, so
// a write never blocks.
package memnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// Network connects processes. One lock guards all of it.
type Network struct {
	delay      time.Duration
	mu         sync.Mutex
	bound      map[binding]*socket
	open       map[*socket]bool
	cut        map[[2]netip.Addr]bool
	sent       map[[2]netip.Addr]int64         // bytes, by sender and receiver
	extraDelay map[[2]netip.Addr]time.Duration // added to delay
	lastPort   uint16
}

type binding struct {
	network string
	addr    netip.AddrPort
}

// New returns a network with the given one-way latency.
func New(delay time.Duration) *Network {
	return &Network{
		delay: delay, bound: map[binding]*socket{}, open: map[*socket]bool{}, cut: map[[2]netip.Addr]bool{},
		sent: map[[2]netip.Addr]int64{}, extraDelay: map[[2]netip.Addr]time.Duration{},
	}
}

// BytesSent returns the number of bytes that one machine has sent to another, without packet headers.
func (n *Network) BytesSent(from, to string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent[[2]netip.Addr{netip.MustParseAddr(from), netip.MustParseAddr(to)}]
}

// SetExtraDelay delays what one machine sends to another, in addition to the network's delay.
func (n *Network) SetExtraDelay(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.extraDelay[[2]netip.Addr{netip.MustParseAddr(from), netip.MustParseAddr(to)}] = d
}

// SetLinkDown cuts or restores the link between two machines. While it is cut, stream data is held
// back and datagrams are lost.
func (n *Network) SetLinkDown(a, b string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	x, y := netip.MustParseAddr(a), netip.MustParseAddr(b)
	n.cut[[2]netip.Addr{x, y}], n.cut[[2]netip.Addr{y, x}] = cut, cut
	for s := range n.open {
		s.changed.Broadcast()
	}
}

func (n *Network) isCut(a, b netip.AddrPort) bool { return n.cut[[2]netip.Addr{a.Addr(), b.Addr()}] }

// Process is a vnet.Net.
type Process struct {
	n    *Network
	ip   netip.Addr
	dead bool
}

// NewProcess returns a new process on the machine with that address.
func (n *Network) NewProcess(ip string) *Process { return &Process{n: n, ip: netip.MustParseAddr(ip)} }

// Kill closes all sockets of the processes atomically, and prevents them from opening new ones.
func (n *Network) Kill(processes ...*Process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range processes {
		p.dead = true
	}
	for s := range n.open {
		if s.p.dead {
			s.closeLocked()
		}
	}
}

// Listen implements vnet.Net.
func (p *Process) Listen(network, addr string) (net.Listener, error) { return p.bind(network, addr) }

// ListenPacket implements vnet.Net.
func (p *Process) ListenPacket(network, addr string) (net.PacketConn, error) {
	return p.bind(network, addr)
}

type port interface {
	net.Listener
	net.PacketConn
}

func (p *Process) bind(network, addr string) (port, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil || at.Addr() != p.ip {
		return nil, opError("listen", syscall.EADDRNOTAVAIL)
	}
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	if p.dead || p.n.bound[binding{network, at}] != nil {
		return nil, opError("listen", syscall.EADDRINUSE)
	}
	s := p.newSocket(at.Port())
	s.binding = binding{network, s.local}
	p.n.bound[s.binding] = s
	return s, nil
}

func (p *Process) newSocket(port uint16) *socket {
	if port == 0 {
		p.n.lastPort++
		port = p.n.lastPort | 1<<15
	}
	s := &socket{p: p, local: netip.AddrPortFrom(p.ip, port), changed: sync.NewCond(&p.n.mu)}
	p.n.open[s] = true
	return s
}

// DialContext implements vnet.Net. While the link is cut, it retries every second.
func (p *Process) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, opError("dial", err)
	}
	for backoff := 2 * p.n.delay; timeutil.Sleep(ctx.Done(), backoff); backoff = time.Second {
		if c, err := p.connect(to); c != nil || err != nil {
			return c, err
		}
	}
	return nil, opError("dial", ctx.Err())
}

// connect returns neither a connection nor an error if the link is cut.
func (p *Process) connect(to netip.AddrPort) (net.Conn, error) {
	p.n.mu.Lock()
	defer p.n.mu.Unlock()
	l := p.n.bound[binding{"tcp", to}]
	switch {
	case p.dead:
		return nil, opError("dial", syscall.ENETDOWN)
	case p.n.cut[[2]netip.Addr{p.ip, to.Addr()}]:
		return nil, nil
	case l == nil:
		return nil, opError("dial", os.NewSyscallError("connect", syscall.ECONNREFUSED))
	}
	near, far := p.newSocket(0), l.p.newSocket(to.Port())
	near.peer, far.peer = far, near
	l.deliver(arrival{conn: far})
	return near, nil
}

func opError(op string, err error) error { return &net.OpError{Op: op, Net: "tcp", Err: err} }
