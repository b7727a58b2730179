package sim

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A scripted fault has several steps, in an order that random faults would rarely produce. It picks
// a partition with three replicas and gives them roles. The delays between its steps are still
// random.

// replicaRoles are the brokers of a partition: its leader and two followers.
type replicaRoles struct{ leader, first, second *node }

// runScriptedFault runs a fault of several steps, if some partition has three running replicas.
func (w injector) runScriptedFault(f Fault) {
	p := w.parts[w.rng.IntN(len(w.parts))]
	topic, ok := w.newestImage().TopicByID(p.topic)
	if !ok {
		return
	}
	m := &topic.Partitions[p.index]
	var followers []*node
	for _, id := range m.ISR {
		if n := w.nodeByID(id); id != m.Leader && n.up {
			followers = append(followers, n)
		}
	}
	leader := w.nodeByID(m.Leader)
	if leader == nil || !leader.up || len(followers) < 2 {
		return
	}
	c := replicaRoles{leader, followers[0], followers[1]}
	switch f {
	case FaultOnlyLeaderSyncs:
		w.onlyLeaderSyncs(c)
	case FaultStaleTailReturns:
		w.staleTailReturns(c)
	case FaultOnlyFollowersSync:
		w.onlyFollowersSync(c)
	case FaultUncleanElection:
		w.uncleanElection(p, c)
	case FaultLaggingSuccessor:
		w.laggingSuccessor(p, c)
	}
}

// runSteps runs the steps with about that delay between them. It stops when the world is healed.
func (w injector) runSteps(delay time.Duration, steps ...func()) {
	if len(steps) > 0 && !w.healed {
		steps[0]()
		w.after(w.between(delay*3/4, delay*5/4), func() { w.runSteps(delay, steps[1:]...) })
	}
}

// onRunning returns a step that does the same to several brokers, if they run.
func onRunning(do func(*node), nodes ...*node) func() {
	return func() {
		for _, n := range nodes {
			if n.up {
				do(n)
			}
		}
	}
}

// startStopped returns a step that starts those brokers that are down.
func startStopped(nodes ...*node) func() {
	return func() {
		for _, n := range nodes {
			if !n.up {
				n.start()
			}
		}
	}
}

func (n *node) delaySyncs(d time.Duration) { n.syncsFrom = n.w.now + d }

func (n *node) delayCleaner() { n.cleansFrom = n.w.now + 3*time.Second }

// onlyLeaderSyncs delays the followers' syncs. The leader crashes, and the followers lose power
// after it has left the ISR.
func (w injector) onlyLeaderSyncs(c replicaRoles) {
	c.first.delaySyncs(2 * time.Second)
	c.second.delaySyncs(2 * time.Second)
	w.runSteps(500*time.Millisecond, func() {}, func() {},
		onRunning((*node).crash, c.leader),
		onRunning((*node).losePower, c.first, c.second),
		startStopped(c.first, c.second),
		startStopped(c.leader))
}

// onlyFollowersSync lets only the followers sync and compact. They crash, and the leader loses
// power after they have left the ISR. With min.insync.replicas=1, they must then truncate records
// that they have compacted.
func (w injector) onlyFollowersSync(c replicaRoles) {
	c.leader.delaySyncs(2 * time.Second)
	c.leader.delayCleaner()
	w.runSteps(500*time.Millisecond, func() {}, func() {},
		onRunning((*node).crash, c.first, c.second),
		onRunning((*node).losePower, c.leader),
		startStopped(c.leader),
		startStopped(c.first, c.second))
}

// staleTailReturns crashes a leader that has an uncommitted tail, while the other replicas continue
// and compact. It returns to a new leader that has not removed any record since its own restart or
// rebuild.
func (w injector) staleTailReturns(c replicaRoles) {
	cut := []link{{c.leader.host, c.first.host}, {c.leader.host, c.second.host}}
	for _, l := range cut {
		w.net.cut[l] = true
		w.after(200*time.Millisecond, func() { delete(w.net.cut, l) })
	}
	wait := func() {}
	w.runSteps(100*time.Millisecond, wait, onRunning((*node).crash, c.leader))
	before := []func(){wait, wait, wait, wait, wait, wait, onRunning((*node).delayCleaner, c.leader, c.first, c.second)}
	change := []func(){onRunning((*node).crash, c.first, c.second), startStopped(c.first, c.second)}
	if w.chance(0.6) {
		change = []func(){
			func() {
				if w.quorumSurvivesLossOf(c.second) {
					w.stop(c.second, c.second.wipe)
				}
			},
			wait, wait, onRunning((*node).crash, c.first),
		}
	}
	w.runSteps(400*time.Millisecond, slices.Concat(before, change, []func(){startStopped(c.leader), wait, startStopped(c.first)})...)
}

// uncleanElection isolates the leader, while the other replicas continue and archive. The old
// leader either crashes soon, or accumulates a long uncommitted tail. It returns, and is elected
// before it has fetched. The others' fetches are delayed too.
func (w injector) uncleanElection(p part, c replicaRoles) {
	for _, n := range w.nodes {
		for _, l := range []link{{c.leader.host, n.host}, {n.host, c.leader.host}} {
			w.net.cut[l] = true
			w.after(time.Second, func() { delete(w.net.cut, l) })
		}
	}
	wait := func() {}
	if w.chance(0.5) {
		w.runSteps(100*time.Millisecond, wait, onRunning((*node).crash, c.leader))
	} else {
		w.runSteps(100*time.Millisecond, wait, func() { w.fenceFalsely(c.leader) })
	}
	c.leader.fetchesFrom = w.now + 2*time.Second
	w.runSteps(400*time.Millisecond, wait, wait, wait, startStopped(c.leader), func() {
		t, ok := w.newestImage().TopicByID(p.topic)
		b, registered := w.newestImage().Broker(c.leader.id)
		if !ok || registered && b.Draining { // another fault may be restarting the broker
			return
		}
		m := &t.Partitions[p.index]
		w.proposeCommand(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: p.topic, Partition: p.index, LeaderEpoch: m.LeaderEpoch, PartitionEpoch: m.PartitionEpoch,
			Kind: metadata.ElectionUnclean, Leader: c.leader.id, NewEpoch: true, ISR: []metadata.Member{c.leader.self()},
			Replicas: m.Replicas, Adding: m.Adding, Removing: m.Removing,
		}}})
		c.first.fetchesFrom = w.now + w.between(0, time.Second)
	})
}

// laggingSuccessor replaces a leader with a follower that has all records, but not the newest high
// watermark or log start. A backup is taken before the other follower has fetched from the new
// leader.
func (w injector) laggingSuccessor(p part, c replicaRoles) {
	for _, n := range []*node{c.first, c.second} {
		n.ignoreBoundsUntil = w.now + 600*time.Millisecond
	}
	w.runSteps(150*time.Millisecond, func() {
		if r := c.leader.replicas[p]; r != nil && !c.leader.paused && w.chance(0.5) {
			w.trim(r)
		}
	}, func() {}, func() {
		w.fenceFalsely(c.leader)
		c.first.fetchesFrom, c.second.fetchesFrom = w.now+100*time.Millisecond, w.now+100*time.Millisecond
		if l := w.raft.leader; l != nil && l.controller != nil {
			b := l.controller.backups
			l.schedule(20*time.Millisecond, func() { b.takeBackup(5) })
		}
	})
}

// powerLossAfterTxn sometimes syncs every log just before a transaction ends. It returns a function
// to call after the response, which makes all brokers lose power. That loses little more than the
// markers.
func (w injector) powerLossAfterTxn() (onResponse func()) {
	if w.healed || !w.chance(w.o.PowerLossAfterTxn) {
		return func() {}
	}
	for _, n := range w.nodes {
		for _, r := range n.sortedReplicas() {
			r.sync()
		}
	}
	return func() {
		w.runSteps(w.between(5*time.Millisecond, 100*time.Millisecond), func() {}, func() { w.inject(FaultPowerLossAll) })
	}
}
