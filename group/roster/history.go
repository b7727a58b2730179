package roster

import (
	"time"

	"github.com/karstlog/karst/group"
)

// history follows a rebalance from the rise of the group epoch until every member has its target.
type history struct {
	running bool
	began   time.Duration
	entry   group.Rebalance
}

// begin starts a rebalance unless one is running.
func (h *history) begin(now group.Now, cause group.Cause, member string) {
	if !h.running {
		*h = history{running: true, began: now.Mono, entry: group.Rebalance{Cause: cause, Member: member, Started: now.Wall}}
	}
}

func (r *Roster[K, D]) settled() bool { return r.Epoch == r.TargetEpoch && len(r.behind) == 0 }

func (r *Roster[K, D]) maybeEndRebalance(s *group.Step) {
	if h := &r.history; h.running && r.settled() {
		h.running, h.entry.Generation, h.entry.Members, h.entry.Took = false, r.Epoch, r.Len(), s.Now.Mono-h.began
		s.Rebalanced(h.entry)
	}
}
