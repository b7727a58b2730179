package protocol

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// corkBytes is how many bytes of TLS records are collected for one system call. crypto/tls alone
// makes one call for each 16 KiB.
const corkBytes = 256 << 10

var corkPool = sync.Pool{New: func() any { return new([corkBytes]byte) }}

var (
	errPlainOnTLS = errors.New("plaintext connection to a TLS listener; the client needs security.protocol=SSL or SASL_SSL")
	errTLSOnPlain = errors.New("TLS connection to a plaintext listener; the client needs security.protocol=PLAINTEXT " +
		"or SASL_PLAINTEXT")
	// errNoKafkaClient is errPlainOnTLS for a peer whose first bytes are not a Kafka request, such
	// as a port check.
	errNoKafkaClient = fmt.Errorf("%w", errPlainOnTLS)
)

// tlsSocket lies between crypto/tls and the TCP connection. During the handshake it limits the CPU
// time that new connections use. Afterwards it reads without blocking, so that a waiting connection
// holds no frame buffer, and it combines records into large writes.
type tlsSocket struct {
	net.Conn
	tls   *tls.Conn
	owner *conn

	// Used by the reading goroutine only.
	handshaking bool
	received    bool // the peer has sent a byte
	hasSlot     bool // holds one of the slots in Server.handshakes
	fd          uintptr

	closing atomic.Bool

	mu struct { // the reader also writes: alerts and key updates
		sync.Mutex
		responding bool             // responses are being written
		cork       *[corkBytes]byte // collects TLS records for one write; nil unless corked
		n          int
		err        error
	}
}

// startTLS runs the handshake and takes the principal from the client's certificate, unless SASL follows.
func (c *conn) startTLS(security *Security) error {
	s := &tlsSocket{Conn: c.nc, owner: c, handshaking: true}
	s.tls = tls.Server(s, security.TLS())
	err := s.tls.Handshake()
	s.releaseSlot()
	s.handshaking = false
	c.preauthSlot().MarkResponded()

	who := *c.identity.Load()
	who.Principal, who.Mechanism = "", "SSL"
	if err != nil {
		// A peer that leaves without an alert is a port probe or a client that exits.
		if errors.Is(err, io.EOF) || closeReasonLabel(err) == "broken" || c.ctx.Err() != nil {
			return err
		}
		if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && header.Conn != nil {
			if header.RecordHeader[0] != 0 { // the size of a first request begins with a zero
				return c.authFailed(who, "", errNoKafkaClient)
			}
			return c.authFailed(who, "", errPlainOnTLS)
		}
		err = c.authFailed(who, "", fmt.Errorf("%w: %w", errHandshake, err))
		// Closing with unread bytes resets the connection, and the client may lose the alert.
		c.nc.SetReadDeadline(time.Now().Add(closeLinger))
		_, _ = io.CopyN(io.Discard, c.nc, chunkBytes)
		return err
	}
	c.tls.Store(s)
	c.frames.nc, c.frames.readSocket = s.tls, s.readDecrypted
	c.frames.tlsBuffered = tlsBytes
	c.replies.writer = responseWriter{nc: s.tls, tls: s, buffers: c.srv.memory.Buffers}

	if chain := s.tls.ConnectionState().PeerCertificates; len(chain) > 0 && security.SASL == nil {
		if who.Principal, err = security.Principal(chain[0]); err != nil {
			return c.authFailed(who, "", err)
		}
		c.markAuthenticated(who, "")
	}
	return nil
}

// readDecrypted behaves like readSocket. crypto/tls keeps half a record and passes EAGAIN on as a temporary error.
func (s *tlsSocket) readDecrypted(fd uintptr, dst []byte) (int, error) {
	s.fd = fd
	n, err := s.tls.Read(dst)
	if n > 0 {
		return n, nil // the next read repeats a lasting error
	}
	return 0, err
}

func (s *tlsSocket) Read(dst []byte) (int, error) {
	switch {
	case s.handshaking:
		return s.readHandshake(s.owner.ctx, dst)
	case s.owner.frames.raw == nil:
		return s.Conn.Read(dst)
	}
	n, err := readSocket(s.fd, dst)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return max(n, 0), err
}

// readHandshake reads bytes of the TLS handshake, and then takes one of the server's handshake
// slots, which limit concurrent cryptographic work. No slot is held while waiting for the peer.
func (s *tlsSocket) readHandshake(ctx context.Context, dst []byte) (int, error) {
	s.releaseSlot()
	preauthSlot := s.owner.preauthSlot()
	preauthSlot.MarkWaitingForPeer()
	n, err := s.Conn.Read(dst)
	if err != nil {
		return n, err
	}
	if err := preauthSlot.ChargeReceived(n); err != nil {
		return 0, err
	}
	preauthSlot.MarkProcessing()
	select {
	case s.owner.srv.handshakes <- struct{}{}:
		s.hasSlot = true
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if !s.received && s.owner.closedByPeer() { // the client has left: skip the costly signing
		return 0, io.EOF
	}
	s.received = true
	return n, nil
}

func (s *tlsSocket) releaseSlot() {
	if s.hasSlot {
		s.hasSlot = false
		<-s.owner.srv.handshakes
	}
}

func (s *tlsSocket) Write(record []byte) (int, error) {
	if s.handshaking {
		s.releaseSlot()
		s.owner.preauthSlot().MarkResponded()
		return s.Conn.Write(record)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch m := &s.mu; {
	case m.err != nil:
	case m.cork != nil:
		if m.n+len(record) > corkBytes {
			s.flushLocked()
		}
		m.n += copy(m.cork[m.n:], record)
	case m.responding:
		_, m.err = s.Conn.Write(record)
	case s.closing.Load():
		m.err = net.ErrClosed
		writeWithoutWaiting(s.owner.frames.raw, record)
	default: // not a response, so the server's stall check does not see it
		stalled := time.AfterFunc(s.owner.srv.opts.StallTimeout, func() { s.Conn.SetWriteDeadline(time.Now()) })
		_, m.err = s.Conn.Write(record)
		stalled.Stop()
	}
	return len(record), s.mu.err
}

func writeWithoutWaiting(raw syscall.RawConn, b []byte) {
	if raw != nil {
		_ = raw.Control(func(fd uintptr) { _, _ = writeMore(fd, b) }) // the close that follows pushes it out
	}
}

// cork marks the start of writing responses. If collect is set, their TLS records are buffered
// until uncork.
func (s *tlsSocket) cork(collect bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.responding = true
	if collect {
		s.mu.cork = corkPool.Get().(*[corkBytes]byte)
	}
}

func (s *tlsSocket) uncork() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.cork != nil {
		s.flushLocked()
		corkPool.Put(s.mu.cork)
	}
	s.mu.responding, s.mu.cork = false, nil
	return s.mu.err
}

func (s *tlsSocket) flushLocked() {
	if m := &s.mu; m.n > 0 && m.err == nil {
		_, m.err = s.Conn.Write(m.cork[:m.n])
	}
	s.mu.n = 0
}

// notifyClose sends close_notify if the socket has room. Without it, OpenSSL reports an ordinary close as an error.
func (s *tlsSocket) notifyClose() {
	s.closing.Store(true)
	s.Conn.SetWriteDeadline(time.Now()) // ends a write that is blocked
	_ = s.tls.CloseWrite()
}

// SetWriteDeadline keeps crypto/tls from extending the deadline of notifyClose.
func (s *tlsSocket) SetWriteDeadline(time.Time) error { return nil }
