package roster

import (
	"time"

	"github.com/karstlog/karst/group"
)

// rebalanceTracker tracks a rebalance, from the moment the group epoch rises until every member has
// its target assignment.
type rebalanceTracker struct {
	began time.Duration
	entry *group.Rebalance // nil while none is running
}

// begin starts a rebalance unless one is running.
func (h *rebalanceTracker) begin(now group.Now, cause group.Cause, member string) {
	if h.entry == nil {
		*h = rebalanceTracker{began: now.Mono, entry: &group.Rebalance{Cause: cause, Member: member, Started: now.Wall}}
	}
}

func (r *Tracker[K, D]) allReconciled() bool {
	return r.Epoch == r.TargetEpoch && r.unreconciled.Len() == 0
}

func (r *Tracker[K, D]) maybeEndRebalance(s *group.Step) {
	if h := &r.history; h.entry != nil && r.allReconciled() {
		h.entry.Generation, h.entry.Members, h.entry.Took = r.Epoch, r.Len(), s.Now.Mono-h.began
		s.RecordRebalance(*h.entry)
		h.entry = nil
	}
}
