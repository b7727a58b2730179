package group

// sync handles a SyncGroup request. Members wait until the leader's assignments are committed.
func (g *Group) sync(s *step, r *SyncRequest) error {
	if err := g.checkID(); err != nil {
		return err
	}
	c := &g.classic
	m, err := c.checkGeneration(r.MemberID, r.InstanceID, r.Generation)
	if err != nil {
		return err
	}
	if r.ProtocolType != "" && r.ProtocolType != c.protocolType || r.Protocol != "" && r.Protocol != c.protocol {
		return ErrInconsistentProtocol
	}
	switch c.state {
	case PreparingRebalance:
		return ErrRebalanceInProgress
	case CompletingRebalance:
		s.reject(m.sync, ErrRebalanceInProgress) // an earlier SyncGroup, from a lost connection
		m.sync, m.syncPending = s.ticket, false
		if m.id == c.leader && c.round.assign == 0 {
			g.writeAssignments(s, r.Assignments)
		}
	default:
		m.syncPending = false
		c.renewSession(m, s.now)
		s.respond(s.ticket, g.syncResponse(m))
	}
	return nil
}

// syncResponse builds a member's SyncGroup response.
func (g *Group) syncResponse(m *member) *SyncResponse {
	return &SyncResponse{ProtocolType: g.classic.protocolType, Protocol: g.classic.protocol, Assignment: m.assignment}
}

// writeAssignments writes the generation with the leader's assignments. Assignments for unknown
// members are dropped, and a member without one gets an empty one.
func (g *Group) writeAssignments(s *step, as []Assignment) {
	data := make(map[string][]byte, len(as))
	for _, a := range as {
		data[a.MemberID] = a.Data
	}
	f := &pendingWrite{assign: true}
	g.write(s, f, g.metadataRecord(data, s.now))
	g.classic.round.assign = s.out.Write
}

// becomeStable makes the group Stable: the assignments are committed.
func (g *Group) becomeStable(s *step) {
	c := &g.classic
	for i := range g.stored.meta.Members {
		r := &g.stored.meta.Members[i]
		if m := c.members[r.ID]; m != nil {
			m.assignment = r.Assignment
		}
	}
	c.enterState(Stable, s.now)
	c.round.assign = 0
	for _, m := range c.sortedMembers() {
		if m.sync == 0 {
			continue
		}
		s.respond(m.sync, g.syncResponse(m))
		m.sync = 0
		c.renewSession(m, s.now)
	}
}

// metadataRecord builds the group's stored form. If data is not nil, it replaces the members'
// assignments.
func (g *Group) metadataRecord(data map[string][]byte, now ClockReading) *MetadataRecord {
	c := &g.classic
	meta := &Metadata{
		ProtocolType: c.protocolType, Generation: c.generation, Protocol: c.protocol, Leader: c.leader, StateTime: now.Wall,
	}
	if len(c.members) == 0 {
		meta.Activity = g.activity.Activity
	}
	for _, m := range c.sortedMembers() {
		assignment := m.assignment
		if data != nil {
			assignment = data[m.id]
		}
		meta.Members = append(meta.Members, MemberRecord{
			ID: m.id, InstanceID: m.instanceID, ClientID: m.client.id, ClientHost: m.client.host,
			RebalanceTimeout: m.rebalance, SessionTimeout: m.session, Subscription: m.metadata(c.protocol), Assignment: assignment,
		})
	}
	return &MetadataRecord{Group: g.id, Metadata: meta}
}

// memberFromRecord restores a stored member on a new coordinator. Only its chosen protocol was stored.
func memberFromRecord(r *MemberRecord, protocol string, now ClockReading) *member {
	rebalance := r.RebalanceTimeout
	if rebalance <= 0 {
		rebalance = r.SessionTimeout
	}
	return &member{
		id: r.ID, instanceID: r.InstanceID, client: client{r.ClientID, r.ClientHost},
		session: r.SessionTimeout, rebalance: rebalance, protocols: []Protocol{{protocol, r.Subscription}},
		assignment: r.Assignment, deadline: now.Mono + r.SessionTimeout,
	}
}
