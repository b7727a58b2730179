package consumer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/assignor"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// HeartbeatRequest is ConsumerGroupHeartbeat (68). Fields that are nil, empty strings or negative
// are unchanged.
type HeartbeatRequest struct {
	membership.HeartbeatSender
	RackID, ClientID, ClientHost string
	Connection                   string // differs between connections
	Permissions                  MemberTopicPermissions
	RebalanceTimeout             time.Duration
	Topics                       []string
	Regex, Assignor              *string
	Owned                        membership.Partitions
}

// HeartbeatResponse is the response to HeartbeatRequest.
type HeartbeatResponse struct {
	Epoch      int32
	Interval   time.Duration
	Assignment membership.Partitions // nil: unchanged
}

// ToMembershipRequest validates the parts of the heartbeat that do not depend on the group, outside
// the group's lock, and wraps the heartbeat for group.Group.Decide.
func (r *HeartbeatRequest) ToMembershipRequest(c *config.ConsumerGroup) (*group.MembershipRequest, error) {
	if problem := r.validationProblem(); problem != "" {
		return nil, fmt.Errorf("%w: %s", group.ErrInvalidRequest, problem)
	}
	if r.Assignor != nil && !slices.Contains(c.Assignors, *r.Assignor) {
		return nil, fmt.Errorf("%w: %q; supported assignors: %s", group.ErrUnsupportedAssignor, *r.Assignor, strings.Join(c.Assignors, ", "))
	}
	if r.Regex != nil {
		if _, err := compile(*r.Regex); err != nil {
			return nil, err
		}
	}
	r.Topics = sortedUnique(r.Topics)
	return &group.MembershipRequest{Type: group.TypeConsumer, Create: r.Epoch == membership.JoinEpoch, Body: r}, nil
}

func (r *HeartbeatRequest) validationProblem() string {
	switch {
	case strings.TrimSpace(r.MemberID) == "":
		return "the member id is empty"
	case r.Epoch < membership.StaticLeaveEpoch:
		return "the member epoch is below -2"
	case r.Epoch != membership.JoinEpoch:
		return ""
	case r.RebalanceTimeout < 0:
		return "a joining member must specify its rebalance timeout"
	case r.Owned == nil || len(r.Owned) > 0:
		return "a joining member must send an empty list of owned partitions"
	case r.Topics == nil && r.Regex == nil:
		return "a joining member must specify topic names or a regular expression"
	}
	return ""
}

// hasAllFields reports whether the heartbeat sets all fields, as a member's heartbeat does after an
// error.
func (r *HeartbeatRequest) hasAllFields() bool {
	return r.RebalanceTimeout >= 0 && (r.Topics != nil || r.Regex != nil) && r.Owned != nil
}

// appliedTo returns the member's earlier settings c, updated with the fields that the heartbeat
// sets. A joining member starts from empty settings.
func (r *HeartbeatRequest) appliedTo(c memberSettings) memberSettings {
	if r.Epoch == membership.JoinEpoch {
		c = memberSettings{}
	}
	if r.Topics != nil {
		c.names = r.Topics
	}
	if r.Regex != nil {
		c.regex = *r.Regex
	}
	if r.Assignor != nil {
		c.assignor = *r.Assignor
	}
	return c
}

func (g *Group) heartbeat(s *group.MembershipStep, r *HeartbeatRequest) error {
	known, _ := g.FindMember(r.MemberID, "")
	switch {
	case known != nil && known.Data.classic != nil && r.Epoch != membership.JoinEpoch:
		return group.ErrUnknownMember
	case r.Epoch == membership.StaticLeaveEpoch && r.InstanceID == "" && (known == nil || known.InstanceID == ""):
		// Kafka also rejects a static member that omits its instance id here, as franz-go does.
		return fmt.Errorf("%w: only a static member can leave with epoch -2", group.ErrInvalidRequest)
	case r.Epoch < 0:
		return g.leave(s, r)
	}
	conf := g.config()
	m, _, err := g.FindOrAddMember(s, r.HeartbeatSender, r.Owned, conf.MaxSize)
	if err != nil {
		return err
	}
	// The last response may have been lost with its connection, and franz-go then resends its
	// request unchanged.
	reconnected := m.Data.connection != r.Connection
	m.Data.resolved = m.Data.resolved && m.Data.permissions.CacheKey == r.Permissions.CacheKey
	m.Data.connection, m.Data.permissions = r.Connection, r.Permissions
	if r.RebalanceTimeout >= 0 {
		m.RebalanceTimeout = r.RebalanceTimeout
	}
	if reconnected || r.RebalanceTimeout >= 0 || r.RackID != "" || r.Topics != nil || r.Regex != nil || r.Assignor != nil {
		m.ClientID, m.ClientHost = r.ClientID, r.ClientHost
		g.updateMember(s, m, r.appliedTo(m.Data.memberSettings), cmp.Or(r.RackID, m.RackID))
	}
	return g.resolveRegex(s, m, func(s *group.MembershipStep) error {
		g.bumpIfTopicsChanged(s)
		interval := conf.AssignmentInterval
		if !conf.AssignmentIntervalSet {
			interval = g.HeartbeatInterval(s.Now, interval)
		}
		return g.UpdateTargetAssignment(s, m, interval, g.planAssignment, func(s *group.MembershipStep) error {
			send := g.reconcile(s, m, r.Owned)
			a := &HeartbeatResponse{Epoch: m.Epoch, Interval: g.HeartbeatInterval(s.Now, conf.HeartbeatInterval)}
			if send || reconnected || r.hasAllFields() {
				a.Assignment = m.Assigned
			}
			s.Respond(a)
			return nil
		})
	})
}

func (g *Group) leave(s *group.MembershipStep, r *HeartbeatRequest) error {
	if err := g.Leave(s, r.HeartbeatSender); err != nil {
		return err
	}
	s.Respond(&HeartbeatResponse{Epoch: r.Epoch})
	g.maybeDowngrade(s)
	return nil
}

// updateMember stores a member's metadata, and raises the group epoch if the assignor's input
// changed.
func (g *Group) updateMember(s *group.MembershipStep, m *member, c memberSettings, rack string) {
	before, chosen := m.Data.memberSettings, g.PreferredAssignor()
	changed := rack != m.RackID || c.regex != before.regex
	m.RackID = rack
	g.setMemberSettings(s, m, c)
	g.RenewSession(s.Now, m) // the session timeout depends on the protocol
	g.SaveMember(s, m)
	if g.topics.subscribe(m) || changed || chosen != g.PreferredAssignor() {
		g.BumpGroupEpoch(s)
	}
}

// bumpIfTopicsChanged raises the group epoch if subscribed topics were created, deleted, enlarged
// or moved to other racks.
func (g *Group) bumpIfTopicsChanged(s *group.MembershipStep) {
	if g.topics.refresh(s.Now, g.cluster.Image()) {
		g.BumpGroupEpoch(s)
	}
}

// reconcile moves a member toward its target assignment. Topics that the member no longer
// subscribes to are revoked immediately, without waiting for the next target assignment.
func (g *Group) reconcile(s *group.MembershipStep, m *member, owned membership.Partitions) (send bool) {
	if g.Epoch == g.TargetEpoch {
		return g.Reconcile(s, m, owned, nil)
	}
	im := g.cluster.Image()
	return g.Reconcile(s, m, owned, func(id uuid.UUID) bool {
		t, ok := im.TopicByID(id)
		return ok && m.Data.subscription.Has(t.Name)
	})
}

func (g *Group) planAssignment(members []*member) func() []membership.Partitions {
	in := make([]assignor.Member, len(members))
	for i, m := range members {
		in[i] = assignor.Member{ID: m.ID, InstanceID: m.InstanceID, Rack: m.RackID, Subscription: m.Data.subscription, Previous: m.Target}
	}
	assign, topics := assignor.ByName[g.PreferredAssignor()], g.topics.snapshot()
	return func() []membership.Partitions { return assign(topics, in) }
}
