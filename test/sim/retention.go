package sim

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/storage/grace"
)

// This file tests time-based retention with one misconfigured broker. Records expire within
// seconds, according to the brokers' default retention. The misconfigured broker gets other
// defaults, or a clock that is wrong by hours or years. All brokers run package expiry.
//
// The invariant has two parts: a record that the other brokers would keep is still served, and a
// record that all brokers would delete is deleted.

const (
	normalRetention  = 3 * time.Second
	longestRetention = 2 * normalRetention
	exchangeEvery    = 300 * time.Millisecond
)

// WithMisconfiguredBroker lets records expire, and adds the faults that give one broker wrong
// defaults or a wrong clock.
func (o Options) WithMisconfiguredBroker() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 8))
	o.MisconfiguredBroker, o.AcksAll, o.Producers, o.Consumers = true, true, 1, 1
	o.SegmentBytes, o.ProduceInterval = 512<<rng.IntN(4), time.Duration(20+rng.IntN(200))*time.Millisecond
	o.FaultPeriod, o.FaultEvery = 10*time.Second, time.Duration(400+rng.IntN(800))*time.Millisecond
	o.Faults = []Fault{FaultWrongDefaults, FaultClockJump, FaultWrongClockAtBoot}
	others := []Fault{
		FaultKill, FaultKillAll, FaultKillLeader, FaultPauseLeader, FaultIsolate, FaultDropInbound,
		FaultRaftElection, FaultRestart, FaultReassign, FaultTrim,
	}
	for range rng.IntN(5) {
		o.Faults = append(o.Faults, others[rng.IntN(len(others))])
	}
	return o
}

// retentionOracle checks that invariant.
type retentionOracle struct {
	w             *World
	misconfigured *node
	static        map[string]string       // the broker's defaults after the next restart; nil: the normal ones
	written       map[int64]time.Duration // the true time at which each value was written
}

func retentionConfig(d time.Duration) map[string]string {
	return map[string]string{"log.retention.ms": strconv.FormatInt(d.Milliseconds(), 10)}
}

// disturb changes the misconfigured broker. On the first call, the seed determines whether that
// broker is the controller, a partition leader, or n.
func (a *retentionOracle) disturb(f Fault, n *node) {
	w := a.w
	if a.misconfigured == nil {
		if a.misconfigured = []*node{w.raft.leader, w.chaos.someLeader(), n}[w.o.Seed%3]; a.misconfigured == nil {
			return
		}
	}
	n = a.misconfigured
	if f != FaultClockJump {
		how := n.crash
		if w.chance(0.3) && w.inSync() && w.chaos.quorumSurvivesLossOf(n) {
			how = n.wipe
		}
		w.chaos.stop(n, how)
	}
	if f == FaultWrongDefaults {
		a.static = []map[string]string{
			retentionConfig(time.Millisecond), retentionConfig(normalRetention / 2), retentionConfig(longestRetention),
			{"log.retention.ms": "1000", "log.retention.bytes": "1"},
		}[w.rng.IntN(4)]
	} else {
		const year = 365 * 24 * time.Hour
		n.skew = []time.Duration{0, 2 * time.Hour, -2 * time.Hour, year, -10 * year}[w.rng.IntN(5)]
	}
	w.logf("broker %d is odd: %v, clock off by %s", n.id, a.static, n.skew)
}

// checkStart checks the first part of the invariant, on every replica.
func (a *retentionOracle) checkStart(r *replica, before int64) {
	for offset := before; offset < r.log.Start(); offset++ {
		x, _ := r.at(offset)
		age := a.w.now - a.written[x.value]
		if age < normalRetention-time.Millisecond { // timestamps are whole milliseconds
			a.w.fail("%s deletes offset %d after %s, which the others would keep", r, offset, age)
		}
	}
}

// awaitConvergence checks the second part, once the producers have stopped. A broker whose clock is
// behind would not delete, so that clock is corrected first.
func (a *retentionOracle) awaitConvergence() {
	if a.misconfigured != nil {
		a.misconfigured.skew = max(0, a.misconfigured.skew)
	}
	// If a replica's write times are in the future, its grace period begins when it first leads.
	a.w.await(longestRetention+grace.RetentionGracePeriod(longestRetention)+5*time.Second, "empty disks", func() bool {
		return !slices.ContainsFunc(a.w.nodes, func(n *node) bool {
			return slices.ContainsFunc(n.sortedReplicas(), func(r *replica) bool { return r.log.Size() > 0 })
		})
	})
}

// expiryDriver connects a broker's expiry.State to the simulated network and clock.
type expiryDriver struct {
	*expiry.State
	n      *node
	static map[string]string
}

func startExpiryDriver(n *node) {
	g := &expiryDriver{n: n, static: retentionConfig(normalRetention)}
	if a := n.w.retentionOracle; a.misconfigured == n && a.static != nil {
		g.static = a.static
	}
	g.State = expiry.New(n.self(), g.static, n.durable.expiryState, g.read())
	n.expiryDriver = g
	g.round()
}

func (g *expiryDriver) read() expiry.ClockReading {
	return expiry.ClockReading{Wall: g.n.wall(), Uptime: g.n.mono()}
}

// stamp returns the time with which a broker dates its logs, like expiryservice.Service.Timestamp.
func (n *node) stamp() time.Time {
	if g := n.expiryDriver; g != nil {
		return g.Timestamp(g.read())
	}
	return n.wall()
}

func (g *expiryDriver) track() {
	n := g.n
	c := expiry.ClusterMembers{Peers: map[metadata.BrokerID]expiry.Peer{}, IsVoter: n.voter, HasController: n.raftLeader != nil}
	for _, m := range n.w.nodes {
		switch b, registered := n.image.Broker(m.id); {
		case m == n:
		case registered:
			c.Peers[m.id] = expiry.Peer{Incarnation: b.Incarnation, Fenced: b.Fenced, Voter: m.voter}
		case m.voter:
			c.Peers[m.id] = expiry.Peer{Voter: true}
		}
	}
	g.UpdateMembers(c)
}

// round exchanges messages with the other brokers, and applies retention.
func (g *expiryDriver) round() {
	n, sent := g.n, g.read()
	g.track()
	g.EndExchangeRound(sent)
	n.durable.expiryState = g.MessageToPersist(sent)
	for _, m := range n.w.nodes {
		if m != n {
			g.call(m, g.RequestFor(m.id, sent), sent)
		}
	}
	for _, r := range n.sortedReplicas() {
		g.applyRetention(r)
	}
	n.schedule(n.w.between(exchangeEvery/2, exchangeEvery), g.round)
}

func (g *expiryDriver) call(m *node, q expiry.PeerMessage, sent expiry.ClockReading) {
	send := func(from, to *node, do func()) { to.w.net.send(from.conn(to, toControl), func() { to.deliver(do) }) }
	send(g.n, m, func() {
		m.expiryDriver.track()
		a := m.expiryDriver.HandleRequest(q, m.expiryDriver.read())
		send(m, g.n, func() {
			g.track()
			g.HandleResponse(m.id, a, sent, g.read())
		})
	})
}

func (g *expiryDriver) applyRetention(r *replica) {
	w, defaults := g.n.w, g.PeerDefaults()
	topic, err := config.ParseTopic(defaults.ConfigLayers(g.n.image, g.n.id, g.static))
	if err != nil {
		w.fail("%s: settings: %v", r, err)
	}
	c, before := w.logConfig(r.part), r.log.Start()
	c.SegmentBytes += 200 * int32(g.n.id) // the replicas' segments have different bounds
	if !defaults.Incomplete {
		c.RetentionAge, c.RetentionBytes = topic.Retention.Age, topic.Retention.Bytes
	}
	r.log.SetConfig(c)
	if err := r.log.ApplyRetention(g.TrustedNow(g.read())); err != nil {
		w.fail("%s: retention: %v", r, err)
	}
	if r.log.Start() == before {
		return
	}
	if r.leader == nil {
		w.fail("%s deletes records although it does not lead", r)
	}
	w.retentionOracle.checkStart(r, before)
	r.deleteBelow(r.log.Start())
}
