package clientauth

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/rawconn"
)

const (
	// rateLimitText is the only way to distinguish MSK's connection rate limit from wrong
	// credentials, because the error code is the same.
	rateLimitText = "Too many connects"
	// rateLimitBackoff is the delay that AWS recommends before a retry.
	rateLimitBackoff     = time.Second
	maxAuthResponseBytes = 1 << 20
)

// RateLimitError means that an MSK broker kept rate-limiting new connections until the
// authentication would have timed out.
type RateLimitError struct{}

func (RateLimitError) Error() string {
	return "the broker is rate-limiting new IAM connections: " + rateLimitText
}

// Temporary lets franz-go retry.
func (RateLimitError) Temporary() bool { return true }

// DialFunc opens a connection to a broker. It is the function type that kgo.Dialer takes.
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// RetryOnRateLimit returns a DialFunc whose connections retry an IAM authentication that MSK has
// rejected because of its rate limit for new connections. Each rejection calls onLimit. For other
// mechanisms it returns connect.
//
// The retry happens below franz-go, because any request can open a connection, and franz-go and its
// callers treat a failed authentication as final.
func (s Settings) RetryOnRateLimit(connect DialFunc, onLimit func()) DialFunc {
	if !s.usesIAM() {
		return connect
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := connect(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		open, cancel := context.WithCancel(context.WithoutCancel(ctx))
		c := &iamConn{onLimit: onLimit, cancel: cancel, closed: open.Done()}
		c.redial = func() (net.Conn, error) { return connect(open, network, addr) }
		c.mu.conn = conn
		return c, nil
	}
}

// iamConn records the requests of an authentication, so that it can replay them on a new
// connection. IAM authentication has no challenge, so the requests stay valid. The client must
// write each request in one call, and have no other request in flight during authentication.
type iamConn struct {
	redial  func() (net.Conn, error)
	onLimit func()
	cancel  context.CancelFunc
	closed  <-chan struct{}
	unread  bytes.Reader // the rest of the authentication response; used only by Read

	mu struct {
		sync.Mutex
		conn                net.Conn
		readBy              time.Time
		versions, handshake []byte   // the last requests of these kinds
		authRequests        [][]byte // all requests of an authentication whose last response is unread
	}
}

func (c *iamConn) Write(request []byte) (int, error) {
	if len(request) >= 6 {
		c.recordRequest(kmsg.Key(binary.BigEndian.Uint16(request[4:])), request)
	}
	return c.current().Write(request)
}

func (c *iamConn) recordRequest(key kmsg.Key, request []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch key {
	case kmsg.ApiVersions:
		c.mu.versions = slices.Clone(request)
	case kmsg.SASLHandshake:
		c.mu.handshake = slices.Clone(request)
	case kmsg.SASLAuthenticate:
		c.mu.authRequests = [][]byte{c.mu.versions, c.mu.handshake, slices.Clone(request)}
	}
}

func (c *iamConn) Read(p []byte) (int, error) {
	c.mu.Lock()
	conn, authRequests := c.mu.conn, c.mu.authRequests
	c.mu.authRequests = nil
	c.mu.Unlock()
	if authRequests != nil {
		resp, err := readFrame(conn)
		for err == nil && bytes.Contains(resp, []byte(rateLimitText)) {
			c.onLimit()
			resp, err = c.retryAuth(authRequests)
		}
		if err != nil {
			return 0, err
		}
		c.unread.Reset(resp)
	}
	if c.unread.Len() > 0 {
		return c.unread.Read(p)
	}
	return conn.Read(p)
}

// retryAuth backs off, replays the authentication on a new connection, and returns its last
// response.
func (c *iamConn) retryAuth(authRequests [][]byte) (resp []byte, _ error) {
	_ = c.current().Close() // the broker closes it too
	if !timeutil.Sleep(c.closed, rateLimitBackoff) {
		return nil, net.ErrClosed
	}
	if c.timeLeft() < rateLimitBackoff { // a timeout would hide the cause
		return nil, RateLimitError{}
	}
	conn, err := c.redial()
	if err == nil {
		err = c.use(conn)
	}
	for _, request := range authRequests {
		if err == nil {
			_, err = conn.Write(request)
		}
		if err == nil {
			resp, err = readFrame(conn)
		}
	}
	return resp, err
}

// readFrame reads a response with its size.
func readFrame(conn net.Conn) ([]byte, error) {
	size, err := (&rawconn.Conn{Conn: conn}).ReadSize()
	if err != nil {
		return nil, err
	}
	if size > maxAuthResponseBytes {
		return nil, errors.New("the authentication response is too large")
	}
	frame := make([]byte, 4+size)
	binary.BigEndian.PutUint32(frame, uint32(size))
	_, err = io.ReadFull(conn, frame[4:])
	return frame, err
}

func (c *iamConn) use(conn net.Conn) error {
	c.mu.Lock()
	c.mu.conn = conn
	err := conn.SetReadDeadline(c.mu.readBy)
	c.mu.Unlock()
	select {
	case <-c.closed: // Close may have seen the old connection
		return errors.Join(net.ErrClosed, conn.Close())
	default:
		return err
	}
}

func (c *iamConn) current() net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.conn
}

func (c *iamConn) timeLeft() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Until(c.mu.readBy)
}

func (c *iamConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.readBy = t
	return c.mu.conn.SetReadDeadline(t)
}

func (c *iamConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *iamConn) SetWriteDeadline(t time.Time) error { return c.current().SetWriteDeadline(t) }
func (c *iamConn) LocalAddr() net.Addr                { return c.current().LocalAddr() }
func (c *iamConn) RemoteAddr() net.Addr               { return c.current().RemoteAddr() }

func (c *iamConn) Close() error {
	c.cancel()
	return c.current().Close()
}
