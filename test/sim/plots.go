package sim

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A plot is a fault of several steps, in an order that chance would seldom find. It picks a
// partition with three replicas and gives them roles. The times between its steps are still drawn.

// cast is the brokers of a partition: its leader, and two followers.
type cast struct{ leader, first, second *node }

// plot runs a fault of several steps, if some partition has three running replicas.
func (w injector) plot(f Fault) {
	p := w.parts[w.rng.IntN(len(w.parts))]
	topic, ok := w.newest().TopicByID(p.topic)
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
	c := cast{leader, followers[0], followers[1]}
	switch f {
	case Desert:
		w.desert(c)
	case Relay:
		w.relay(c)
	case Rewind:
		w.rewind(c)
	case Unclean:
		w.unclean(p, c)
	case Handover:
		w.handover(p, c)
	}
}

// play runs steps with about that pause between them. It ends when all is healed.
func (w injector) play(pause time.Duration, steps ...func()) {
	if len(steps) > 0 && !w.healed {
		steps[0]()
		w.after(w.between(pause*3/4, pause*5/4), func() { w.play(pause, steps[1:]...) })
	}
}

// all returns a step that does the same to several brokers, if they run.
func all(do func(*node), nodes ...*node) func() {
	return func() {
		for _, n := range nodes {
			if n.up {
				do(n)
			}
		}
	}
}

// starts returns a step that starts those brokers that are down.
func starts(nodes ...*node) func() {
	return func() {
		for _, n := range nodes {
			if !n.up {
				n.start()
			}
		}
	}
}

func (n *node) syncLate(d time.Duration) { n.syncsFrom = n.w.now + d }

func (n *node) cleanLate() { n.cleansFrom = n.w.now + 3*time.Second }

// desert lets only the leader sync. It dies, and the followers lose power after it has left the ISR.
func (w injector) desert(c cast) {
	c.first.syncLate(2 * time.Second)
	c.second.syncLate(2 * time.Second)
	w.play(500*time.Millisecond, func() {}, func() {},
		all((*node).crash, c.leader),
		all((*node).powerCut, c.first, c.second),
		starts(c.first, c.second),
		starts(c.leader))
}

// rewind lets only the followers sync and compact. They die, and the leader loses power after they
// have left the ISR. With min.insync.replicas=1 they must then truncate what they have compacted.
func (w injector) rewind(c cast) {
	c.leader.syncLate(2 * time.Second)
	c.leader.cleanLate()
	w.play(500*time.Millisecond, func() {}, func() {},
		all((*node).crash, c.first, c.second),
		all((*node).powerCut, c.leader),
		starts(c.leader),
		starts(c.first, c.second))
}

// relay takes the leader away with an uncommitted tail, while the others go on and compact. It
// returns to a leader that has not removed anything since it started, or since it was copied.
func (w injector) relay(c cast) {
	cut := []link{{c.leader.host, c.first.host}, {c.leader.host, c.second.host}}
	for _, l := range cut {
		w.net.cut[l] = true
		w.after(200*time.Millisecond, func() { delete(w.net.cut, l) })
	}
	wait := func() {}
	w.play(100*time.Millisecond, wait, all((*node).crash, c.leader))
	before := []func(){wait, wait, wait, wait, wait, wait, all((*node).cleanLate, c.leader, c.first, c.second)}
	change := []func(){all((*node).crash, c.first, c.second), starts(c.first, c.second)}
	if w.chance(0.6) {
		change = []func(){
			func() {
				if w.spare(c.second) {
					w.stop(c.second, c.second.wipe)
				}
			},
			wait, wait, all((*node).crash, c.first),
		}
	}
	w.play(400*time.Millisecond, slices.Concat(before, change, []func(){starts(c.leader), wait, starts(c.first)})...)
}

// unclean cuts the leader off, while the others go on and archive. It dies soon, or takes a long
// uncommitted tail. It returns, and is elected before it has fetched. The others fetch late, too.
func (w injector) unclean(p part, c cast) {
	for _, n := range w.nodes {
		for _, l := range []link{{c.leader.host, n.host}, {n.host, c.leader.host}} {
			w.net.cut[l] = true
			w.after(time.Second, func() { delete(w.net.cut, l) })
		}
	}
	wait := func() {}
	if w.chance(0.5) {
		w.play(100*time.Millisecond, wait, all((*node).crash, c.leader))
	} else {
		w.play(100*time.Millisecond, wait, func() { w.suspect(c.leader) })
	}
	c.leader.fetchesFrom = w.now + 2*time.Second
	w.play(400*time.Millisecond, wait, wait, wait, starts(c.leader), func() {
		t, ok := w.newest().TopicByID(p.topic)
		b, registered := w.newest().Broker(c.leader.id)
		if !ok || registered && b.Draining { // another fault may be restarting the broker
			return
		}
		m := &t.Partitions[p.index]
		w.command(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: p.topic, Partition: p.index, LeaderEpoch: m.LeaderEpoch, PartitionEpoch: m.PartitionEpoch,
			Kind: metadata.ChangeUnclean, Leader: c.leader.id, NewEpoch: true, ISR: []metadata.Member{c.leader.self()},
			Replicas: m.Replicas, Adding: m.Adding, Removing: m.Removing,
		}}})
		c.first.fetchesFrom = w.now + w.between(0, time.Second)
	})
}

// handover replaces a leader by a follower that has all records, but not the newest high watermark
// or log start. A backup is cut before the other follower has fetched from it.
func (w injector) handover(p part, c cast) {
	for _, n := range []*node{c.first, c.second} {
		n.deafUntil = w.now + 600*time.Millisecond
	}
	w.play(150*time.Millisecond, func() {
		if r := c.leader.replicas[p]; r != nil && !c.leader.paused && w.chance(0.5) {
			w.trim(r)
		}
	}, func() {}, func() {
		w.suspect(c.leader)
		c.first.fetchesFrom, c.second.fetchesFrom = w.now+100*time.Millisecond, w.now+100*time.Millisecond
		if l := w.raft.leader; l != nil && l.controller != nil {
			b := l.controller.backups
			l.later(20*time.Millisecond, func() { b.cut(5) })
		}
	})
}

// cutAfterEnd syncs every log just before a transaction ends. It returns what to do after the
// answer: a power cut of all, which takes little more than the markers.
func (w injector) cutAfterEnd() (answered func()) {
	if w.healed || !w.chance(w.o.CutAfterEnd) {
		return func() {}
	}
	for _, n := range w.nodes {
		for _, r := range n.sorted() {
			r.sync()
		}
	}
	return func() {
		w.play(w.between(5*time.Millisecond, 100*time.Millisecond), func() {}, func() { w.inflict(PowerCutMany) })
	}
}
