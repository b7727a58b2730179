package group

import (
	"slices"
	"time"
)

// NextDeadline returns when to call Tick, on ClockReading.Mono, or false if there is no deadline.
// The time may be early; Tick then does nothing and the next deadline is exact.
func (g *Group) NextDeadline() (time.Duration, bool) {
	next, ok := g.classic.wake, g.classic.wake != never
	if m := g.runner.members; m != nil {
		next, ok = m.NextDeadline()
	}
	if at := g.tracked.resumeAt; at != 0 && g.PartitionCountsStale() && (!ok || at < next) {
		return at, true
	}
	return next, ok
}

// Tick handles expired deadlines: of member ids handed to new members, of sessions, and of the sync
// and join phases.
func (g *Group) Tick(now ClockReading) Decision {
	g.updateActivity(now)
	s := &step{now: now}
	if m := g.runner.members; m != nil {
		g.runner.runStep(s, func(s *MembershipStep) error { m.Tick(s); return nil })
		return s.out
	}
	if now.Mono < g.classic.wake {
		return s.out
	}
	g.expirePendingIDs(now)
	g.expireSessions(s)
	g.removeUnsyncedMembers(s)
	c := &g.classic
	if c.state == PreparingRebalance && now.Mono >= c.round.deadline {
		g.joinTimedOut(s)
	} else {
		g.maybeEndJoinPhase(s)
	}
	g.updateDeadline()
	return s.out
}

// expirePendingIDs withdraws the member ids that were handed to new members who did not join with
// them in time.
func (g *Group) expirePendingIDs(now ClockReading) {
	for id, until := range g.classic.reserved {
		if now.Mono >= until {
			delete(g.classic.reserved, id)
		}
	}
}

// expireSessions removes the members whose session has expired.
func (g *Group) expireSessions(s *step) {
	g.removeAndRebalance(s, CauseSessionTimeout, func(m *member) bool { return m.expired(s.now.Mono) })
}

// removeUnsyncedMembers removes the members that joined and did not ask for their assignments.
func (g *Group) removeUnsyncedMembers(s *step) {
	c := &g.classic
	if s.now.Mono < c.round.deadline || c.state != CompletingRebalance && c.state != Stable {
		return
	}
	g.removeAndRebalance(s, CauseSyncTimeout, func(m *member) bool { return m.syncPending })
}

// removeAndRebalance removes the selected members and starts a rebalance.
func (g *Group) removeAndRebalance(s *step, kind RebalanceCause, out func(*member) bool) {
	var gone []string
	for _, m := range g.classic.sortedMembers() {
		if out(m) {
			g.removeMember(s, m)
			gone = append(gone, m.id)
		}
	}
	if len(gone) > 0 {
		if kind == CauseSessionTimeout {
			g.activity.noteSessionTimeout()
		}
		g.rebalance(s, rebalanceCause{kind: kind, member: gone[0]})
	}
}

// updateDeadline recomputes the earliest deadline.
func (g *Group) updateDeadline() {
	c := &g.classic
	c.wake = never
	owing := false
	for _, m := range c.members {
		if m.isNew || !m.awaitsResponse() {
			c.noteDeadline(m.deadline)
		}
		owing = owing || m.syncPending
	}
	for _, until := range c.reserved {
		c.noteDeadline(until)
	}
	if c.state == PreparingRebalance || owing {
		c.noteDeadline(c.round.deadline)
	}
}

// pendingTickets lists the tickets of all calls that are waiting for a reply.
func (g *Group) pendingTickets() []CallID {
	var ts []CallID
	for _, m := range g.classic.members {
		ts = append(ts, m.join, m.sync)
	}
	for _, f := range g.writes.open {
		for _, r := range f.held {
			ts = append(ts, r.Ticket)
		}
	}
	for _, j := range g.runner.jobs {
		ts = append(ts, j.ticket)
	}
	slices.Sort(ts)
	return slices.DeleteFunc(ts, func(t CallID) bool { return t == 0 })
}
