package sim

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/replication"
)

// confirmWindow is how long a replaced leader may still count as confirmed.
const confirmWindow = 2 * time.Second

// confirm checks whether a leader is still confirmed, and gets the controller's confirmation if the
// leader needs one. That confirmation is a barrier, which passes if the broker reaches the quorum
// and has applied all of its log.
func (r *replica) confirm() {
	n, quorum := r.n, r.n.w.raft
	if !r.leader.CheckLeadership(replication.LeaseState{}, n.mono()).NeedsController {
		return
	}
	if l := quorum.leader; l != nil && quorum.hasQuorum(l) && n.w.net.bidirectional(n.host, l.host) && n.applied == len(quorum.log) {
		r.leader.RecordControllerConfirmation(n.mono())
	}
}

// watchStaleLeaders simulates a new group member that knows a committed offset, and fetches from
// each replica that considers itself the leader.
func (w *World) watchStaleLeaders() {
	if w.healed {
		return
	}
	for _, n := range w.nodes {
		for _, r := range n.sortedReplicas() {
			t := w.oracleOf(r.part)
			if r.leader == nil || r.view.LeaderEpoch >= t.epoch || t.durableEnd == 0 {
				continue
			}
			if r.log.End() < t.durableEnd || t.recs[t.durableEnd-1].epoch > int32(r.view.LeaderEpoch) {
				w.checkStale(r, t.durableEnd)
			}
		}
	}
	w.after(200*time.Millisecond, w.watchStaleLeaders)
}

// checkStale checks a replaced leader that is missing a committed offset. It must never report that
// offset as out of range, and must be unconfirmed after confirmWindow. A leader cannot know of
// replicas or a min.insync.replicas that changed after it was isolated, so in worlds with such
// changes a follower's fetch may mislead it.
func (w *World) checkStale(r *replica, committed int64) {
	leader, asked := r.leader, r.n.mono()
	mayMislead := slices.Contains(w.o.Faults, FaultChangeMinISR) || slices.Contains(w.o.Faults, FaultReassign)
	w.after(confirmWindow+time.Millisecond, func() {
		switch {
		case r.leader != leader || mayMislead && !r.fetchedAt.Before(asked):
		case leader.ConfirmedSince(asked):
			w.fail("%s was replaced, and calls the committed offset %d out of range", r, committed)
		case leader.Confirmed(r.n.mono()):
			w.fail("%s was replaced %s ago, and still counts as confirmed", r, confirmWindow)
		}
	})
}

// makeLeaderStale shrinks the ISR of a random leader with a crash, and then drops that leader's
// inbound traffic. The crashed broker returns and joins the ISR of the next leader, of which the
// old one knows nothing.
func (w injector) makeLeaderStale(other *node) {
	leader := w.someLeader()
	if leader == nil || leader == other || !other.up {
		return
	}
	other.crash()
	w.after(w.between(500*time.Millisecond, 1500*time.Millisecond), func() {
		if w.healed {
			return
		}
		for _, m := range w.nodes {
			l := link{m.host, leader.host}
			w.net.cut[l] = true
			w.after(6*time.Second, func() { delete(w.net.cut, l) })
		}
		if !other.up {
			other.start()
		}
	})
}
