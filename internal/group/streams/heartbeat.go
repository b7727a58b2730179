package streams

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
)

// HeartbeatRequest is a StreamsGroupHeartbeat request. After the member has joined, fields that are
// nil or empty are unchanged.
type HeartbeatRequest struct {
	membership.HeartbeatSender
	ClientInfo
	RackID, ClientID, ClientHost string
	RebalanceTimeout             time.Duration // negative: unchanged
	Topology                     *Topology
	Owned                        *Assignment
	Shutdown                     bool // asks all members to shut down
}

// HeartbeatResponse is the response to a HeartbeatRequest. It shares memory with the group and must
// not be modified.
type HeartbeatResponse struct {
	Epoch          int32
	Interval       time.Duration
	Statuses       []Status
	Assignment     *Assignment        // nil: unchanged
	Directory      *EndpointDirectory // nil for a member that leaves
	TopicsToCreate []InternalTopic    // the caller creates these topics
}

// Status notifies a member of a condition that is not an error of its request.
type Status struct {
	Code   StatusCode
	Detail string
}

// StatusCode is the protocol's number of a Status.
type StatusCode int8

// The statuses.
const (
	StatusMissingSourceTopics StatusCode = iota + 1
	StatusIncorrectlyPartitioned
	StatusMissingInternalTopics
	StatusShutdownApplication
	StatusAssignmentDelayed
	StatusMissingClientTags
)

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", group.ErrInvalidRequest, fmt.Sprintf(format, args...))
}

// Check validates the parts of a heartbeat that do not depend on the group. Call it before passing
// the heartbeat to a Group.
func (h *HeartbeatRequest) Check() error {
	switch {
	case h.MemberID == "":
		return invalid("the member id is empty")
	case h.Epoch < membership.StaticLeaveEpoch:
		return invalid("invalid member epoch %d", h.Epoch)
	case h.Epoch == membership.StaticLeaveEpoch && h.InstanceID == "":
		return invalid("only a static member can leave with epoch -2")
	case (h.Epoch == membership.JoinEpoch) != (h.Topology != nil):
		return invalid("a member must send its topology when it joins, and only then")
	case h.Epoch != membership.JoinEpoch:
		return nil
	case h.RebalanceTimeout < 0:
		return invalid("a joining member must specify its rebalance timeout")
	case h.Owned == nil || len(h.Owned.Active)+len(h.Owned.Standby) > 0:
		return invalid("a joining member must send empty task lists")
	}
	return h.Topology.check()
}

// Decide handles a *HeartbeatRequest.
func (g *Group) Decide(s *group.MembershipStep, request any) error {
	h := request.(*HeartbeatRequest)
	if h.Epoch < membership.JoinEpoch {
		return g.leave(s, h)
	}
	conf, owned, first := g.env.Config(), h.Owned.taskRoles(), g.Len() == 0
	if err := g.checkTopology(h, owned); err != nil {
		return err
	}
	m, added, err := g.FindOrAddMember(s, h.HeartbeatSender, owned, conf.MaxSize)
	if err != nil {
		return err
	}
	if first {
		g.delayUntil, g.shutdownBy = s.Now.Mono+conf.InitialDelay, ""
	}
	g.noteShutdown(h)
	moved := g.updateMember(m, h)
	g.SaveMember(s, m)
	if first || g.topology == nil {
		g.setTopology(h.Topology)
		s.PutRecord(typeTopology, "", h.Topology.encode())
	}
	if g.refreshBasis(conf) || added || moved {
		g.BumpGroupEpoch(s)
	}
	respond := func(s *group.MembershipStep) error {
		s.Respond(g.reconcile(s, m, owned, conf))
		return nil
	}
	if s.Now.Mono < g.delayUntil {
		return respond(s)
	}
	interval := conf.AssignmentInterval
	if !conf.AssignmentIntervalSet {
		interval = g.HeartbeatInterval(s.Now, interval)
	}
	return g.UpdateTargetAssignment(s, m, interval, g.planAssignment(conf), respond)
}

func (g *Group) leave(s *group.MembershipStep, h *HeartbeatRequest) error {
	if err := g.Leave(s, h.HeartbeatSender); err != nil {
		return err
	}
	g.noteShutdown(h)
	s.Respond(&HeartbeatResponse{Epoch: h.Epoch})
	return nil
}

func (g *Group) noteShutdown(h *HeartbeatRequest) {
	if h.Shutdown && g.shutdownBy == "" {
		g.shutdownBy = h.MemberID
	}
}

// checkTopology checks a heartbeat's topology and tasks against the group's topology. The first
// member of an empty group may bring any topology.
func (g *Group) checkTopology(h *HeartbeatRequest, owned taskRoles) error {
	if g.topology == nil || g.Len() == 0 {
		if h.Topology == nil {
			return group.ErrUnknownMember
		}
		return nil
	}
	if h.Topology != nil && !bytes.Equal(h.Topology.canonical(), g.topology.canonical()) {
		return invalid("the group is running a different topology; stop all its members and wait until it is empty, " +
			"or use a new application.id")
	}
	if _, err := g.FindMember(h.MemberID, h.InstanceID); err != nil && h.Topology == nil {
		return err // a member that was removed may still report tasks of an earlier topology
	}
	for k := range owned {
		if _, ok := g.inputs[k.subtopology]; !ok {
			return invalid("subtopology %.100s is not in the topology", k.subtopology)
		}
	}
	return nil
}

// canonical encodes a topology regardless of the order of its subtopologies.
func (t *Topology) canonical() []byte {
	byID := func(a, b Subtopology) int { return cmp.Compare(a.ID, b.ID) }
	return (&Topology{t.Epoch, slices.SortedFunc(slices.Values(t.Subtopologies), byID)}).encode()
}

// updateMember copies the heartbeat's fields into the member. It reports whether the assignor's
// input changed.
func (g *Group) updateMember(m *member, h *HeartbeatRequest) bool {
	c, before := &m.Data, m.Data
	if h.Epoch == membership.JoinEpoch {
		*c = ClientInfo{TopologyEpoch: h.Topology.Epoch}
	}
	m.ClientID, m.ClientHost, m.RackID = h.ClientID, h.ClientHost, cmp.Or(h.RackID, m.RackID)
	if h.RebalanceTimeout >= 0 {
		m.RebalanceTimeout = h.RebalanceTimeout
	}
	c.ProcessID, c.Endpoint = cmp.Or(h.ProcessID, c.ProcessID), cmp.Or(h.Endpoint, c.Endpoint)
	if h.Tags != nil {
		c.Tags = h.Tags
	}
	if h.Offsets != nil {
		c.Offsets = h.Offsets
	}
	if h.EndOffsets != nil {
		c.EndOffsets = h.EndOffsets
	}
	if c.Endpoint != before.Endpoint {
		g.directory = nil
	}
	return c.ProcessID != before.ProcessID || !slices.Equal(c.Tags, before.Tags)
}

func (g *Group) planAssignment(conf *config.StreamsGroup) membership.AssignmentPlanner[taskRole, ClientInfo] {
	return func(members []*member) func() []taskRoles {
		topology, tasks := g.topology, g.layout.tasks
		if g.layout.problem != nil {
			tasks = nil
		}
		candidates := make([]*candidate, len(members))
		for i, m := range members {
			candidates[i] = &candidate{ClientInfo: m.Data, previous: m.Target}
		}
		return func() []taskRoles { return assign(topology, tasks, candidates, conf.Standbys, conf.RackTags) }
	}
}

func (g *Group) reconcile(s *group.MembershipStep, m *member, owned taskRoles, conf *config.StreamsGroup) *HeartbeatResponse {
	changed := g.Reconcile(s, m, owned, nil)
	if changed && m.Data.Endpoint != nil {
		g.directory = nil
	}
	a := &HeartbeatResponse{
		Epoch: m.Epoch, Interval: g.HeartbeatInterval(s.Now, conf.HeartbeatInterval), Statuses: g.statuses(s.Now, m, conf),
		Directory: g.currentDirectory(), TopicsToCreate: g.layout.missing,
	}
	// After a lost response, a member reports its old tasks.
	if changed || owned != nil && !owned.Equal(m.Assigned) {
		a.Assignment = new(assignmentOf(m.Assigned))
	}
	if p := g.layout.problem; p != nil && p.Code == StatusMissingSourceTopics {
		a.Interval = conf.HeartbeatInterval // Kafka Streams counts its wait for source topics in heartbeat intervals
	} else if wait := g.delayUntil - s.Now.Mono; wait > a.Interval {
		a.Interval = min(wait, conf.HeartbeatInterval)
	}
	return a
}

func (g *Group) statuses(now group.ClockReading, m *member, conf *config.StreamsGroup) (list []Status) {
	if p := g.layout.problem; p != nil {
		list = append(list, *p)
	}
	if g.shutdownBy != "" {
		list = append(list, Status{
			StatusShutdownApplication, fmt.Sprintf("Member %.100s asked the whole application to shut down.", g.shutdownBy),
		})
	}
	if now.Mono < g.delayUntil {
		list = append(list, Status{StatusAssignmentDelayed, "The initial assignment is delayed to wait for more members " +
			"(streams.initial.rebalance.delay.ms)."})
	} else if g.Epoch > g.TargetEpoch {
		list = append(list, Status{StatusAssignmentDelayed, "The next assignment is pending (streams.assignment.interval.ms)."})
	}
	if missing := slices.DeleteFunc(slices.Clone(conf.RackTags), func(key string) bool { return m.Data.tag(key) != "" }); len(missing) > 0 {
		list = append(list, Status{StatusMissingClientTags, "Rack-aware standby assignment requires these client tags: " +
			summarize(missing)})
	}
	return list
}
