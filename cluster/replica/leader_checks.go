package replica

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// runLeaderChecks makes the leaders check their followers a few times per replica.lag.time.max.ms.
// It runs more often while a leader depends on the controller's confirmation, to renew that in
// time.
func (s *Set) runLeaderChecks(ctx context.Context) {
	usual := min(max(s.env.maxLag/4, 10*time.Millisecond), 2*time.Second)
	for round, interval := 0, usual; s.awaitLeaderCheck(ctx, interval); {
		if s.sessions.detachClosed() && interval == usual && !s.IsolatedFromController() {
			continue // leave the CPU to a failover
		}
		round++
		turns := 1 // with many leaders, each call checks only some of them for lagging followers
		if s.Image().PartitionCount() > largeSession {
			turns = min(max(1, int(s.env.maxLag/4/usual)), 3)
		}
		interval = usual
		if s.tickLeaders(round, turns) {
			interval = min(usual, renewInterval)
		}
	}
}

// awaitLeaderCheck waits for the given interval. It returns sooner when the broker is isolated,
// because only a check fails the waiting writes, or when the set of impaired brokers changes so
// that other followers may join the ISR.
func (s *Set) awaitLeaderCheck(ctx context.Context, interval time.Duration) bool {
	const step = 2 * timeutil.BaseInterval
	impaired := s.env.impaired()
	for end := time.Now().Add(interval); timeutil.Sleep(ctx.Done(), min(time.Until(end), timeutil.UntilTick(time.Now(), step))); {
		if time.Until(end) < timeutil.BaseInterval || s.IsolatedFromController() || !s.env.impaired().SameImpairments(impaired) {
			return true
		}
	}
	return false
}

// isIdleSoleReplica reports whether the leader is the partition's only replica and has committed
// its whole log. The periodic check skips such leaders: it could change nothing for them, and
// visiting them would be most of the work of an idle broker.
func (r *role) isIdleSoleReplica(p *Partition) bool {
	return r.err == nil && len(r.meta.Replicas) == 1 && len(r.meta.ELR) == 0 && !p.maybeUnconfirmed.Load() &&
		p.log.HighWatermark() == p.log.End()
}

// tickLeaders checks whether each leadership is confirmed, and reports whether any of them depends
// on the controller's confirmation. Each leader also checks for lagging followers, but only in
// every nth call, where n is the parameter turns.
func (s *Set) tickLeaders(round, turns int) (needsController bool) {
	serves := false
	for p := range s.partitions {
		r := p.role.Load()
		if !r.leads || r.isIdleSoleReplica(p) {
			serves = serves || r.leads
			continue
		}
		if (int(p.topic.id[0])+round)%turns == 0 {
			p.checkLaggingFollowers()
		}
		status, err := s.env.confirmer.check(p, r) // if the leadership has ended, status is zero
		if status.Expired {
			p.failWaitsOnExpiry(r)
		}
		needsController = needsController || status.NeedsController
		serves = serves || err == nil && status.Reason == replication.UnconfirmedReasonNone
	}
	s.serves.Store(serves)
	return needsController
}

// failWaitsOnExpiry fails the client requests that are waiting on an expired leadership, so that
// the clients look for the new leader. As after any change of leader, their records may still be
// committed.
func (p *Partition) failWaitsOnExpiry(r *role) {
	var ended commitList
	p.mu.Lock()
	if p.role.Load() != r {
		p.mu.Unlock()
		return
	}
	for w := p.mu.commits.head; w != nil; {
		next := w.next
		if w.FailOnExpiredLeadership {
			p.mu.commits.remove(w)
			ended.insert(w)
		}
		w = next
	}
	writes, deletions := ended.take(maxOffset, r.unconfirmedError()), p.endWaitsLocked(r.unconfirmedError())
	fetches := p.mu.parked.all(nil)
	p.mu.Unlock()
	finishCommitWaits(writes)
	deletions.finish()
	wakeAll(fetches)
}
