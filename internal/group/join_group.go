package group

import (
	"math"
	"slices"
	"time"
)

// checkJoin rejects a JoinGroup that no group would accept.
func (g *Group) checkJoin(r *JoinRequest) error {
	if err := g.checkID(); err != nil {
		return err
	}
	if r.SessionTimeout < g.conf.MinSession || r.SessionTimeout > g.conf.MaxSession {
		return ErrInvalidSessionTimeout
	}
	if r.tooLong() {
		return ErrNameTooLong
	}
	return nil
}

// join handles a JoinGroup request.
func (g *Group) join(s *step, r *JoinRequest) error {
	if err := g.checkJoin(r); err != nil {
		return err
	}
	if r.MemberID != "" && !g.exists() {
		return ErrUnknownMember
	}
	if !g.hasRoomForMember(r) {
		delete(g.classic.reserved, r.MemberID)
		g.maybeEndJoinPhase(s)
		return ErrMaxSizeReached
	}
	if !g.classic.admitsProtocols(r.ProtocolType, r.Protocols) {
		return ErrInconsistentProtocol
	}
	if r.MemberID == "" {
		return g.joinNew(s, r)
	}
	return g.rejoin(s, r)
}

// checkID rejects group ids that are invalid in a member's request.
func (g *Group) checkID() error {
	if g.id == "" || len(g.id) > maxString {
		return ErrInvalidGroupID
	}
	return nil
}

// tooLong reports whether something in the request does not fit into the record of the group. Flexible versions can carry
// more than the 32767 bytes of a stored string.
func (r *JoinRequest) tooLong() bool {
	// A new member's id is built from these strings, so leave room for it.
	if len(r.ClientID)+len(r.MemberIDSuffix) >= maxString || len(r.InstanceID)+len(r.MemberIDSuffix) >= maxString {
		return true
	}
	return len(r.MemberID) > maxString || len(r.ProtocolType) > maxString || len(r.ClientHost) > maxString ||
		slices.ContainsFunc(r.Protocols, func(p Protocol) bool { return len(p.Name) > maxString })
}

// hasRoomForMember enforces the maximum group size. During the join phase only the members that
// have joined count. In other states existing members may always rejoin, including static ones
// without their member id.
func (g *Group) hasRoomForMember(r *JoinRequest) bool {
	c := &g.classic
	m := c.members[r.MemberID]
	if r.MemberID == "" && r.InstanceID != "" {
		m = c.members[c.instances[r.InstanceID]]
	}
	switch c.state {
	case PreparingRebalance:
		return m != nil && m.join != 0 || c.joining < g.conf.MaxSize
	case CompletingRebalance, Stable:
		return m != nil || len(c.members) < g.conf.MaxSize
	default:
		return true
	}
}

// joinNew handles a JoinGroup without a member id.
func (g *Group) joinNew(s *step, r *JoinRequest) error {
	c := &g.classic
	if r.InstanceID != "" {
		id := r.InstanceID + "-" + r.MemberIDSuffix
		if old := c.members[c.instances[r.InstanceID]]; old != nil {
			g.replaceStaticMember(s, r, old, id)
			return nil
		}
		g.addMember(s, r, id)
		return nil
	}
	id := r.ClientID + "-" + r.MemberIDSuffix
	if !r.RequireKnownMemberID {
		g.addMember(s, r, id)
		return nil
	}
	until := s.now.Mono + r.SessionTimeout
	c.reserved.add(id, until)
	c.noteDeadline(until)
	return &MemberIDRequiredError{MemberID: id}
}

// rejoin handles a JoinGroup with a member id: that of an existing member, or one that a new member
// got with MEMBER_ID_REQUIRED.
func (g *Group) rejoin(s *step, r *JoinRequest) error {
	c := &g.classic
	if _, ok := c.reserved[r.MemberID]; ok && r.InstanceID == "" {
		delete(c.reserved, r.MemberID)
		g.addMember(s, r, r.MemberID)
		return nil
	}
	m, err := c.checkMemberIDs(r.MemberID, r.InstanceID)
	if err != nil {
		return err
	}
	same := m.sameProtocols(r.Protocols)
	switch {
	case c.state == CompletingRebalance && same:
		// The member missed the response. Repeat it without another rebalance.
		g.repeatJoinResponse(s, m, m.id == c.leader)
	case c.state == Stable && same && m.id != c.leader:
		g.repeatJoinResponse(s, m, false)
	default:
		g.parkJoin(s, m, r)
		g.rebalance(s, rebalanceCause{g.rejoinCause(m, same), m.id, r.Reason})
	}
	return nil
}

// rejoinCause returns the rebalance cause for a member that rejoins.
func (g *Group) rejoinCause(m *member, same bool) RebalanceCause {
	if same && m.id == g.classic.leader {
		return CauseLeaderRejoined
	}
	return CauseMemberChanged
}

// repeatJoinResponse responds with the current generation.
func (g *Group) repeatJoinResponse(s *step, m *member, withMembers bool) {
	s.respond(s.ticket, g.joinResponse(m, withMembers))
	g.classic.renewSession(m, s.now)
}

// addMember creates a member and starts a rebalance.
func (g *Group) addMember(s *step, r *JoinRequest, id string) {
	c := &g.classic
	m := &member{
		id: id, instanceID: r.InstanceID, client: client{r.ClientID, r.ClientHost},
		session: r.SessionTimeout, rebalance: r.rebalanceTimeout(), protocols: distinct(r.Protocols),
		deadline: s.now.Mono + newMemberTimeout, join: s.ticket, isNew: true,
	}
	if len(c.members) == 0 {
		c.protocolType = r.ProtocolType
	}
	if c.leader == "" {
		c.leader = id
	}
	c.insert(m)
	if c.state == PreparingRebalance {
		c.round.newcomer = true
	}
	g.rebalance(s, rebalanceCause{CauseMemberJoined, id, r.Reason})
}

// parkJoin holds the member's JoinGroup until the join phase ends. An earlier JoinGroup of that
// member, presumably from a lost connection, gets a retriable error.
func (g *Group) parkJoin(s *step, m *member, r *JoinRequest) {
	c := &g.classic
	g.updateFromJoin(m, r)
	if m.join != 0 {
		s.reject(m.join, ErrRebalanceInProgress)
		c.joining--
	}
	m.join = s.ticket
	c.joining++
}

// updateFromJoin updates the member from its JoinGroup request.
func (g *Group) updateFromJoin(m *member, r *JoinRequest) {
	g.classic.countProtocols(m.protocols, -1)
	m.client = client{r.ClientID, r.ClientHost}
	m.session, m.rebalance, m.protocols = r.SessionTimeout, r.rebalanceTimeout(), distinct(r.Protocols)
	g.classic.countProtocols(m.protocols, 1)
}

// rebalanceTimeout is how long the member may take to rejoin. Version 0 has only the session timeout.
func (r *JoinRequest) rebalanceTimeout() time.Duration {
	if r.RebalanceTimeout <= 0 {
		return r.SessionTimeout
	}
	return min(r.RebalanceTimeout, math.MaxInt32*time.Millisecond)
}

// distinct returns the list without duplicates.
func distinct(ps []Protocol) []Protocol {
	out := make([]Protocol, 0, len(ps))
	for _, p := range ps {
		if !slices.ContainsFunc(out, func(q Protocol) bool { return q.Name == p.Name }) {
			out = append(out, p)
		}
	}
	return out
}

// replaceStaticMember handles a static member that returns without its member id. It replaces the
// old member, whose waiting calls are fenced (KIP-345). A Stable group does not rebalance if the
// subscription is unchanged and the old member was not revoking partitions.
func (g *Group) replaceStaticMember(s *step, r *JoinRequest, old *member, id string) {
	c := &g.classic
	wasLeader, leaderBefore := c.leader == old.id, c.leader
	s.reject(old.join, ErrFencedInstance)
	s.reject(old.sync, ErrFencedInstance)
	c.remove(old)
	m := *old
	m.id, m.join, m.sync, m.isNew, m.syncPending = id, 0, 0, false, false
	c.insert(&m)
	g.updateFromJoin(&m, r)
	if wasLeader {
		c.leader = id
	}
	c.renewSession(&m, s.now)
	same := c.chooseProtocol() == c.protocol && c.sameTopics(old, &m)
	if c.state != Stable || !same || c.isRevoking(old) {
		g.parkJoin(s, &m, r)
		g.rebalance(s, rebalanceCause{g.staticRejoinCause(same), id, r.Reason})
		return
	}
	a := g.joinResponse(&m, wasLeader && r.SkipAssignment)
	a.SkipAssignment = wasLeader && r.SkipAssignment
	if !r.SkipAssignment {
		// A client without SkipAssignment must not see itself as the leader, or it would compute new assignments.
		a.Leader = leaderBefore
	}
	g.write(s, &pendingWrite{held: []Reply{{Ticket: s.ticket, Response: a}}}, g.metadataRecord(nil, s.now))
}

func (g *Group) staticRejoinCause(same bool) RebalanceCause {
	if same {
		return CauseStaticMemberRejoined
	}
	return CauseMemberChanged
}

// isRevoking reports whether a cooperative member joined with partitions that it was then not
// assigned. Those partitions have no owner until the member revokes them and rejoins (KIP-429). A
// member that restarts before then no longer knows about them, so the coordinator must start the
// second rebalance.
func (c *classic) isRevoking(m *member) bool {
	if c.protocolType != consumerType {
		return false
	}
	assigned := map[TopicPartition]bool{}
	for _, tp := range assignedPartitions(m.assignment) {
		assigned[tp] = true
	}
	return slices.ContainsFunc(ownedPartitions(m.metadata(c.protocol)), func(tp TopicPartition) bool { return !assigned[tp] })
}

// sameTopics reports whether a returning static member subscribes to the same topics as its
// predecessor. Comparing the whole metadata would not do, because a sticky assignor adds the
// partitions that the member owned. Kafka compares nothing here, so there a static member's new
// topics wait for the next rebalance.
func (c *classic) sameTopics(old, m *member) bool {
	if c.protocolType != consumerType {
		return true
	}
	before, err := SubscribedTopics(old.metadata(c.protocol))
	after, err2 := SubscribedTopics(m.metadata(c.protocol))
	if err != nil || err2 != nil {
		return err != nil && err2 != nil
	}
	slices.Sort(before)
	slices.Sort(after)
	return slices.Equal(slices.Compact(before), slices.Compact(after))
}
