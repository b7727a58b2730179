package sim

import (
	"slices"
	"time"
)

// confirmWindow is how long a replaced leader may still count as confirmed.
const confirmWindow = 2 * time.Second

// watchStaleLeaders plays a new group member that knows a committed offset and asks each replica that considers itself the leader.
// A leader cannot know of replicas or a min.insync.replicas that changed after it was cut off, so such worlds are left out.
func (w *World) watchStaleLeaders() {
	if w.healed || slices.Contains(w.o.Faults, Bar) || slices.Contains(w.o.Faults, Reassign) {
		return
	}
	for _, n := range w.nodes {
		for _, r := range n.sorted() {
			if t := w.truthOf(r.part); r.leader != nil && r.view.LeaderEpoch < t.epoch && r.log.End() < t.firm {
				w.checkStale(r, t.firm)
			}
		}
	}
	w.after(200*time.Millisecond, w.watchStaleLeaders)
}

// checkStale follows a replaced leader whose log ends below a committed offset. It must never call that offset out of
// range. If its ISR has all replicas, it must be unconfirmed one window later.
func (w *World) checkStale(r *replica, committed int64) {
	leader, asked := r.leader, r.n.mono()
	w.after(confirmWindow, func() {
		switch {
		case r.leader != leader:
		case leader.ConfirmedSince(asked):
			w.fail("%s was replaced, and calls the committed offset %d out of range", r, committed)
		case len(r.view.ISR) == len(r.view.Replicas) && leader.Confirmed(r.n.mono()):
			w.fail("%s was replaced %s ago, and still counts as confirmed", r, confirmWindow)
		}
	})
}
