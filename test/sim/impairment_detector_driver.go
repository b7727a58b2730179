package sim

import (
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// impairmentDriver runs package impairment on one node. It exists only in worlds with racks.
type impairmentDriver struct {
	n               *node
	observer        impairment.Observer
	detector        *impairment.Detector
	impairmentState impairment.State
}

func (n *node) startImpairmentDriver() {
	x := &impairmentDriver{n: n, detector: impairment.NewDetector()}
	n.impairmentDriver = x
	n.schedule(n.w.between(0, time.Second), x.tick)
	n.schedule(n.w.between(0, time.Second), x.timeSync)
}

// impaired returns the impaired brokers as this node knows them. Without racks, every node
// immediately knows the state of all disks.
func (n *node) impaired() *impairment.State {
	if n.impairmentDriver != nil {
		return &n.impairmentDriver.impairmentState
	}
	var s impairment.State
	for _, m := range n.w.nodes {
		if m.cannotWrite() {
			s.Brokers = append(s.Brokers, impairment.Broker{ID: m.id, Cause: impairment.CauseLogDirUnwritable})
		}
	}
	return &s
}

func (x *impairmentDriver) tick() {
	n := x.n
	others := slices.DeleteFunc(slices.Clone(n.image.Brokers()), func(b *metadata.Broker) bool { return b.ID == n.id })
	for _, p := range x.observer.Tick(n.mono(), 0, others) {
		x.probe(p)
	}
	if n.controller != nil {
		x.decide()
	} else if l := n.w.raft.leader; l != nil && l != n {
		x.heartbeat(l)
	}
	n.schedule(impairment.TickInterval, x.tick)
}

func (x *impairmentDriver) timeSync() {
	took := x.n.slowSync + x.n.w.between(time.Millisecond, 10*time.Millisecond)
	x.observer.SyncStarted(x.n.mono())
	x.n.schedule(took, func() { x.n.schedule(x.observer.SyncFinished(took), x.timeSync) })
}

// exchange runs serve on another node, and then runs the function that serve returns on this node.
func (x *impairmentDriver) exchange(to *node, serve func() (respond func(resent bool))) {
	n, net := x.n, x.n.w.net
	there, back := net.dial(n.host, to.host), net.dial(to.host, n.host)
	net.send(there, func() {
		to.deliver(func() {
			respond := serve()
			net.send(back, func() { n.deliver(func() { respond(there.resent || back.resent) }) })
		})
	})
}

func (x *impairmentDriver) probe(p impairment.Probe) {
	n, to, over := x.n, x.n.w.nodeByID(p.To.Broker), false
	done := func(o impairment.ProbeResult) {
		if !over {
			over = true
			x.observer.RecordProbeResult(p, o, n.mono())
		}
	}
	n.schedule(impairment.UnreachableAfter, func() { done(impairment.ProbeResult{}) })
	if n.w.net.canConnect(n.host, to.host) {
		x.exchange(to, func() func(bool) {
			deaf := to.impairmentDriver.observer.RecordIncomingProbe(n.id, p.Lossy, to.mono())
			return func(resent bool) {
				done(impairment.ProbeResult{Responded: true, Retransmitted: resent, ReverseSilent: deaf})
			}
		})
	}
}

func (x *impairmentDriver) report() impairment.HealthReport {
	r := x.observer.Report()
	if x.n.cannotWrite() {
		r.DiskFault = impairment.CauseLogDirUnwritable
	}
	return r
}

// heartbeat sends this broker's report to the controller, and receives the controller's decision.
// Either side may open the connection, but the controller pings no fenced broker.
func (x *impairmentDriver) heartbeat(l *node) {
	n, r := x.n, x.report()
	b, ok := l.image.Broker(n.id)
	if !ok || b.Incarnation != n.incarnation {
		return
	}
	if !n.w.net.canConnect(n.host, l.host) && (b.Fenced || !n.w.net.canConnect(l.host, n.host)) {
		return
	}
	x.exchange(l, func() func(bool) {
		l.impairmentDriver.detector.RecordReport(metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}, r, l.mono())
		impairmentState, index, leads := l.impairmentDriver.impairmentState, l.image.Index(), l.controller != nil
		return func(bool) {
			if leads && n.controller == nil {
				x.observer.RecordMetadataProgress(n.image.Index(), index, n.mono())
				x.detector.SetControllerState(impairmentState, n.image.Brokers(), n.mono())
				x.impairmentState = impairmentState
			}
		}
	})
}

// decide runs the detector on the controller.
func (x *impairmentDriver) decide() {
	n := x.n
	c := impairment.ClusterMetadata{Self: n.id, Brokers: n.image.Brokers()}
	for _, m := range n.w.nodes {
		if m.voter {
			c.Voters = append(c.Voters, m.id)
		}
	}
	x.observer.RecordMetadataProgress(n.image.Index(), 0, n.mono())
	x.detector.RecordReport(n.self(), x.report(), n.mono())
	impairmentState, successor := x.detector.Tick(c, n.mono())
	if !impairmentState.SameImpairments(&x.impairmentState) {
		n.w.logf("controller %d finds: %+v", n.id, impairmentState)
		n.w.impairmentChanges++
	}
	x.impairmentState = impairmentState
	if n.w.raft.leader != n || !n.w.raft.hasQuorum(n) {
		return
	}
	if to := n.w.nodeByID(successor); to != nil && n.w.net.canConnect(n.host, to.host) {
		n.w.raft.electAmong([]*node{to})
	} else {
		n.controller.changeVoter()
	}
}

// fencingState records whether a broker is fenced, and since when that has been so.
type fencingState struct {
	fenced bool
	since  time.Duration
}

// changeVoter takes the next step towards the wanted voters.
func (b *activeController) changeVoter() {
	w := b.n.w
	var servers []controller.QuorumServer
	for _, x := range b.n.image.Brokers() {
		m := w.nodeByID(x.ID)
		if fenceState, ok := b.fencingStates[x.ID]; !ok || fenceState.fenced != x.Fenced {
			b.fencingStates[x.ID] = fencingState{x.Fenced, w.now}
		}
		age := w.now - b.fencingStates[x.ID].since
		servers = append(servers, controller.QuorumServer{
			ID: strconv.Itoa(m.host), Broker: x.ID, Voter: m.voter, FencedFor: age, ActiveFor: age,
			Impaired: b.n.impaired().AvoidsBroker(x.ID),
			CaughtUp: m.up && !m.paused && m.stored == len(w.raft.log) && w.net.canConnect(m.host, b.n.host),
		})
	}
	step, ok := b.n.view().NextVoterChange(servers, strconv.Itoa(b.n.host))
	if ok && len(servers) == len(w.nodes) {
		host, _ := strconv.Atoi(step.Server)
		w.logf("controller %d: %s broker %d", b.n.id, step.Action, host)
		w.nodes[host-1].voter, w.nodes[host-1].wiped = step.Action == controller.VoterActionPromote, false
	}
}

// injectPartialFault injects one of the faults that leave a broker running, for long enough to be
// detected.
func (w injector) injectPartialFault(f Fault, n *node) {
	for _, m := range w.nodes {
		switch {
		case m == n:
		case f == FaultClosedPort:
			w.net.closed[link{m.host, n.host}] = true
		case f == FaultCutLinks && w.chance(0.4):
			w.net.cut[link{m.host, n.host}] = true
		case f == FaultLostPackets:
			w.net.drops[link{m.host, n.host}] = 0.2
		}
	}
	if f == FaultSlowDisk {
		n.slowSync = 300 * time.Millisecond
	}
	w.after(w.between(4*time.Second, 20*time.Second), func() {
		n.slowSync = 0
		for _, m := range w.nodes {
			l := link{m.host, n.host}
			w.net.closed[l], w.net.cut[l], w.net.drops[l] = false, false, 0
		}
	})
}
