package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// socket is a listener, a datagram port, or one end of a stream. A sender appends its bytes to the
// receiver's queue immediately. They become readable when their delay has passed and the link is
// not cut.
type socket struct {
	p        *Process
	local    netip.AddrPort
	binding  binding
	peer     *socket
	changed  *sync.Cond
	timer    *time.Timer
	queue    []arrival
	deadline time.Time
	acked    uint64
	closed   bool
}

// arrival carries bytes or a new connection. With neither, it marks the end of a stream.
type arrival struct {
	at    time.Time
	from  netip.AddrPort
	bytes []byte
	conn  *socket
}

func (s *socket) deliver(a arrival) {
	from := a.from
	if s.peer != nil {
		from = s.peer.local
	}
	delay := s.p.n.delay + s.p.n.extraDelay[[2]netip.Addr{from.Addr(), s.local.Addr()}]
	a.at = time.Now().Add(delay)
	s.queue = append(s.queue, a)
	if len(s.queue) == 1 {
		s.wakeAfter(delay)
	}
}

func (s *socket) send(to *socket, b []byte) {
	s.p.n.sent[[2]netip.Addr{s.p.ip, to.p.ip}] += int64(len(b))
	to.deliver(arrival{from: s.local, bytes: bytes.Clone(b)})
}

func (s *socket) wakeAfter(d time.Duration) {
	if s.timer == nil {
		s.timer = time.AfterFunc(d, s.wake)
	} else {
		s.timer.Reset(d)
	}
}

func (s *socket) isCut() bool { return s.peer != nil && s.p.n.isCut(s.local, s.peer.local) }

// await waits until the head of the queue has arrived.
func (s *socket) await() error {
	for {
		now, next := time.Now(), s.deadline
		switch {
		case s.closed:
			return opError("read", net.ErrClosed)
		case !next.IsZero() && !now.Before(next):
			return opError("read", os.ErrDeadlineExceeded)
		case len(s.queue) == 0 || s.isCut():
		case !now.Before(s.queue[0].at):
			return nil
		case next.IsZero() || s.queue[0].at.Before(next):
			next = s.queue[0].at
		}
		if !next.IsZero() {
			s.wakeAfter(next.Sub(now))
		}
		s.changed.Wait()
	}
}

func (s *socket) wake() {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	s.changed.Broadcast()
}

func (s *socket) take() (a arrival, err error) {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	if err = s.await(); err == nil {
		a, s.queue = s.queue[0], s.queue[1:]
	}
	return a, err
}

func (s *socket) Accept() (net.Conn, error) {
	a, err := s.take()
	if err != nil {
		return nil, err
	}
	return a.conn, nil
}

func (s *socket) ReadFrom(b []byte) (int, net.Addr, error) {
	a, err := s.take()
	return copy(b, a.bytes), net.UDPAddrFromAddrPort(a.from), err
}

func (s *socket) WriteTo(b []byte, addr net.Addr) (int, error) {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	to := addr.(*net.UDPAddr).AddrPort()
	if r := s.p.n.bound[binding{"udp", to}]; r != nil && !s.closed && !s.p.n.isCut(s.local, to) {
		s.send(r, b)
	}
	return len(b), nil
}

func (s *socket) Read(b []byte) (int, error) {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	if err := s.await(); err != nil {
		return 0, err
	}
	head := &s.queue[0]
	if head.bytes == nil {
		return 0, io.EOF
	}
	n := copy(b, head.bytes)
	if head.bytes = head.bytes[n:]; len(head.bytes) == 0 {
		s.queue = s.queue[1:]
	}
	return n, nil
}

func (s *socket) Write(b []byte) (int, error) {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	switch {
	case s.closed:
		return 0, opError("write", net.ErrClosed)
	case s.isCut():
	case s.peer.closed:
		return 0, opError("write", os.NewSyscallError("write", syscall.EPIPE))
	default:
		s.acked += uint64(len(b))
	}
	if len(b) > 0 {
		s.send(s.peer, b)
	}
	return len(b), nil
}

// SendState implements vnet.SendStateReporter.
func (s *socket) SendState() (acked uint64, waiting, ended bool, err error) {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	if s.closed {
		err = net.ErrClosed
	}
	cut := s.isCut()
	return s.acked, cut && len(s.peer.queue) > 0, !cut && s.peer.closed, err
}

func (s *socket) Close() error {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	s.closeLocked()
	return nil
}

func (s *socket) closeLocked() {
	if s.closed {
		return
	}
	s.closed = true
	delete(s.p.n.open, s)
	delete(s.p.n.bound, s.binding)
	s.changed.Broadcast()
	for _, a := range s.queue {
		if a.conn != nil {
			a.conn.closeLocked()
		}
	}
	if s.isCut() {
		s.peer.queue = nil // as after a reset
	}
	if s.peer != nil {
		s.peer.deliver(arrival{})
	}
}

func (s *socket) SetReadDeadline(t time.Time) error {
	s.p.n.mu.Lock()
	defer s.p.n.mu.Unlock()
	s.deadline = t
	s.changed.Broadcast()
	return nil
}

func (s *socket) SetDeadline(t time.Time) error    { return s.SetReadDeadline(t) }
func (s *socket) SetWriteDeadline(time.Time) error { return nil }
func (s *socket) Addr() net.Addr                   { return s.LocalAddr() }
func (s *socket) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(s.local) }
func (s *socket) RemoteAddr() net.Addr             { return s.peer.LocalAddr() }
