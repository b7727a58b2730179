package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Dial opens a stream to a broker. Errors: *ConnRefusedError, *UnreachableError, *IdentityError.
func (l *Transport) Dial(ctx context.Context, to metadata.BrokerID, kind byte) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	for {
		r, ok := l.routeTo(to)
		if !ok {
			return nil, &UnreachableError{Broker: to}
		}
		s, err := l.connectBroker(ctx, to, r, kind)
		if errors.Is(err, errAddressChanged) {
			continue
		}
		l.noteDial(r.addr, err)
		if err != nil {
			return nil, l.dialError(to, r.addr, err)
		}
		l.recordHandshake(to, s.peer.Incarnation, s.peer.Level)
		return &monitoredConn{Conn: s.conn, socket: s.socket, transport: l, to: to, incarnation: s.peer.Incarnation}, nil
	}
}

// errNoBrokerID rejects a process that has no broker id yet. It may turn out to be a different
// broker, and the stream would then stay connected to the wrong one.
var errNoBrokerID = errors.New("the process at this address is still starting and has no broker id yet")

// connectBroker is like connect, but verifies that the expected broker responds. A stale DNS record
// may lead to another broker that has been given the old IP address. In that case, connectBroker
// tries the address from Options.Locate.
func (l *Transport) connectBroker(ctx context.Context, to metadata.BrokerID, r route, kind byte) (dialResult, error) {
	try := func(dial dialFunc) (dialResult, error) {
		s, err := l.connect(ctx, r.addr, kind, dial)
		switch anonymous := s.peer.Incarnation.IsZero(); {
		case err != nil, anonymous && kind == RaftStream: // a Raft stream names the server that it is for
		case anonymous:
			err = errors.Join(errNoBrokerID, s.conn.Close())
		case s.peer.Broker != to:
			err = errors.Join(&IdentityError{Want: BrokerIdentity{Broker: to}, Have: s.peer, Reason: fmt.Sprintf(
				"found broker %d at %s instead of broker %d", s.peer.Broker, r.addr, to)}, s.conn.Close())
		}
		return s, err
	}
	s, err := try(func(ctx context.Context, _ string) (net.Conn, error) { return l.dialUnlessMoved(ctx, to, r) })
	if err == nil || s.ip == "" || r.located == "" || s.ip == r.located {
		return s, err
	}
	_, port, _ := net.SplitHostPort(r.addr) // it has just been dialled
	fallback := net.JoinHostPort(r.located, port)
	s, again := try(func(ctx context.Context, _ string) (net.Conn, error) {
		return asFallback(fallback, l.dialOne)(ctx, fallback)
	})
	if again != nil {
		return s, err
	}
	return s, nil
}

// DialAddr opens a stream to addr and returns the peer's identity.
func (l *Transport) DialAddr(ctx context.Context, addr string, kind byte) (net.Conn, BrokerIdentity, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	s, err := l.connect(ctx, addr, kind, l.dialTCP)
	l.noteDial(addr, err)
	if err != nil {
		return nil, s.peer, l.dialError(metadata.NoBroker, addr, err)
	}
	return s.conn, s.peer, nil
}

// IsListening reports whether a broker's port accepts a TCP connection. The kernel accepts
// connections even for a process that gets no CPU time.
func (l *Transport) IsListening(ctx context.Context, id metadata.BrokerID) bool {
	addr, ok := l.o.Addr(id)
	if !ok {
		return false
	}
	c, err := l.dialTCP(ctx, addr)
	if err == nil {
		_ = c.Close() // nothing was written
	}
	return err == nil
}

// dialError classifies a failed dial. It records a refused connection as evidence of a process exit.
func (l *Transport) dialError(to metadata.BrokerID, addr string, err error) error {
	l.metrics.dialFailures.Inc()
	l.redialProbes(to, err)
	switch {
	case errors.As(err, new(*IdentityError)):
		return err
	case errors.Is(err, syscall.ECONNREFUSED):
		l.recordRefusedDial(to)
		return &ConnRefusedError{Broker: to, Addr: addr, Err: err}
	}
	return &UnreachableError{Broker: to, Addr: addr, Err: err}
}

// dialResult is a newly dialled stream. After a failure, ip and peer are set if the dial got that
// far.
type dialResult struct {
	conn   net.Conn
	socket *socket
	ip     string
	peer   BrokerIdentity
}

// connect dials and performs the handshake. A peer that aborts the TLS handshake, as it may in a
// flood of connections, looks like a peer without TLS. With AllowPlain, it is then dialed again in
// plain text.
func (l *Transport) connect(ctx context.Context, addr string, kind byte, dial dialFunc) (dialResult, error) {
	s, err := l.connectOnce(ctx, addr, kind, dial, l.o.TLS != nil)
	if l.o.AllowPlain && errors.Is(err, errNoTLS) {
		return l.connectOnce(ctx, addr, kind, dial, false)
	}
	return s, err
}

func (l *Transport) connectOnce(ctx context.Context, addr string, kind byte, dial dialFunc, secure bool) (dialResult, error) {
	nc, err := dial(ctx, addr)
	if err != nil {
		return dialResult{}, err
	}
	if !l.registerConn(nc) {
		return dialResult{}, errors.Join(net.ErrClosed, nc.Close())
	}
	defer l.unregisterConn(nc)
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) }) // ends the read below
	c := nc
	if secure {
		c, err = l.dialTLS(nc, addr)
	}
	var peer BrokerIdentity
	if err == nil {
		peer, err = l.dialHandshake(c, kind)
	}
	if !stop() {
		err = errors.Join(ctx.Err(), err) // report the cancellation, not just the read timeout
	}
	if err == nil {
		err = c.SetDeadline(time.Time{})
	}
	if err == nil {
		err = l.trackTLSConn(c)
	}
	ip, _, _ := net.SplitHostPort(nc.RemoteAddr().String())
	if err != nil {
		return dialResult{ip: ip, peer: peer}, errors.Join(err, nc.Close())
	}
	return dialResult{c, l.watchSocket(nc, peer), ip, peer}, nil
}

// monitoredConn is a stream that notifies the transport when it breaks, unless this side closed it.
type monitoredConn struct {
	net.Conn
	socket      *socket
	transport   *Transport
	to          metadata.BrokerID
	incarnation uuid.UUID
	closed      atomic.Bool
}

// Close closes the stream without reporting it as broken.
func (w *monitoredConn) Close() error {
	w.closed.Store(true)
	return w.Conn.Close()
}

func (w *monitoredConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	return n, w.reportIfBroken(err)
}

func (w *monitoredConn) Write(b []byte) (int, error) {
	n, err := w.Conn.Write(b)
	return n, w.reportIfBroken(err)
}

// Drained reports whether the socket's send buffer is known to be empty, so that a small write
// cannot block.
func (w *monitoredConn) Drained() bool {
	state, err := w.socket.state()
	return err == nil && state.drained
}

// reportIfBroken records a broken connection and returns err. If the transport itself has reset the
// socket, it only returns the reason for the reset, which is no evidence that the peer's process
// has exited.
func (w *monitoredConn) reportIfBroken(err error) error {
	if err == nil || w.closed.Load() {
		return err
	}
	if cause := w.socket.cause.Load(); cause != nil {
		return *cause
	}
	if slow, ok := errors.AsType[net.Error](err); !ok || !slow.Timeout() {
		w.transport.recordBrokenConn(w.to, w.incarnation)
	}
	return err
}
