package sim

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/agree"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/storage/grace"
)

// In these worlds, records expire within seconds by the brokers' default retention. One broker is
// the odd one: it gets other defaults, or a clock that is hours or years off. All run package
// agree. The rule is that a record which the others would keep is still served, and that one which
// all would delete goes.

const (
	usualRetention   = 3 * time.Second
	longestRetention = 2 * usualRetention
	exchangeEvery    = 300 * time.Millisecond
)

// WithOddBroker lets records expire, and adds the faults of the odd broker.
func (o Options) WithOddBroker() Options {
	rng := rand.New(rand.NewPCG(o.Seed, 8))
	o.OddBroker, o.SafeClients, o.Producers, o.Consumers = true, true, 1, 1
	o.SegmentBytes, o.Pace = 512<<rng.IntN(4), time.Duration(20+rng.IntN(200))*time.Millisecond
	o.Chaos, o.FaultEvery = 10*time.Second, time.Duration(400+rng.IntN(800))*time.Millisecond
	o.Faults = []Fault{OddDefaults, OddClock, OddBoot}
	others := []Fault{Kill, KillAll, KillLeader, PauseLeader, Isolate, Deaf, Resign, Restart, Reassign, Trim}
	for range rng.IntN(5) {
		o.Faults = append(o.Faults, others[rng.IntN(len(others))])
	}
	return o
}

// ageing is the oracle of such a world.
type ageing struct {
	w       *World
	odd     *node
	static  map[string]string       // the odd broker's defaults from its next start on; nil: the usual
	written map[int64]time.Duration // the true time of each value
}

func keepFor(d time.Duration) map[string]string {
	return map[string]string{"log.retention.ms": strconv.FormatInt(d.Milliseconds(), 10)}
}

// disturb changes the odd broker. The seed says whether it begins as the controller, as a leader,
// or as whatever n is.
func (a *ageing) disturb(f Fault, n *node) {
	w := a.w
	if a.odd == nil {
		if a.odd = []*node{w.raft.leader, w.chaos.someLeader(), n}[w.o.Seed%3]; a.odd == nil {
			return
		}
	}
	n = a.odd
	if f != OddClock {
		how := n.crash
		if w.chance(0.3) && w.inSync() && w.chaos.spare(n) {
			how = n.wipe
		}
		w.chaos.stop(n, how)
	}
	if f == OddDefaults {
		a.static = []map[string]string{
			keepFor(time.Millisecond), keepFor(usualRetention / 2), keepFor(longestRetention),
			{"log.retention.ms": "1000", "log.retention.bytes": "1"},
		}[w.rng.IntN(4)]
	} else {
		const year = 365 * 24 * time.Hour
		n.skew = []time.Duration{0, 2 * time.Hour, -2 * time.Hour, year, -10 * year}[w.rng.IntN(5)]
	}
	w.logf("broker %d is odd: %v, clock off by %s", n.id, a.static, n.skew)
}

// checkStart checks the first half of the rule, on every replica.
func (a *ageing) checkStart(r *replica, before int64) {
	for offset := before; offset < r.log.Start(); offset++ {
		x, _ := r.at(offset)
		age := a.w.now - a.written[x.value]
		if age < usualRetention-time.Millisecond { // timestamps are whole milliseconds
			a.w.fail("%s deletes offset %d after %s, which the others would keep", r, offset, age)
		}
	}
}

// settleDown checks the second half, once nobody writes any more. A broker whose clock is behind
// would not delete, so that clock is corrected.
func (a *ageing) settleDown() {
	if a.odd != nil {
		a.odd.skew = max(0, a.odd.skew)
	}
	// If a replica's write times are in the future, its grace period begins when it first leads.
	a.w.await(longestRetention+grace.Period(longestRetention)+5*time.Second, "empty disks", func() bool {
		return !slices.ContainsFunc(a.w.nodes, func(n *node) bool {
			return slices.ContainsFunc(n.sorted(), func(r *replica) bool { return r.log.Size() > 0 })
		})
	})
}

// agreement is the shell around a broker's agree.State.
type agreement struct {
	*agree.State
	n      *node
	static map[string]string
}

func startAgreement(n *node) {
	g := &agreement{n: n, static: keepFor(usualRetention)}
	if a := n.w.ageing; a.odd == n && a.static != nil {
		g.static = a.static
	}
	g.State = agree.New(n.self(), g.static, n.kept.agreed, g.read())
	n.agreement = g
	g.round()
}

func (g *agreement) read() agree.Reading { return agree.Reading{Wall: g.n.wall(), Uptime: g.n.mono()} }

// stamp is the clock by which a broker dates its logs, like agreement.Service.Stamp.
func (n *node) stamp() time.Time {
	if g := n.agreement; g != nil {
		return g.Stamp(g.read())
	}
	return n.wall()
}

func (g *agreement) track() {
	n := g.n
	c := agree.Cluster{Peers: map[metadata.BrokerID]agree.Peer{}, IsVoter: n.voter, HasController: n.raftLeader != nil}
	for _, m := range n.w.nodes {
		switch b, registered := n.image.Broker(m.id); {
		case m == n:
		case registered:
			c.Peers[m.id] = agree.Peer{Incarnation: b.Incarnation, Fenced: b.Fenced, Voter: m.voter}
		case m.voter:
			c.Peers[m.id] = agree.Peer{Voter: true}
		}
	}
	g.Track(c)
}

// round calls the other brokers, and applies retention.
func (g *agreement) round() {
	n, sent := g.n, g.read()
	g.track()
	g.Tick(sent)
	n.kept.agreed = g.Message(sent)
	for _, m := range n.w.nodes {
		if m != n {
			g.call(m, g.Call(m.id, sent), sent)
		}
	}
	for _, r := range n.sorted() {
		g.applyRetention(r)
	}
	n.later(n.w.between(exchangeEvery/2, exchangeEvery), g.round)
}

func (g *agreement) call(m *node, q agree.Message, sent agree.Reading) {
	send := func(from, to *node, do func()) { to.w.net.send(from.conn(to, toControl), func() { to.deliver(do) }) }
	send(g.n, m, func() {
		m.agreement.track()
		a := m.agreement.Answer(q, m.agreement.read())
		send(m, g.n, func() {
			g.track()
			g.Answered(m.id, a, sent, g.read())
		})
	})
}

func (g *agreement) applyRetention(r *replica) {
	w, defaults := g.n.w, g.Defaults()
	topic, err := config.ParseTopic(defaults.Layers(g.n.image, g.n.id, g.static))
	if err != nil {
		w.fail("%s: settings: %v", r, err)
	}
	c, before := w.logConfig(r.part), r.log.Start()
	c.SegmentBytes += 200 * int32(g.n.id) // the replicas' segments have different bounds
	if !defaults.Unsettled {
		c.RetentionAge, c.RetentionBytes = topic.Retention.Age, topic.Retention.Bytes
	}
	r.log.SetConfig(c)
	if err := r.log.ApplyRetention(g.Now(g.read())); err != nil {
		w.fail("%s: retention: %v", r, err)
	}
	if r.log.Start() == before {
		return
	}
	if r.leader == nil {
		w.fail("%s deletes records although it does not lead", r)
	}
	w.ageing.checkStart(r, before)
	r.deleteBelow(r.log.Start())
}
