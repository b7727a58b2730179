package group

// heartbeat handles a Heartbeat request.
func (g *Group) heartbeat(s *step, r *HeartbeatRequest) error {
	if err := g.checkID(); err != nil {
		return err
	}
	m, err := g.classic.checkGeneration(r.MemberID, r.InstanceID, r.Generation)
	if err != nil {
		return err
	}
	g.classic.renewSession(m, s.now)
	if g.classic.state == PreparingRebalance {
		return ErrRebalanceInProgress
	}
	s.respond(s.ticket, &HeartbeatResponse{})
	return nil
}

// leave handles a LeaveGroup request. It responds immediately, without waiting for a write: after a
// failover, the members that left time out on the new coordinator.
func (g *Group) leave(s *step, r *LeaveRequest) error {
	if err := g.checkID(); err != nil {
		return err
	}
	a := &LeaveResponse{}
	why, gone := rebalanceCause{}, false
	for _, l := range r.Members {
		id, err := g.leaveOne(s, l)
		a.Results = append(a.Results, LeaveResult{l.MemberID, l.InstanceID, err})
		if id != "" && !gone {
			why, gone = rebalanceCause{CauseMemberLeft, id, l.Reason}, true
		}
	}
	s.respond(s.ticket, a)
	if gone {
		g.rebalance(s, why)
	} else {
		g.maybeEndJoinPhase(s)
	}
	return nil
}

// leaveOne removes one member, or withdraws an id that a new member was given but has not joined
// with yet. It returns that id.
func (g *Group) leaveOne(s *step, l LeavingMember) (id string, err error) {
	c := &g.classic
	if _, ok := c.reserved[l.MemberID]; ok && l.InstanceID == "" {
		delete(c.reserved, l.MemberID)
		return "", nil
	}
	memberID := l.MemberID
	if memberID == "" && l.InstanceID != "" {
		memberID = c.instances[l.InstanceID]
	}
	m, err := c.checkMemberIDs(memberID, l.InstanceID)
	if err != nil {
		return "", err
	}
	g.removeMember(s, m)
	return m.id, nil
}

// removeMember removes a member and fails its parked calls, so that a client that is still running rejoins.
func (g *Group) removeMember(s *step, m *member) {
	g.classic.remove(m)
	s.reject(m.join, ErrUnknownMember)
	s.reject(m.sync, ErrUnknownMember)
}
