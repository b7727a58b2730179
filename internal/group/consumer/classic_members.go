package consumer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
)

// A classic member of a consumer group reconciles through the classic requests. A Heartbeat
// response asks it to rejoin, its JoinGroup reports the partitions that it owns, and its SyncGroup
// fetches its assignment. Its generation is its member epoch, and there is no group leader.

const protocolType = "consumer"

type classicMember struct {
	session   time.Duration
	protocols []group.Protocol // at least one
	joining   bool             // the member's JoinGroup is waiting for an assignment
}

func (c *classicMember) protocolNames() (names []string) {
	for _, p := range c.protocols {
		names = append(names, p.Name)
	}
	return sortedUnique(names)
}

// metadata returns the member's subscription for a protocol. If the member does not support that
// protocol, it returns the subscription for the member's first protocol.
func (c *classicMember) metadata(protocol string) []byte {
	return c.protocols[max(0, slices.IndexFunc(c.protocols, func(p group.Protocol) bool { return p.Name == protocol }))].Metadata
}

// commonProtocol returns the first of the given protocols that all classic members support. The
// group needs such a protocol to become a classic group again.
func (g *Group) commonProtocol(protocols []group.Protocol) (string, bool) {
	for _, p := range protocols {
		if g.protocols.Get(p.Name) == g.classicMembers {
			return p.Name, true
		}
	}
	return "", false
}

func (g *Group) classicJoin(s *group.MembershipStep, r *group.JoinRequest) error {
	conf := g.config()
	if _, ok := g.commonProtocol(r.Protocols); !ok || r.ProtocolType != protocolType {
		return group.ErrInconsistentProtocol
	}
	if _, err := g.FindMember(r.MemberID, ""); err != nil && !conf.Upgrade && !conf.Downgrade {
		return fmt.Errorf("%w: a member that uses the classic protocol cannot join while "+
			"group.consumer.migration.policy is disabled", group.ErrInconsistentProtocol)
	}
	sub, err := decodeSubscription(r.Protocols[0].Metadata, g.cluster.Image())
	if err != nil {
		return fmt.Errorf("%w: %w", group.ErrInconsistentProtocol, err)
	}
	m, err := g.admitClassic(s, r)
	if err != nil {
		return err
	}
	m.ClientID, m.ClientHost, m.RebalanceTimeout = r.ClientID, r.ClientHost, cmp.Or(max(r.RebalanceTimeout, 0), r.SessionTimeout)
	classic := &classicMember{session: r.SessionTimeout, protocols: r.Protocols, joining: true}
	g.updateMember(s, m, memberSettings{names: sub.topics, classic: classic}, sub.rack)
	g.bumpIfTopicsChanged(s)
	// The assignment interval does not apply: it would cost the member a second rebalance.
	return g.UpdateTargetAssignment(s, m, 0, g.planAssignment, func(s *group.MembershipStep) error {
		classic.joining = false
		g.reconcile(s, m, sub.owned)
		g.SetRebalanceTimer(s.Now, m, m.State == membership.MemberUnrevokedPartitions)
		g.SetRebalanceTimer(s.Now, m, true) // for its SyncGroup
		s.Respond(&group.JoinResponse{MemberID: m.ID, Generation: m.Epoch, ProtocolType: protocolType, Protocol: r.Protocols[0].Name})
		g.maybeDowngrade(s)
		return nil
	})
}

func (g *Group) admitClassic(s *group.MembershipStep, r *group.JoinRequest) (*member, error) {
	id := r.MemberID
	if id == "" {
		id = cmp.Or(r.InstanceID, r.ClientID) + "-" + r.MemberIDSuffix
		if r.InstanceID == "" && r.RequireKnownMemberID {
			return nil, &group.MemberIDRequiredError{MemberID: id}
		}
		if old := g.StaticMember(r.InstanceID); old != nil {
			g.ReplaceMemberID(s, old, id)
		}
	} else if _, err := g.FindMember(id, ""); err == nil || r.InstanceID != "" {
		return g.findClassic(id, r.InstanceID)
	}
	m, _, err := g.FindOrAddMember(s, membership.HeartbeatSender{MemberID: id, InstanceID: r.InstanceID}, nil, g.config().MaxSize)
	return m, err
}

func (g *Group) findClassic(memberID, instanceID string) (*member, error) {
	m, err := g.FindMember(memberID, instanceID)
	if err == nil && m.Data.classic == nil {
		return nil, group.ErrUnknownMember
	}
	return m, err
}

// renewClassicSession checks the caller of a SyncGroup or Heartbeat and renews its session.
func (g *Group) renewClassicSession(s *group.MembershipStep, c membership.HeartbeatSender) (*member, error) {
	m, err := g.findClassic(c.MemberID, c.InstanceID)
	switch {
	case err != nil:
		return nil, err
	case c.Epoch != m.Epoch:
		return nil, group.ErrIllegalGeneration
	case m.Data.classic.joining:
		return nil, group.ErrRebalanceInProgress
	}
	g.RenewSession(s.Now, m)
	return m, nil
}

func (g *Group) classicSync(s *group.MembershipStep, r *group.SyncRequest) error {
	m, err := g.renewClassicSession(s, membership.HeartbeatSender{MemberID: r.MemberID, InstanceID: r.InstanceID, Epoch: r.Generation})
	if err != nil {
		return err
	}
	protocol := cmp.Or(r.Protocol, m.Data.classic.protocols[0].Name)
	switch {
	case cmp.Or(r.ProtocolType, protocolType) != protocolType ||
		!slices.Contains(m.Data.classic.protocolNames(), protocol):
		return group.ErrInconsistentProtocol
	case m.Epoch < g.TargetEpoch && m.State != membership.MemberUnrevokedPartitions:
		return group.ErrRebalanceInProgress
	}
	g.SetRebalanceTimer(s.Now, m, m.State == membership.MemberUnrevokedPartitions)
	s.Respond(&group.SyncResponse{ProtocolType: protocolType, Protocol: protocol, Assignment: encodeAssignment(m, g.cluster.Image())})
	return nil
}

func (g *Group) classicHeartbeat(s *group.MembershipStep, r *group.HeartbeatRequest) error {
	m, err := g.renewClassicSession(s, membership.HeartbeatSender{MemberID: r.MemberID, InstanceID: r.InstanceID, Epoch: r.Generation})
	if err != nil {
		return err
	}
	g.bumpIfTopicsChanged(s)
	if g.mustRejoin(m) {
		g.SetRebalanceTimer(s.Now, m, true)
		return group.ErrRebalanceInProgress
	}
	s.Respond(&group.HeartbeatResponse{})
	return nil
}

// mustRejoin reports whether a classic member must be asked to rejoin. A member that waits for
// partitions rejoins only once, when all of them are free.
func (g *Group) mustRejoin(m *member) bool {
	if m.Epoch < g.Epoch || m.State == membership.MemberUnrevokedPartitions {
		return true
	}
	for topic, p := range m.Target.Minus(m.Assigned).All() {
		if g.MustWaitForPartition(m, topic, p) {
			return false
		}
	}
	return m.State == membership.MemberUnreleasedPartitions
}

// classicLeave handles a LeaveGroup request. It also removes members of the consumer protocol,
// because admin tools use LeaveGroup for all members.
func (g *Group) classicLeave(s *group.MembershipStep, r *group.LeaveRequest) {
	a := &group.LeaveResponse{}
	for _, l := range r.Members {
		id := l.MemberID
		if static := g.StaticMember(l.InstanceID); static != nil && id == "" {
			id = static.ID
		}
		m, err := g.FindMember(id, l.InstanceID)
		if err == nil {
			g.Remove(s, m)
		}
		a.Results = append(a.Results, group.LeaveResult{MemberID: l.MemberID, InstanceID: l.InstanceID, Err: err})
	}
	s.Respond(a)
	g.maybeDowngrade(s)
}
