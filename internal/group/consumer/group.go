// Package consumer implements group.Membership for groups that use the consumer protocol (KIP-848),
// in which the broker assigns the partitions. Such a group also serves members of the classic
// protocol, so an application can switch protocols while it runs.
//
// The package is pure. See group.Membership for how its decisions reach the log, package membership
// for epochs and reconciliation, and package assignor for the assignors.
package consumer

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/assignor"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Cluster gives groups the current metadata and settings. Its functions must not block.
type Cluster struct {
	Image  func() *metadata.Image
	Config func(groupID string) *config.GroupConfig
}

// Group holds the members of one consumer group.
type Group struct {
	*membership.Tracker[uuid.UUID, memberDetails]

	id             string
	cluster        Cluster
	topics         subscribedTopics
	patterns       map[string]*pattern // by regular expression; nil until there is one
	assignorVotes  nameCounts          // the number of members that ask for each assignor
	protocols      nameCounts          // the number of classic members that support each protocol
	classicMembers int                 // members of the classic protocol
}

type member = membership.Member[uuid.UUID, memberDetails]

// memberDetails holds the data that only members of consumer groups have.
type memberDetails struct {
	memberSettings
	subscription *assignor.Subscription // the union of names and matched
	matched      []string               // the topics that regex matches and the member may describe
	resolved     bool                   // matched is up to date for this regex and these permissions
	permissions  MemberTopicPermissions
	connection   string // the connection of the member's last heartbeat
}

// memberSettings holds the settings that a member asks for in its heartbeats. They are stored in
// its record.
type memberSettings struct {
	names    []string // sorted
	regex    string
	assignor string
	classic  *classicMember // nil if the member uses the consumer protocol
}

// nameCounts is a counter for each name. Entries that reach zero are removed.
type nameCounts struct{ group.SmallMap[string, int] }

func (c *nameCounts) add(name string, n int) {
	if n += c.Get(name); n == 0 {
		c.Delete(name)
	} else {
		c.Set(name, n)
	}
}

// LoadGroup is the group.MembershipLoader of consumer groups.
func (c Cluster) LoadGroup(id string, now group.ClockReading, rs group.CompactedRecords) group.Membership {
	g := &Group{id: id, cluster: c}
	var epoch int32
	epoch, g.topics.hash = decodeGroup(rs[group.RecordKey{Type: typeGroup}])
	g.Tracker = membership.LoadTracker(membership.Schema[uuid.UUID, memberDetails]{
		Member: memberCodec, Target: targetCodec, Current: currentCodec, TargetEpochType: typeTargetEpoch,
		SaveGroup: g.saveGroupEpoch, Session: g.sessionTimeout,
		Replaceable: func(m *member) bool { return m.Data.classic != nil },
		Removed: func(s *group.MembershipStep, m *member) {
			g.setMemberSettings(s, m, memberSettings{})
			g.topics.release(m.Data.subscription)
		},
	}, now, epoch, rs)
	matches := map[string][]string{}
	for regex, value := range rs.OfType(typeRegex) {
		matches[regex] = sortedUnique(codec.NewValueReader(value).Strings())
	}
	for _, m := range g.Members() {
		m.Data.matched = matches[m.Data.regex]
		g.tallySettings(m.Data.memberSettings, 1)
		g.topics.subscribe(m)
	}
	for regex, p := range g.patterns {
		p.stored = matches[regex]
	}
	return g
}

func (g *Group) config() *config.ConsumerGroup { return &g.cluster.Config(g.id).Consumer }

func (g *Group) sessionTimeout(m *member) time.Duration {
	if c := m.Data.classic; c != nil {
		return c.session
	}
	return g.config().SessionTimeout
}

// saveGroupEpoch writes the group epoch with the hash of the topics that the next assignment is
// for.
func (g *Group) saveGroupEpoch(s *group.MembershipStep) {
	g.topics.refresh(s.Now, g.cluster.Image())
	s.PutRecord(typeGroup, "", encodeGroup(g.Epoch, g.topics.hash))
}

// tallySettings adds a member's settings to the group's counts (n is 1), or removes them (n is -1).
func (g *Group) tallySettings(c memberSettings, n int) {
	g.assignorVotes.add(c.assignor, n)
	if c.regex != "" {
		if g.patterns == nil {
			g.patterns = map[string]*pattern{}
		}
		if g.patterns[c.regex] == nil {
			g.patterns[c.regex] = &pattern{}
		}
		g.patterns[c.regex].users += n
	}
	if c.classic != nil {
		g.classicMembers += n
		for _, name := range c.classic.protocolNames() {
			g.protocols.add(name, n)
		}
	}
}

// setMemberSettings replaces the settings that a member has asked for.
func (g *Group) setMemberSettings(s *group.MembershipStep, m *member, c memberSettings) {
	d := &m.Data
	g.tallySettings(c, 1)
	g.tallySettings(d.memberSettings, -1)
	if p := g.patterns[d.regex]; p != nil && p.users == 0 {
		delete(g.patterns, d.regex)
		s.PutRecord(typeRegex, d.regex, nil)
	}
	if c.regex == "" {
		d.matched = nil
	}
	d.memberSettings, d.resolved = c, d.resolved && c.regex == d.regex
}

// PreferredAssignor is the assignor that most members ask for. The order of
// group.consumer.assignors breaks a tie.
func (g *Group) PreferredAssignor() string {
	names := g.config().Assignors
	best := names[0]
	for _, name := range names {
		if g.assignorVotes.Get(name) > g.assignorVotes.Get(best) {
			best = name
		}
	}
	return best
}

// Decide implements group.Membership.
func (g *Group) Decide(s *group.MembershipStep, request any) error {
	switch r := request.(type) {
	case *HeartbeatRequest:
		return g.heartbeat(s, r)
	case *group.JoinRequest:
		return g.classicJoin(s, r)
	case *group.SyncRequest:
		return g.classicSync(s, r)
	case *group.HeartbeatRequest:
		return g.classicHeartbeat(s, r)
	case *group.LeaveRequest:
		g.classicLeave(s, r)
		return nil
	}
	return group.ErrInvalidRequest
}

// Tick implements group.Membership.
func (g *Group) Tick(s *group.MembershipStep) {
	g.Tracker.Tick(s)
	g.maybeDowngrade(s)
}

// CheckOffsetCommit implements group.CommitValidator.
func (g *Group) CheckOffsetCommit(c *group.CommitRequest) error {
	topic := func(o *group.OffsetToCommit) uuid.UUID { return o.TopicID }
	m, err := g.FindMember(c.MemberID, "")
	if err != nil || m.Data.classic == nil {
		return g.CheckCommit(c, topic)
	}
	anyVersion := *c
	anyVersion.SupportsMemberEpoch = true
	return errorForMember(m, g.CheckCommit(&anyVersion, topic))
}

// CheckOffsetFetch implements group.CommitValidator.
func (g *Group) CheckOffsetFetch(memberID string, epoch int32) error {
	m, err := g.FindMember(memberID, "")
	if err != nil {
		return err
	}
	return errorForMember(m, g.Tracker.CheckOffsetFetch(memberID, epoch))
}

// ClientIDs implements group.ResettableMembership.
func (g *Group) ClientIDs() (ids []string) {
	for _, m := range g.Members() {
		ids = append(ids, m.ClientID)
	}
	return ids
}

// ClassicSubscription implements group.ResettableMembership.
func (g *Group) ClassicSubscription(memberID string) []byte {
	m, err := g.findClassic(memberID, "")
	if err != nil {
		return nil
	}
	return m.Data.classic.protocols[0].Metadata
}

// errorForMember translates an error for a classic member into one that the classic protocol has.
func errorForMember(m *member, err error) error {
	if m.Data.classic != nil && errors.Is(err, group.ErrStaleEpoch) {
		return group.ErrIllegalGeneration
	}
	return err
}

// MemberDescription is a member as ConsumerGroupDescribe shows it. Its lists and sets are read only.
type MemberDescription struct {
	ID, InstanceID, RackID, ClientID, ClientHost string
	Epoch                                        int32
	Classic                                      bool
	Topics                                       []string
	Regex                                        string
	Assigned, Target                             membership.Partitions
}

// Describe lists the members by id.
func (g *Group) Describe() []MemberDescription {
	var out []MemberDescription
	for _, m := range g.Members() {
		out = append(out, MemberDescription{
			ID: m.ID, InstanceID: m.InstanceID, RackID: m.RackID, ClientID: m.ClientID, ClientHost: m.ClientHost, Epoch: m.Epoch,
			Classic: m.Data.classic != nil, Topics: m.Data.names, Regex: m.Data.regex, Assigned: m.Assigned.Union(m.Revoking), Target: m.Target,
		})
	}
	return out
}
