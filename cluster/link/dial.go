package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
)

// keepAlive detects vanished hosts on streams that have no deadline.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}

// Dial opens a stream to a broker. Errors: *RefusedError, *UnreachableError, *IdentityError.
func (l *Link) Dial(ctx context.Context, to metadata.BrokerID, kind byte) (net.Conn, error) {
	addr, ok := l.o.Addr(to)
	if !ok {
		return nil, &UnreachableError{Broker: to}
	}
	c, peer, err := l.connect(ctx, addr, kind)
	if err == nil && !peer.Incarnation.IsZero() && peer.Broker != to {
		err = errors.Join(&IdentityError{Want: Hello{Broker: to}, Have: peer, Reason: fmt.Sprintf(
			"broker %d answers at %s, where broker %d was", peer.Broker, addr, to)}, c.Close())
	}
	l.noteDial(addr, err)
	if err != nil {
		return nil, l.dialError(to, addr, err)
	}
	l.recordHandshake(to, peer.Incarnation, peer.Level)
	return &monitoredConn{Conn: c, link: l, to: to, incarnation: peer.Incarnation}, nil
}

// DialAddr opens a stream to addr and returns the peer's identity.
func (l *Link) DialAddr(ctx context.Context, addr string, kind byte) (net.Conn, Hello, error) {
	c, peer, err := l.connect(ctx, addr, kind)
	l.noteDial(addr, err)
	if err != nil {
		return nil, peer, l.dialError(metadata.NoBroker, addr, err)
	}
	return c, peer, nil
}

// Listens reports whether a broker's port accepts a TCP connection. The kernel does that for a
// process that gets no CPU time, too.
func (l *Link) Listens(ctx context.Context, id metadata.BrokerID) bool {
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
func (l *Link) dialError(to metadata.BrokerID, addr string, err error) error {
	l.metrics.dialFailures.Inc()
	switch {
	case errors.As(err, new(*IdentityError)):
		return err
	case errors.Is(err, syscall.ECONNREFUSED):
		l.recordRefusedDial(to)
		return &RefusedError{Broker: to, Addr: addr, Err: err}
	}
	return &UnreachableError{Broker: to, Addr: addr, Err: err}
}

// connect dials and performs the handshake. A peer that aborts the TLS handshake, as it may in a
// flood of connections, looks like a peer without TLS. With AllowPlain, it is then dialed again in
// plain text.
func (l *Link) connect(ctx context.Context, addr string, kind byte) (net.Conn, Hello, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	c, peer, err := l.connectOnce(ctx, addr, kind, l.o.TLS != nil)
	if l.o.AllowPlain && errors.Is(err, errNoTLS) {
		return l.connectOnce(ctx, addr, kind, false)
	}
	return c, peer, err
}

func (l *Link) connectOnce(ctx context.Context, addr string, kind byte, secure bool) (net.Conn, Hello, error) {
	nc, err := l.dialTCP(ctx, addr)
	if err != nil {
		return nil, Hello{}, err
	}
	if !l.registerConn(nc) {
		return nil, Hello{}, errors.Join(net.ErrClosed, nc.Close())
	}
	defer l.unregisterConn(nc)
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) }) // ends the read below
	c := nc
	if secure {
		c, err = l.dialTLS(nc, addr)
	}
	var peer Hello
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
	if err != nil {
		return nil, peer, errors.Join(err, nc.Close())
	}
	return c, peer, nil
}

// monitoredConn is a stream that notifies the link when it breaks, unless this side closed it.
type monitoredConn struct {
	net.Conn
	link        *Link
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
	w.reportIfBroken(err)
	return n, err
}

func (w *monitoredConn) Write(b []byte) (int, error) {
	n, err := w.Conn.Write(b)
	w.reportIfBroken(err)
	return n, err
}

func (w *monitoredConn) reportIfBroken(err error) {
	var slow net.Error
	if err == nil || w.closed.Load() || errors.As(err, &slow) && slow.Timeout() {
		return
	}
	w.link.recordBrokenConn(w.to, w.incarnation)
}
