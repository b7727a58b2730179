// Package expiryservice runs the state machine of package expiry on a broker, so that one broker's
// wrong clock or different retention defaults cannot delete data early.
//
// A Service exchanges clocks and static defaults with the other brokers in periodic rounds, and
// stores the result in the data directory. The rest of the broker reads from it the time for
// retention and expiry, and the defaults that are in effect.
package expiryservice

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
)

// The interval between two rounds of calls is shorter until the state is ready.
const roundInterval, startupInterval = 2 * time.Second, 50 * time.Millisecond

// Options configures a Service.
type Options struct {
	Self         metadata.Member
	Static       map[string]string
	FS           vfs.FS
	Dir          string
	LogDirs      []string
	Wall, Uptime func() time.Time
	Image        func() *metadata.Image
	Cluster      func() expiry.ClusterMembers
	// Link must not send a call to a broker that does not support it.
	Link wire.Caller
	// Changed is called from Run after the settings in PeerDefaults have changed. Reported is
	// called after any change of PeerDefaults, which includes a broker's restart with the same
	// settings.
	Changed, Reported func()
	Failures          *taskhealth.Tracker
	Logger            *slog.Logger
}

// Service provides the broker's only clock for time-based deletion, and the other brokers'
// defaults.
type Service struct {
	o             Options
	call, publish chan struct{} // capacity 1
	ready         chan struct{} // closed once the state is ready and its defaults are in effect
	defaults      atomic.Pointer[expiry.PeerDefaults]
	skewed        atomic.Pointer[map[metadata.BrokerID]time.Duration]
	checked       atomic.Pointer[checkedWall]

	mu      sync.Mutex
	state   *expiry.State
	brokers []*metadata.Broker // the registrations when the state last tracked the cluster
	logged  []string           // the warnings that still apply
}

// checkedWall is a reading of the wall clock after the last round of calls, and whether it was
// correct.
type checkedWall struct {
	wall, mono time.Time
	correct    bool
}

// Open reads what the broker's last run has stored.
func Open(o Options) *Service {
	s := &Service{o: o, call: make(chan struct{}, 1), publish: make(chan struct{}, 1), ready: make(chan struct{})}
	s.state = expiry.New(o.Self, o.Static, s.load(), s.read())
	s.endRound()
	s.defaults.Store(new(s.state.PeerDefaults()))
	return s
}

// read reads the clocks. It strips the wall clock's monotonic reading, which would hide clock
// jumps.
func (s *Service) read() expiry.ClockReading {
	return expiry.ClockReading{Wall: s.o.Wall().Round(0), Uptime: s.o.Uptime()}
}

// Now returns the time on which time-based deletion is based; see expiry.State.TrustedNow.
func (s *Service) Now() time.Time { return s.readClock((*expiry.State).TrustedNow) }

// ExpiryCutoff returns the time before which a timestamp is older than term, not counting the
// cluster's downtime; see expiry.State.Cutoff.
func (s *Service) ExpiryCutoff(term time.Duration) time.Time {
	return s.readClock(func(state *expiry.State, now expiry.ClockReading) time.Time { return state.Cutoff(term, now) })
}

// Timestamp returns the time to store with anything that expires later; see expiry.State.Timestamp. It
// takes no lock while the wall clock is correct.
func (s *Service) Timestamp() time.Time {
	if wall, c := s.o.Wall(), s.checked.Load(); c.correct && !c.hasStepped(wall) {
		return wall
	}
	return s.readClock((*expiry.State).Timestamp)
}

func (c *checkedWall) hasStepped(wall time.Time) bool {
	return (wall.Sub(c.wall) - time.Since(c.mono)).Abs() > expiry.MaxClockSkew
}

// readClock reads one of the state's clocks. After a jump of the wall clock, it immediately starts
// a round of calls, to learn whether the other brokers' clocks have jumped too.
func (s *Service) readClock(clock func(*expiry.State, expiry.ClockReading) time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.read()
	if s.checked.Load().hasStepped(now.Wall) {
		timeutil.Wake(s.call)
	}
	return clock(s.state, now)
}

// PeerDefaults returns the other brokers' defaults. It takes no lock.
func (s *Service) PeerDefaults() expiry.PeerDefaults { return *s.defaults.Load() }

// WrongClocks returns the result of expiry.State.WrongClocks as of the last round of calls.
func (s *Service) WrongClocks() map[metadata.BrokerID]time.Duration { return *s.skewed.Load() }

// WaitReady waits until this broker has heard from enough brokers to delete data, or until ctx
// ends.
func (s *Service) WaitReady(ctx context.Context) {
	select {
	case <-s.ready:
	case <-ctx.Done():
	}
}

// Run calls the other brokers until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var g sync.WaitGroup
	defer g.Wait()
	save := make(chan struct{}, 1)
	g.Go(func() { s.runSaves(ctx, save) })
	g.Go(func() { s.runPublishing(ctx, save) })
	for {
		s.round(ctx)
		interval := roundInterval
		if s.PeerDefaults().Incomplete {
			interval = startupInterval
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.call:
		case <-time.After(timeutil.UntilTick(time.Now(), interval)):
		}
	}
}

func (s *Service) round(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, expiry.MaxClockRoundTrip)
	defer cancel()
	s.mu.Lock()
	peers := s.track().Peers
	s.mu.Unlock()
	var calls sync.WaitGroup
	for id := range peers {
		calls.Go(func() {
			var q expiry.PeerMessage
			var sent expiry.ClockReading
			s.update(func(now expiry.ClockReading) { q, sent = s.state.RequestFor(id, now), now })
			if a, err := wire.ExchangeExpiryStateRPC.Call(ctx, s.o.Link, id, encode(q)); err == nil {
				s.update(func(now expiry.ClockReading) { s.state.HandleResponse(id, decode(a), sent, now) })
			}
		})
	}
	calls.Wait()
	s.endRound()
}

func (s *Service) endRound() {
	s.mu.Lock()
	s.track()
	now := s.read()
	s.state.EndExchangeRound(now)
	correct := s.state.ReadyToExpire() && s.state.Timestamp(now).Equal(now.Wall)
	s.checked.Store(&checkedWall{wall: now.Wall, mono: time.Now(), correct: correct})
	s.skewed.Store(new(s.state.WrongClocks(s.o.Image())))
	s.mu.Unlock()
	before := s.logged
	s.logged = warnings(s.Describe())
	for _, w := range s.logged {
		if !slices.Contains(before, w) {
			s.o.Logger.Warn(w)
		}
	}
}

// track brings the state up to date with the cluster, and returns the cluster. The caller holds mu.
func (s *Service) track() expiry.ClusterMembers {
	s.brokers = s.o.Image().Brokers() // read first, so that a concurrent change is tracked again
	c := s.o.Cluster()
	s.state.UpdateMembers(c)
	timeutil.Wake(s.publish)
	return c
}

// update calls f under the lock. It runs for every message, so it avoids work that grows with the
// cluster: once the state is ready, it tracks the cluster only if a broker's registration has
// changed. Other changes, such as the loss of the controller, are tracked twice in each round.
func (s *Service) update(f func(expiry.ClockReading)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.state.ReadyToExpire() || !slices.Equal(s.brokers, s.o.Image().Brokers()) {
		s.track()
	}
	hash, settled := s.state.ReportsHash(), s.state.ReadyToExpire()
	f(s.read())
	if s.state.ReportsHash() != hash || s.state.ReadyToExpire() != settled {
		timeutil.Wake(s.publish)
	}
}

// runPublishing puts new defaults into effect. It has its own goroutine, because applying defaults
// waits for the replicas, and must not be delayed by an unresponsive broker.
func (s *Service) runPublishing(ctx context.Context, save chan struct{}) {
	markReady := sync.OnceFunc(func() { close(s.ready) })
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.publish:
		}
		s.mu.Lock()
		d := s.state.PeerDefaults()
		s.mu.Unlock()
		if before := s.PeerDefaults(); !d.Equal(before) || !maps.Equal(d.Incarnations, before.Incarnations) {
			s.defaults.Store(&d)
			s.o.Reported()
			if !d.Equal(before) {
				s.o.Changed()
			}
		}
		if !d.Incomplete {
			markReady()
		}
		timeutil.Wake(save)
	}
}

// PeerAPI returns the route that serves the other brokers' calls.
func (s *Service) PeerAPI() protocol.API {
	return wire.ExchangeExpiryStateRPC.Handler(func(c *protocol.Call, q *wire.PbAgree) { wire.ExchangeExpiryStateRPC.Reply(c, s.respond(q)) })
}

func (s *Service) respond(q *wire.PbAgree) *wire.PbAgree {
	var a expiry.PeerMessage
	s.update(func(now expiry.ClockReading) { a = s.state.HandleRequest(decode(q), now) })
	return encode(a)
}
