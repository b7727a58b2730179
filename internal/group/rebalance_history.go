package group

import (
	"cmp"
	"time"
	"unicode/utf8"
)

// newMemberTimeout bounds how long a new member may wait for the end of its first rebalance. It cannot send heartbeats
// before it knows its id, and its client may be gone; Kafka has the same five minutes.
const newMemberTimeout = 5 * time.Minute

// runningRebalance is a rebalance in progress: first the members join, then they sync.
type runningRebalance struct {
	deadline  time.Duration // end of the join or sync phase; late members are removed
	initial   bool          // the rebalance began in an Empty group and waits for the initial delay
	newcomer  bool          // a member joined during the current delay
	remaining time.Duration // by how much the delay can still be extended
	assign    WriteID       // the leader's assignments are being written
	started   ClockReading
	removed   int    // members that were removed for being late
	late      string // id of the first removed member
	cause     rebalanceCause
}

// rebalanceCause records why a rebalance began.
type rebalanceCause struct {
	kind   RebalanceCause
	member string
	reason string // the client's reason (KIP-800)
}

// RebalanceCause is the reason for a rebalance.
type RebalanceCause string

// The causes of a rebalance.
const (
	CauseMemberJoined         RebalanceCause = "member joined"
	CauseMemberChanged        RebalanceCause = "member changed its protocols or subscription"
	CauseLeaderRejoined       RebalanceCause = "leader joined again"
	CauseStaticMemberRejoined RebalanceCause = "static member returned before the assignment"
	CauseMemberLeft           RebalanceCause = "member left"
	CauseSessionTimeout       RebalanceCause = "session timed out"
	CauseSyncTimeout          RebalanceCause = "member did not ask for its assignment in time"
	CauseWriteFailed          RebalanceCause = "assignment could not be written"
	CauseDowngrade            RebalanceCause = "last member of the consumer protocol left"
	CauseTopicsChanged        RebalanceCause = "subscriptions or topics changed"
	CauseOffsetReset          RebalanceCause = "offsets were reset"
	maxHistory                               = 16
	maxReasonBytes                           = 255
)

// Rebalance describes a finished rebalance, for operators.
type Rebalance struct {
	Generation int32 // the generation that the rebalance produced
	Cause      RebalanceCause
	Member     string        // the member that caused the rebalance
	Reason     string        // the client's reason (KIP-800), truncated to 255 bytes
	Started    int64         // milliseconds since 1970
	Took       time.Duration // until all members had joined
	Members    int           // in the new generation
	Removed    int           // members that did not join again in time
	Late       string        // id of the first removed member
}

// RebalanceHistory returns the last 16 rebalances that this coordinator has seen, oldest first.
func (g *Group) RebalanceHistory() []Rebalance {
	return append([]Rebalance(nil), g.classic.history...)
}

// rebalance starts a rebalance, or continues the running one.
func (g *Group) rebalance(s *step, why rebalanceCause) {
	if g.classic.state == PreparingRebalance {
		g.maybeEndJoinPhase(s)
		return
	}
	c := &g.classic
	g.failParkedSyncs(s, ErrRebalanceInProgress)
	initial := c.state == Empty
	c.round = runningRebalance{started: s.now, cause: why, initial: initial}
	wait := c.maxRebalanceTimeout()
	if initial {
		wait = g.conf.InitialDelay
		c.round.remaining = max(c.maxRebalanceTimeout()-wait, 0)
	}
	c.round.deadline = s.now.Mono + wait
	c.noteDeadline(c.round.deadline)
	c.enterState(PreparingRebalance, s.now)
	for _, m := range c.members {
		m.syncPending = false
	}
	if initial && wait <= 0 {
		g.endJoinPhase(s)
		return
	}
	g.maybeEndJoinPhase(s)
}

// failParkedSyncs fails every parked SyncGroup with err.
func (g *Group) failParkedSyncs(s *step, err error) {
	if g.classic.state != CompletingRebalance {
		return
	}
	for _, m := range g.classic.sortedMembers() {
		if m.sync != 0 {
			s.reject(m.sync, err)
			m.sync = 0
			g.classic.renewSession(m, s.now)
		}
	}
}

// maybeEndJoinPhase ends the join phase once all members have joined, and no new member has yet to
// join with the id that it was given (KIP-394).
func (g *Group) maybeEndJoinPhase(s *step) {
	c := &g.classic
	if c.state == PreparingRebalance && !c.round.initial && c.joining == len(c.members) && len(c.reserved) == 0 {
		g.endJoinPhase(s)
	}
}

// joinTimedOut handles the deadline of the join phase. The initial delay is extended while new members arrive, up to the
// rebalance timeout.
func (g *Group) joinTimedOut(s *step) {
	r := &g.classic.round
	if r.initial && (r.newcomer || g.awaitsMembers(s.now)) && r.remaining > 0 {
		wait := min(g.conf.InitialDelay, r.remaining)
		r.newcomer = false
		r.remaining -= wait
		r.deadline = s.now.Mono + wait
		g.classic.noteDeadline(r.deadline)
		return
	}
	g.endJoinPhase(s)
}

// endJoinPhase ends the join phase. It removes dynamic members that have not joined, and sends the
// generation and leader to those that have. Absent static members stay until their session expires;
// Kafka removes them when they fail to sync.
func (g *Group) endJoinPhase(s *step) {
	c := &g.classic
	for _, m := range c.sortedMembers() {
		if m.join == 0 && m.instanceID == "" {
			c.remove(m)
			c.round.removed, c.round.late = c.round.removed+1, cmp.Or(c.round.late, m.id)
		}
	}
	if len(c.members) > 0 && c.joining == 0 {
		// Only absent static members remain. Wait until they return or their sessions expire.
		c.round.deadline = s.now.Mono + c.maxRebalanceTimeout()
		c.noteDeadline(c.round.deadline)
		return
	}
	c.generation++
	g.recordRebalance(s.now)
	if len(c.members) == 0 {
		c.protocol, c.leader = "", ""
		c.enterState(Empty, s.now)
		c.collectSubscriptions()
		g.write(s, &pendingWrite{}, g.metadataRecord(nil, s.now))
		return
	}
	g.electLeader()
	c.protocol = c.chooseProtocol()
	c.collectSubscriptions()
	c.enterState(CompletingRebalance, s.now)
	g.respondToJoins(s)
}

// electLeader keeps the group's leader if that member has rejoined. Otherwise the first member that
// has joined becomes the leader.
func (g *Group) electLeader() {
	c := &g.classic
	if m := c.members[c.leader]; m != nil && m.join != 0 {
		return
	}
	for _, m := range c.sortedMembers() {
		if m.join != 0 {
			c.leader = m.id
			return
		}
	}
}

// respondToJoins responds to all parked JoinGroup calls. Each of those members must now send SyncGroup.
func (g *Group) respondToJoins(s *step) {
	c := &g.classic
	c.round.deadline = s.now.Mono + c.maxRebalanceTimeout()
	c.noteDeadline(c.round.deadline)
	for _, m := range c.sortedMembers() {
		if m.join == 0 {
			continue
		}
		s.respond(m.join, g.joinResponse(m, m.id == c.leader))
		m.join = 0
		m.isNew, m.syncPending = false, true
		c.renewSession(m, s.now)
	}
	c.joining = 0
}

// joinResponse builds a member's JoinGroup response for the current generation.
func (g *Group) joinResponse(m *member, withMembers bool) *JoinResponse {
	c := &g.classic
	a := &JoinResponse{
		MemberID: m.id, Generation: c.generation, ProtocolType: c.protocolType, Protocol: c.protocol, Leader: c.leader,
	}
	if withMembers {
		for _, m := range c.sortedMembers() {
			a.Members = append(a.Members, JoinMember{m.id, m.instanceID, m.metadata(c.protocol)})
		}
	}
	return a
}

// recordRebalance adds the rebalance to the group's history.
func (g *Group) recordRebalance(now ClockReading) {
	c := &g.classic
	c.addToHistory(Rebalance{
		Generation: c.generation, Cause: c.round.cause.kind, Member: c.round.cause.member, Reason: truncateReason(c.round.cause.reason),
		Started: c.round.started.Wall, Took: now.Mono - c.round.started.Mono, Members: len(c.members), Removed: c.round.removed,
		Late: c.round.late,
	})
}

func (c *classic) addToHistory(r Rebalance) {
	if len(c.history) == maxHistory {
		c.history = append(c.history[:0:0], c.history[1:]...)
	}
	c.history = append(c.history, r)
}

// truncateReason shortens a reason at a character boundary.
func truncateReason(s string) string {
	if len(s) <= maxReasonBytes {
		return s
	}
	n := maxReasonBytes
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}
