package transport

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/deadpeer"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vnet"
)

// A machine that crashes or is cut off does not close its connections. TCP retransmits to it for a
// quarter of an hour, with a backoff that can leave a connection stalled for up to two minutes
// after the network has recovered. So the transport watches the socket of every stream, dialled or
// accepted, regardless of who reads it. It resets the socket when the peer's process has been
// replaced, or when the peer's kernel has stopped acknowledging data. Callers then dial again.
// Detection takes about 4 seconds, or about 7 seconds on an idle connection.
//
// Call timeouts cannot serve this purpose, because they also expire for a peer that is paused or
// waiting for its disk. Nor can TCP_USER_TIMEOUT, which fires when such a peer's receive window
// stays full.

const (
	// ackTimeout lets TCP retransmit four times, so that a lossy network seldom reaches it. The
	// fifth time would come three seconds later.
	ackTimeout    = 3500 * time.Millisecond
	watchInterval = 500 * time.Millisecond
)

var (
	errUnacknowledged = fmt.Errorf("the peer has not acknowledged any data for %s", ackTimeout)
	errReplaced       = errors.New("the peer has restarted")
)

// sendState is what the kernel knows about the sending side of a socket. The zero value gives no
// reason to end it.
type sendState struct {
	known      bool          // the operating system reports these values
	ended      bool          // the peer has closed the connection, or the kernel has aborted it
	waiting    bool          // data or repeated probes await their acknowledgement
	drained    bool          // the peer has acknowledged all that was written
	acked      uint64        // bytes that the peer has acknowledged so far
	resent     uint32        // packets retransmitted so far
	windowOpen bool          // the peer is known to have room for more
	sinceAck   time.Duration // since the last acknowledgement, even one of no new bytes
}

// ackWatch decides from successive states of a socket whether its peer is dead.
type ackWatch struct {
	acked uint64
	since time.Time // when the socket was first seen waiting at acked; zero if not waiting
}

func (w *ackWatch) lost(s sendState, now time.Time) bool {
	switch {
	case !s.waiting:
		*w = ackWatch{}
		return false
	case w.since.IsZero() || s.acked != w.acked:
		*w = ackWatch{s.acked, now}
	}
	// A peer with a full receive window only needs to send acknowledgements. A peer with an open
	// window must accept new bytes: on a path with a wrong MTU, it would acknowledge small packets
	// indefinitely while large ones are dropped.
	return now.Sub(w.since) >= ackTimeout && (s.windowOpen || s.sinceAck >= ackTimeout)
}

// socket is the TCP connection below a stream whose handshake has succeeded.
type socket struct {
	conn  net.Conn
	tcp   *net.TCPConn // conn, or nil if that is not a real socket
	peer  metadata.Member
	acks  ackWatch              // used only by watchSockets
	cause atomic.Pointer[error] // why the transport reset the socket
}

// state returns the socket's send state, and fails once the socket is closed. That error is how the
// transport learns that an accepted socket was closed, because those are handed out unwrapped for
// sendfile.
func (s *socket) state() (state sendState, err error) {
	if r, ok := s.conn.(vnet.SendStateReporter); ok {
		state = sendState{known: true, windowOpen: true}
		state.acked, state.waiting, state.ended, err = r.SendState()
		state.drained = !state.waiting
		return state, err
	}
	err = s.control(func(fd uintptr) { state = readSendState(fd) })
	return state, err
}

func (s *socket) control(f func(fd uintptr)) error {
	if s.tcp == nil {
		return errors.ErrUnsupported
	}
	raw, err := s.tcp.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}

// isOpen reports whether a request on the socket could still get a response.
func (s *socket) isOpen() bool {
	state, err := s.state()
	return err == nil && !state.ended && s.cause.Load() == nil
}

// watchSocket enables dead peer detection for a connection.
func (l *Transport) watchSocket(c net.Conn, peer BrokerIdentity) *socket {
	s := &socket{conn: c, peer: metadata.Member{Broker: peer.Broker, Incarnation: peer.Incarnation}}
	if s.tcp, _ = c.(*net.TCPConn); s.tcp != nil {
		_ = s.tcp.SetKeepAliveConfig(deadpeer.KeepAlive) // if the system does not support an option, its default applies
		_ = s.control(func(fd uintptr) {                 // a closed socket needs no limit
			if !readSendState(fd).known {
				deadpeer.LimitRetransmission(fd) // for systems that report no acknowledgements
			}
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.sockets[s] = struct{}{}
	return s
}

func (l *Transport) watchedSockets() []*socket {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.mu.sockets))
}

// watchSockets resets the sockets whose peer is dead, and stops tracking closed ones, until the
// transport stops.
func (l *Transport) watchSockets() {
	for timeutil.Sleep(l.stop, timeutil.UntilTick(time.Now(), watchInterval)) {
		for _, s := range l.watchedSockets() {
			now := time.Now()
			if state, err := s.state(); err != nil {
				l.mu.Lock()
				delete(l.mu.sockets, s)
				l.mu.Unlock()
			} else if s.acks.lost(state, now) {
				l.reset(s, errUnacknowledged)
			}
		}
	}
}

// DisconnectIncarnation resets all streams to and from a process that a newer incarnation has
// replaced.
func (l *Transport) DisconnectIncarnation(old metadata.Member) {
	for _, s := range l.watchedSockets() {
		if s.peer == old {
			l.reset(s, errReplaced)
		}
	}
}

// reset aborts a connection and discards its unsent bytes, so that no stale request arrives after a
// network partition heals. It does not wait, because closing waits for any sendfile in progress,
// whose disk may hang.
func (l *Transport) reset(s *socket, cause error) {
	if s.cause.CompareAndSwap(nil, &cause) {
		l.o.Logger.Debug("cluster port: connection ended", "broker", s.peer.Broker, "reason", cause)
		l.spawn(func() { preauth.ResetConn(s.conn) })
	}
}
