// Package transport implements the cluster port, the single TCP port on which brokers talk to each
// other. It carries Raft, internal requests in Kafka's framing, join requests and requests of the
// web console.
//
// Each connection, called a stream, begins with a handshake in which the dialer sends the kind of
// stream and both sides exchange their BrokerIdentity. Except on join streams, both sides check
// that they belong to the same cluster. Transport.Listener returns the accepted streams of one
// kind.
//
// Transport.Call pipelines requests over one shared control connection for each broker, and a
// Client has a dedicated connection. The transport also detects that a peer's process has exited
// (see peerState), and resets the connections to a machine that has stopped acknowledging data (see
// ackWatch).
package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/promutil"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vnet"
)

// Kinds of streams: the first byte that a dialer sends.
const (
	RaftStream  byte = 'R' // hashicorp/raft's own protocol
	KafkaStream byte = 'K' // requests in Kafka's framing, between members
	JoinStream  byte = 'J' // requests from a node that is not a member yet; only its cluster level is checked

	ConsoleStream byte = 'C' // requests of a user of the web console, between members
)

const (
	// handshakeTimeout bounds everything before the first request: connecting, TLS and the
	// handshake.
	handshakeTimeout = 2 * time.Second
	// dispatchTimeout is how long an accepted stream waits for the listener of its kind to accept
	// it.
	dispatchTimeout = 5 * time.Second
	// The bounds of the accept loop's backoff, for example while the process has no file
	// descriptors left.
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

// Options configures a Transport.
type Options struct {
	Net      vnet.Net     // nil: the real network
	Listener net.Listener // closed by Run
	// Identity returns this process's current identity. It must not block.
	Identity func() BrokerIdentity
	// Check, if set, may reject a peer that the transport would otherwise accept. It is called on
	// both sides, except for a JoinStream, and must not block.
	Check func(peer BrokerIdentity, kind byte) error
	// Addr returns the address of a broker's cluster port.
	Addr func(metadata.BrokerID) (string, bool)
	// Locate, if set, returns a fallback IP address for HOST:PORT, or "". That address is dialled
	// if the name does not resolve or its addresses do not respond.
	Locate func(addr string) string
	// TLS returns the configuration for a new connection in either direction; nil: plain text.
	TLS func() *tls.Config
	// AllowPlain also accepts brokers without TLS, and dials in plain text those that do not speak it.
	AllowPlain bool
	Preauth    *preauth.Limiter      // bounds the incoming handshakes; nil: the transport creates its own limiter
	Logger     *slog.Logger          // nil: discarded
	Registry   prometheus.Registerer // nil: metrics are not registered
}

// Transport accepts connections on the cluster port and dials other brokers. Its methods may be
// called from any goroutine.
type Transport struct {
	o       Options
	kinds   map[byte]*atomic.Pointer[kindListener]
	metrics *metrics
	stop    chan struct{}
	work    sync.WaitGroup

	failures   dialFailures
	tlsConns   tlsConnSet
	levelCheck atomic.Pointer[func(metadata.Member, metadata.ClusterLevel) error]

	mu struct {
		sync.Mutex
		stopped       bool
		conns         map[net.Conn]struct{} // connections that were not handed out; Run closes them
		sockets       map[*socket]struct{}  // see watchSocket
		controls      map[controlKey]*controlConn
		kept          map[metadata.BrokerID]chan struct{} // the brokers of KeepConnected; closing the channel ends the redialling
		peers         map[metadata.BrokerID]*peerState
		onProcessExit []func(metadata.BrokerID, uuid.UUID)

		warned      map[string]bool // warnings logged since warnedSince
		warnedSince time.Time
	}
}

// New returns a Transport. It starts nothing.
func New(o Options) *Transport {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Preauth == nil {
		o.Preauth = preauth.New(preauth.Options{Logger: o.Logger})
	}
	l := &Transport{o: o, stop: make(chan struct{}), metrics: newMetrics()}
	l.kinds = map[byte]*atomic.Pointer[kindListener]{}
	for _, kind := range []byte{RaftStream, KafkaStream, JoinStream, ConsoleStream} {
		l.kinds[kind] = new(atomic.Pointer[kindListener])
		l.ReopenListener(kind)
	}
	l.mu.conns = map[net.Conn]struct{}{}
	l.mu.sockets = map[*socket]struct{}{}
	l.mu.controls = map[controlKey]*controlConn{}
	l.mu.kept = map[metadata.BrokerID]chan struct{}{}
	l.mu.peers = map[metadata.BrokerID]*peerState{}
	return l
}

// Run accepts and maintains connections until ctx ends. It then closes all except those that it has handed out.
func (l *Transport) Run(ctx context.Context) error {
	if err := promutil.Register(l.o.Registry, l.metrics.collectors...); err != nil {
		return errors.Join(err, l.o.Listener.Close())
	}
	defer promutil.Unregister(l.o.Registry, l.metrics.collectors...)
	accepting := make(chan error, 1)
	l.spawn(func() { accepting <- l.accept(ctx) })
	l.spawn(l.watchSockets)
	var err error
	select {
	case <-ctx.Done():
	case err = <-accepting:
	}
	l.shutDown()
	if closed := l.o.Listener.Close(); !errors.Is(closed, net.ErrClosed) {
		err = errors.Join(err, closed)
	}
	l.work.Wait()
	return err
}

// shutDown rejects new work, and closes the listeners and connections.
func (l *Transport) shutDown() {
	l.mu.Lock()
	if l.mu.stopped {
		l.mu.Unlock()
		return
	}
	l.mu.stopped = true
	conns := slices.Collect(maps.Keys(l.mu.conns))
	l.mu.Unlock()
	close(l.stop)
	for _, k := range l.kinds {
		_ = k.Load().Close() // it cannot fail
	}
	for _, c := range conns {
		_ = c.Close() // the goroutine that reads the connection gets an error
	}
}

// spawn runs f on a goroutine that Run waits for. It returns false if the transport has stopped.
func (l *Transport) spawn(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.stopped {
		return false
	}
	l.work.Go(func() {
		f()
	})
	return true
}

// registerConn records a connection that the transport itself reads, so that Run closes it. It
// returns false if the transport has stopped.
func (l *Transport) registerConn(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.stopped {
		return false
	}
	l.mu.conns[c] = struct{}{}
	return true
}

// unregisterConn forgets a connection that was handed out or closed.
func (l *Transport) unregisterConn(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.mu.conns, c)
}

// accept accepts connections until the listener is closed.
func (l *Transport) accept(ctx context.Context) error {
	backoff, failures := timeutil.Backoff{First: minAcceptBackoff, Max: maxAcceptBackoff}, 0
	for {
		c, err := l.o.Listener.Accept()
		switch {
		case err == nil:
			failures = 0
			l.startHandshake(ctx, c)
		case l.isStopped():
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default:
			l.o.Logger.Warn("cannot accept connections on the cluster port", "err", err)
			timeutil.Sleep(l.stop, backoff.Delay(failures))
			failures++
		}
	}
}

func (l *Transport) isStopped() bool {
	select {
	case <-l.stop:
		return true
	default:
		return false
	}
}

// startHandshake starts the handshake on a connection, once the limit on unauthenticated
// connections allows it.
func (l *Transport) startHandshake(ctx context.Context, c net.Conn) {
	cost := preauth.PlaintextCost
	if l.o.TLS != nil {
		cost = preauth.TLSCost
	}
	slot, err := l.o.Preauth.Acquire(ctx, "cluster", c, cost)
	if err != nil {
		return // the transport is stopping, and the limiter has closed the connection
	}
	if !l.registerConn(c) || !l.spawn(func() { l.handshakeAndDispatch(c, slot) }) {
		slot.Release()
		_ = c.Close() // nothing was written
	}
}

// handshakeAndDispatch performs the handshake and passes the stream to the listener of its kind.
func (l *Transport) handshakeAndDispatch(nc net.Conn, slot *preauth.Slot) {
	defer slot.Release()
	limited := &preauth.Conn{Conn: nc, Slot: slot}
	c, peer, kind, err := l.acceptHandshake(limited)
	l.unregisterConn(nc)
	if err != nil {
		l.metrics.countRejection("greeting")
		l.o.Logger.Debug("cluster port: stream refused", "remote", nc.RemoteAddr(), "err", err)
		_ = nc.Close() // the handshake has already sent the rejection, if possible
		return
	}
	slot.MarkAuthenticated()
	l.watchSocket(nc, peer)
	if c == net.Conn(limited) {
		c = nc // sendfile needs the socket itself
	}
	l.metrics.accepted.WithLabelValues(string(kind)).Inc()
	k := l.kinds[kind].Load()
	t := time.NewTimer(dispatchTimeout)
	defer t.Stop()
	select {
	case k.conns <- c:
		return
	case <-k.closed:
	case <-t.C:
		l.metrics.countRejection("not served")
	}
	_ = c.Close() // nobody has begun to read
}

// Listener returns the listener for the accepted streams of one kind. Each call returns the same
// listener, until ReopenListener.
func (l *Transport) Listener(kind byte) net.Listener { return l.kinds[kind].Load() }

// ReopenListener replaces the listener of one kind, which its user has closed.
func (l *Transport) ReopenListener(kind byte) {
	l.kinds[kind].Store(&kindListener{addr: l.Addr(), conns: make(chan net.Conn), closed: make(chan struct{})})
}

// Addr is where the port listens.
func (l *Transport) Addr() net.Addr { return l.o.Listener.Addr() }

// kindListener is a net.Listener of one kind's streams.
type kindListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Accept implements net.Listener.
func (k *kindListener) Accept() (net.Conn, error) {
	select {
	case c := <-k.conns:
		return c, nil
	case <-k.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. The listeners for the other kinds of streams stay open.
func (k *kindListener) Close() error {
	k.once.Do(func() { close(k.closed) })
	return nil
}

// Addr implements net.Listener.
func (k *kindListener) Addr() net.Addr { return k.addr }

// Rejected peers retry many times a second, so warnings about them are rate-limited.
const (
	warnInterval = 10 * time.Second
	maxWarnings  = 32 // distinct warnings that are logged in one interval
)

// warnOnce logs a warning unless it was logged in this interval.
func (l *Transport) warnOnce(text string, err error) {
	key := text + err.Error()
	l.mu.Lock()
	if time.Since(l.mu.warnedSince) >= warnInterval {
		l.mu.warnedSince, l.mu.warned = time.Now(), map[string]bool{}
	}
	warn := !l.mu.warned[key] && len(l.mu.warned) < maxWarnings
	if warn {
		l.mu.warned[key] = true
	}
	l.mu.Unlock()
	if warn {
		l.o.Logger.Warn(text, "err", err)
	}
}
