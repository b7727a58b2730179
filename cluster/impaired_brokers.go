package cluster

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// impairmentStateTTL is how long the impairment state from the controller counts as fresh.
	impairmentStateTTL = 3 * time.Second
	// transferRetryInterval is the time between attempts to transfer the controller role. The
	// metadata log accepts no entries during an attempt.
	transferRetryInterval = 2 * time.Second
)

// impairments holds this broker's state for the detection of impaired brokers and network links.
type impairments struct {
	state   atomic.Pointer[impairment.State] // never nil
	changed chan struct{}                    // capacity 1: the new state requires different actions
	mu      struct {
		sync.Mutex
		observer  impairment.Observer
		detector  *impairment.Detector
		updatedAt time.Time // when state was last updated
	}
}

func newImpairments() *impairments {
	s := &impairments{changed: make(chan struct{}, 1)}
	s.state.Store(&impairment.State{})
	s.mu.detector = impairment.NewDetector()
	return s
}

// ImpairmentState returns the impaired brokers and network links, as the controller last determined
// them. It takes no lock.
func (m *Member) ImpairmentState() *impairment.State { return m.log.impairments.state.Load() }

// ImpairmentStatus is like ImpairmentState, but for status reports. fresh is false if this broker
// has not heard from a controller for impairmentStateTTL, in which case the current state is
// unknown.
func (m *Member) ImpairmentStatus() (s impairment.State, fresh bool) {
	x := m.log.impairments
	x.mu.Lock()
	defer x.mu.Unlock()
	return *x.state.Load(), m.isSingleBroker() || m.o.Mono().Sub(x.mu.updatedAt) < impairmentStateTTL
}

// observe calls f with the Observer and the time, under the lock.
func (m *Member) observe(f func(o *impairment.Observer, now time.Time)) {
	x := m.log.impairments
	x.mu.Lock()
	defer x.mu.Unlock()
	f(&x.mu.observer, m.o.Mono())
}

// ownReport returns what this broker has measured.
func (m *Member) ownReport() (r impairment.HealthReport) {
	m.observe(func(o *impairment.Observer, _ time.Time) { r = o.Report() })
	switch {
	case m.o.MetadataProblem() != nil:
		r.DiskFault = impairment.CauseMetadataUnwritable
	case m.o.CannotWrite != nil && m.o.CannotWrite():
		r.DiskFault = impairment.CauseLogDirUnwritable
	}
	return r
}

// recordReport passes a broker's measurements to the impairment detector, if they come from its
// registered incarnation.
func (m *Member) recordReport(from metadata.Member, r impairment.HealthReport) {
	x := m.log.impairments
	x.mu.Lock()
	defer x.mu.Unlock()
	if b, ok := m.Image().Broker(from.Broker); ok && b.Incarnation == from.Incarnation {
		x.mu.detector.RecordReport(from, r, m.o.Mono())
	}
}

// adoptImpairments stores the impairment state that the controller has sent. Every broker needs it,
// because each one chooses leaders, places new partitions and admits followers to ISRs.
func (m *Member) adoptImpairments(s impairment.State) {
	x := m.log.impairments
	x.mu.Lock()
	defer x.mu.Unlock()
	x.mu.updatedAt = m.o.Mono()
	x.mu.detector.SetControllerState(s, m.Image().Brokers(), x.mu.updatedAt)
	x.state.Store(&s)
}

// runImpairmentDetector updates the impairment state until the term ends. It has its own goroutine,
// because a controller must be able to detect that its own disk is slow while its proposals are
// blocked.
func (t *controllerTerm) runImpairmentDetector(ctx context.Context) {
	var transferring atomic.Bool
	for timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), impairment.TickInterval)) && t.leadsInTerm(t.term) {
		if successor := t.evaluateImpairments(); successor != metadata.NoBroker && !transferring.Swap(true) {
			t.work.Go(func() {
				defer transferring.Store(false)
				t.transferLeadership(ctx, successor)
			})
		}
	}
}

func (t *controllerTerm) evaluateImpairments() (successor metadata.BrokerID) {
	m, x, v := t.member, t.log.impairments, t.log.view()
	m.recordReport(metadata.Member{Broker: v.Self, Incarnation: m.Incarnation()}, m.ownReport())
	layers := v.ConfigLayers()
	c := impairment.ClusterMetadata{
		Self: v.Self, Brokers: v.Image.Brokers(),
		ReportOnly: !layers.BrokerBool(metadata.AvoidImpairedSetting),
	}
	if m.o.WrongClocks != nil {
		c.ClockSkews = m.o.WrongClocks()
	}
	servers, _ := t.quorum.Servers()
	for _, s := range servers {
		if s.Suffrage == quorum.Voter {
			c.Voters = append(c.Voters, s.Broker)
		}
	}
	x.mu.Lock()
	x.mu.updatedAt = t.mono()
	s, successor := x.mu.detector.Tick(c, x.mu.updatedAt)
	before := x.state.Swap(&s)
	x.mu.Unlock()
	if !s.SameImpairments(before) {
		logImpairmentChanges(t.logger, before, &s)
		timeutil.Wake(x.changed)
	}
	return successor
}

func logImpairmentChanges(log *slog.Logger, before, now *impairment.State) {
	for _, b := range now.Brokers {
		if was, _ := before.Broker(b.ID); was.Cause != b.Cause {
			log.Warn("broker is impaired", "broker", b.ID, "cause", string(b.Cause), "evidence", b.Evidence)
		}
	}
	for _, l := range now.Links {
		if was, _ := before.Link(l.A, l.B); was.Cause != l.Cause {
			log.Warn("network link is impaired", "broker", l.A, "peer", l.B, "cause", string(l.Cause))
		}
	}
	for _, b := range before.Brokers {
		if _, still := now.Broker(b.ID); !still {
			log.Info("broker is no longer impaired", "broker", b.ID)
		}
	}
	for _, l := range before.Links {
		if _, still := now.Link(l.A, l.B); !still {
			log.Info("network link is no longer impaired", "broker", l.A, "peer", l.B)
		}
	}
}

func (t *controllerTerm) transferLeadership(ctx context.Context, successor metadata.BrokerID) {
	why := "that voter can reach more brokers than the current controller can"
	if own, impaired := t.member.ImpairmentState().Broker(t.log.self); impaired {
		why = "this broker is impaired: " + own.Evidence
	}
	t.logger.Warn("transferring the controller role to another voter", "broker", successor, "reason", why)
	if err := t.quorum.TransferLeadershipTo(ctx, successor); err != nil {
		t.logger.Warn("failed to transfer the controller role", "err", err)
	}
	timeutil.Sleep(ctx.Done(), transferRetryInterval)
}

// avoidImpaired moves leaderships and ISRs away from impaired brokers and links.
func (t *controllerTerm) avoidImpaired(ctx context.Context) {
	v := t.log.view()
	changes := v.AvoidImpairedBrokersSince(t.avoided)
	if len(changes) == 0 {
		t.avoided = v
		return
	}
	t.logger.Warn("moving partition leadership and ISR membership away from impaired brokers and network links",
		"partitions", len(changes), "evidence", v.Impaired.Summary())
	t.alterPartitions(ctx, unplanned, changes)
}
