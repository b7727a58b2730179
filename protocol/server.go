package protocol

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/promutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol/errorstats"
)

// Defaults of ServerOptions. The first two are Kafka's socket.request.max.bytes and connections.max.idle.ms.
const (
	DefaultMaxFrameBytes = 100 << 20
	DefaultIdleTimeout   = 10 * time.Minute
	DefaultStallTimeout  = 30 * time.Second
	DefaultMemoryBudget  = 64 << 20
	DefaultMaxInFlight   = 256
)

// ServerOptions configures a Server. A zero field takes its default above; a zero limit means unlimited.
type ServerOptions struct {
	APIs      []API
	Listeners []ListenerOptions
	Net       vnet.Net // nil: the real network

	NodeID    int32
	ClusterID func() string   // for ApiVersions v5; nil or "": not known, not checked
	Features  func() Features // for ApiVersions; nil: none

	MaxFrameBytes int           // of one request
	MemoryBudget  int64         // bytes of all frames together, if Memory is nil; a larger frame is read alone
	MaxInFlight   int           // pending requests per connection; at the limit, the socket is not read
	IdleTimeout   time.Duration // without a request, none in flight
	StallTimeout  time.Duration // for progress on a partial frame, and on a response while memory is short

	Memory  *memory.Budget   // shared with the rest of the broker; if nil, the server creates a budget
	Preauth *preauth.Limiter // shared like Memory; limits the unauthenticated connections

	MaxConnections      int
	OpenFileLimit       uint64 // see ConnectionLimits
	MaxConnectionsPerIP int
	ConnectionsPerIP    map[netip.Addr]int // overrides MaxConnectionsPerIP for these addresses

	Quotas Quotas // nil: none

	// OnConnections, if set, gets the number of open connections after each change, without a lock.
	OnConnections func(open int)

	// ErrorStats counts writes, rejected connections and failed authentications. OnErrors is called
	// with the errors of each response that has any, with topic ids resolved by TopicName. Each may
	// be nil.
	ErrorStats *errorstats.Counters
	OnErrors   func(*Call, []ResponseError)
	TopicName  func(uuid.UUID) string

	SendBufferBytes, ReceiveBufferBytes int // of sockets; 0: the system decides and adapts

	// Internal indicates that the server serves other brokers and not clients, so its APIs are not
	// checked against APISpecs. The metrics of such a server have their own names; pass the same
	// Registry.
	Internal bool

	Logger   *slog.Logger          // nil: discarded
	Registry prometheus.Registerer // nil: none
	Poison   bool                  // overwrite released frames, so that tests detect a use after release
}

// ListenerOptions is one address to serve. Listener takes precedence over Addr, which is listened on by NewServer.
type ListenerOptions struct {
	Name     string // unique: PLAINTEXT, INTERNAL, ...
	Addr     string // host:port; port 0 chooses one
	Listener net.Listener
	// ExtraHosts are further hosts on which to listen at the port of Addr.
	ExtraHosts []string

	// Security returns the current settings for TLS and SASL; nil: the listener has neither.
	Security func() *Security

	// Unlimited leaves this listener out of MaxConnections, as Kafka does for the inter-broker listener.
	Unlimited bool
}

// Features holds the feature levels that ApiVersions reports (KIP-584).
type Features struct {
	Supported      []Feature
	Finalized      []Feature // Max holds the finalized level
	FinalizedEpoch int64     // -1: not known
	Telemetry      bool      // clients are asked for their metrics
}

// Feature is a feature's range of levels.
type Feature struct {
	Name     string
	Min, Max int16
}

// Server accepts connections and serves the registered APIs on them.
type Server struct {
	opts      ServerOptions
	log       *slog.Logger
	table     *apiTable
	listeners []*listener
	memory    *memory.ServerPools
	buffers   *buffers
	metrics   *metrics
	started   time.Time
	nextID    atomic.Uint64

	preauthBuffers *buffers      // for unauthenticated connections; their pre-authentication slots are charged instead
	handshakes     chan struct{} // a slot for each TLS handshake that may compute; half of the cores stay free
	heavyQueue     *cpuHeavyQueue
	failureLines   logRateLimit
	limitLines     logRateLimit
	slowLines      logRateLimit
	users          userTable

	bigBodies       chan struct{} // a token for the one big body that may be decoded
	versionFallback *apiEntry     // responds to ApiVersions requests that are too new

	mu struct {
		sync.Mutex
		conns        map[*conn]struct{}
		watched      map[*watchedSession]struct{}
		perIP        map[netip.Addr]int
		perListener  map[string]int // see ConnectionLimits
		busiest      netip.Addr     // see busiestLocked
		busiestUntil time.Duration
		limited      int // connections that count for MaxConnections
	}
}

// listener is an open listener with its options.
type listener struct {
	ListenerOptions
	metrics *listenerMetrics
	exempt  bool // from all limits on connections
	open    int  // connections; guarded by Server.mu
}

// NewServer checks the table and opens the listeners; connections wait in the backlog until Run. Call Close on a server that
// is never run.
func NewServer(o ServerOptions) (*Server, error) {
	o.setDefaults()
	s := &Server{opts: o, log: o.Logger, started: time.Now()}
	s.mu.conns = map[*conn]struct{}{}
	s.mu.watched = map[*watchedSession]struct{}{}
	s.users.byLabel = map[string]userTotals{}
	s.mu.perIP = map[netip.Addr]int{}
	s.bigBodies = make(chan struct{}, 1)
	s.memory = o.Memory.Clients
	if o.Internal {
		s.memory = o.Memory.Brokers
	}
	s.buffers = newBuffers(s.memory.Requests, o.Poison)
	s.preauthBuffers = newPreauthBuffers(o.Poison)
	s.heavyQueue = newCPUHeavyQueue()
	s.handshakes = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))
	var err error
	if !o.Internal {
		err = checkAPIsSupported(o.APIs)
	}
	if err != nil {
		return nil, err
	}
	if s.table, err = newTable(append([]API{s.apiVersions()}, o.APIs...)); err != nil {
		return nil, err
	}
	s.metrics = newMetrics(s)
	s.versionFallback = s.newVersionFallback()
	if err := promutil.Register(o.Registry, s.metrics.collectors...); err != nil {
		return nil, err
	}
	if err := s.listen(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (o *ServerOptions) setDefaults() {
	setDefault(&o.MaxFrameBytes, DefaultMaxFrameBytes)
	setDefault(&o.MemoryBudget, DefaultMemoryBudget)
	setDefault(&o.MaxInFlight, DefaultMaxInFlight)
	setDefault(&o.IdleTimeout, DefaultIdleTimeout)
	setDefault(&o.StallTimeout, DefaultStallTimeout)
	if o.Memory == nil {
		o.Memory = memory.New(memory.Options{Requests: o.MemoryBudget})
	}
	if o.Preauth == nil {
		o.Preauth = preauth.New(preauth.Options{Logger: o.Logger})
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

func setDefault[T int | int64 | time.Duration](p *T, value T) {
	if *p <= 0 {
		*p = value
	}
}

func (s *Server) listen() error {
	for _, lo := range s.opts.Listeners {
		l := &listener{ListenerOptions: lo, metrics: s.metrics.listener(lo.Name)}
		if l.Listener == nil {
			var err error
			if l.Listener, err = vnet.ListenOnHosts(s.opts.Net, lo.Addr, lo.ExtraHosts); err != nil {
				return fmt.Errorf("listener %s: %w", lo.Name, err)
			}
		}
		s.listeners = append(s.listeners, l)
	}
	return nil
}

// MemoryBudget returns the server's memory budget.
func (s *Server) MemoryBudget() *memory.Budget { return s.opts.Memory }

// Addr is the address of the listener of that name, with the port that was chosen; nil for an unknown name.
func (s *Server) Addr(name string) net.Addr {
	for _, l := range s.listeners {
		if l.Name == name {
			return l.Listener.Addr()
		}
	}
	return nil
}

// Close closes the listeners of a server that is not running.
func (s *Server) Close() error {
	var errs []error
	for _, l := range s.listeners {
		errs = append(errs, l.Listener.Close())
	}
	return errors.Join(errs...)
}

// Run serves until ctx is cancelled, and returns when every connection has closed. Completed
// responses are still written; pending requests get no response.
func (s *Server) Run(ctx context.Context) error {
	var g sync.WaitGroup
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed := make(chan error, len(s.listeners))
	for _, l := range s.listeners {
		g.Go(func() {
			if err := s.accept(ctx, l, &g); err != nil {
				failed <- err
				cancel()
			}
		})
	}
	g.Go(func() { s.enforceTimeouts(ctx) })
	<-ctx.Done()
	err := s.Close()
	for _, c := range s.connections() {
		c.stop(stopGrace)
	}
	g.Wait()
	close(failed)
	for e := range failed {
		err = errors.Join(e, err)
	}
	return err
}
