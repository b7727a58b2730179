package share

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Record types of a share group in __consumer_offsets.
const (
	typeMember        = 10
	typeGroup         = 11
	typeTargetEpoch   = 12
	typeTarget        = 13
	typeCurrent       = 14
	typeStateMetadata = 15
)

// Env is a Group's view of the cluster.
type Env interface {
	// Version returns a number that changes whenever the result of Topic may have changed.
	Version() uint64
	// Topic returns zero values for a topic that does not exist.
	Topic(name string) (id uuid.UUID, partitions int32)
	Config(group string) *config.ShareGroup
}

// Member is a member of a share group. Its Data is its subscription, sorted.
type Member = membership.Member[uuid.UUID, []string]

// Group is the group.Membership of a share group. It assigns only partitions that have a stored State.
type Group struct {
	*membership.Tracker[uuid.UUID, []string]

	id          string
	env         Env
	stateMeta   stateMetadata
	subscribers map[string]int // by topic
	hash        int64          // of the partitions that can be assigned
	version     uint64         // Env.Version at the last refresh
	fresh       bool           // neither the subscriptions nor stateMeta changed since then
	urgent      bool           // new partitions are assigned without waiting for the assignment interval
	verifyAt    time.Duration
}

// Loader returns the loader of share groups.
func Loader(env Env) group.MembershipLoader {
	return func(id string, now group.ClockReading, rs group.CompactedRecords) group.Membership {
		g := &Group{id: id, env: env, stateMeta: decodeStateMetadata(rs[group.RecordKey{Type: typeStateMetadata}]), subscribers: map[string]int{}}
		v := codec.NewValueReader(rs[group.RecordKey{Type: typeGroup}])
		g.Tracker, g.hash = membership.LoadTracker(g.schema(), now, v.Int32(), rs), v.Int64()
		for _, m := range g.Members() {
			g.countSubscribers(m.Data, 1)
		}
		return g
	}
}

func (g *Group) schema() membership.Schema[uuid.UUID, []string] {
	type part = membership.Codec[uuid.UUID, []string]
	return membership.Schema[uuid.UUID, []string]{
		Shared: true, TargetEpochType: typeTargetEpoch,
		SaveGroup: func(s *group.MembershipStep) {
			s.PutRecord(typeGroup, "", codec.NewValueWriter().Int32(g.Epoch).Int64(g.hash).TaggedFields())
		},
		Session: func(*Member) time.Duration { return g.env.Config(g.id).SessionTimeout },
		Removed: func(_ *group.MembershipStep, m *Member) {
			g.countSubscribers(m.Data, -1)
			g.hash = g.currentHash()
		},
		Member: part{
			Type: typeMember,
			Encode: func(m *Member) []byte {
				return codec.NewValueWriter().NullableString(m.RackID).String(m.ClientID).String(m.ClientHost).Strings(m.Data).TaggedFields()
			},
			Decode: func(m *Member, r *codec.Reader) {
				m.RackID, m.ClientID, m.ClientHost, m.Data = r.String(), r.String(), r.String(), sortedUnique(r.Strings())
			},
		},
		Target: part{
			Type: typeTarget,
			Encode: func(m *Member) []byte {
				return membership.AppendPartitions(codec.NewValueWriter(), m.Target, nil).TaggedFields()
			},
			Decode: func(m *Member, r *codec.Reader) { m.Target = membership.ReadPartitions(r, nil) },
		},
		Current: part{
			Type: typeCurrent,
			Encode: func(m *Member) []byte {
				return membership.AppendPartitions(codec.NewValueWriter().Int32(m.Epoch).Int32(m.PreviousEpoch).Int8(0), m.Assigned, nil).TaggedFields()
			},
			Decode: func(m *Member, r *codec.Reader) {
				m.Epoch, m.PreviousEpoch, _, m.Assigned = r.Int32(), r.Int32(), r.Int8(), membership.ReadPartitions(r, nil)
			},
		},
	}
}

func sortedUnique(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (g *Group) countSubscribers(topics []string, by int) {
	g.fresh = false
	for _, name := range topics {
		if g.subscribers[name] += by; g.subscribers[name] == 0 {
			delete(g.subscribers, name)
		}
	}
}

// Subscriptions implements group.Membership.
func (g *Group) Subscriptions() []string { return slices.Sorted(maps.Keys(g.subscribers)) }

// Subscribed implements group.Membership.
func (g *Group) Subscribed(topic string) bool { return g.subscribers[topic] > 0 }

// HeartbeatRequest is a ShareGroupHeartbeat request. The response is a *HeartbeatResponse.
type HeartbeatRequest struct {
	MemberID             string
	Epoch                int32
	RackID               *string  // nil: unchanged
	Topics               []string // nil: unchanged
	ClientID, ClientHost string
}

// HeartbeatResponse is the response to a HeartbeatRequest.
type HeartbeatResponse struct {
	Epoch      int32
	Interval   time.Duration
	Assignment membership.Partitions // nil: unchanged
	// NeedsSync asks the caller to send a SyncStates request and to carry out its operations.
	NeedsSync bool
}

// Check returns a group.ErrInvalidRequest if the heartbeat is malformed.
func (h *HeartbeatRequest) Check(groupID string) error {
	var fault string
	switch {
	case strings.TrimSpace(groupID) == "":
		fault = "the group id is empty"
	case strings.TrimSpace(h.MemberID) == "":
		fault = "the member id is empty"
	case h.RackID != nil && *h.RackID == "":
		fault = "the rack id is empty"
	case h.Epoch < membership.LeaveEpoch:
		fault = "the member epoch is below -1"
	case h.Epoch == membership.JoinEpoch && h.Topics == nil:
		fault = "the first heartbeat must list the subscribed topics"
	default:
		return nil
	}
	return fmt.Errorf("%w: %s", group.ErrInvalidRequest, fault)
}

// Decide implements group.Membership.
func (g *Group) Decide(s *group.MembershipStep, request any) error {
	switch r := request.(type) {
	case *HeartbeatRequest:
		return g.heartbeat(s, r)
	case SyncStates:
		g.markAdded(s, r.Added)
		if r.Verify {
			g.verifyAt = 0
		}
		s.Respond(g.pendingOps(s))
	case StatesSynced:
		g.recordSynced(s, r)
	case ResetOffsets:
		return g.resetStartOffsets(s, r)
	case DeleteStates:
		return g.markForDeletion(s, r)
	default:
		return group.ErrInvalidRequest
	}
	return nil
}

func (g *Group) heartbeat(s *group.MembershipStep, h *HeartbeatRequest) error {
	caller, conf := membership.HeartbeatSender{MemberID: h.MemberID, Epoch: h.Epoch}, g.env.Config(g.id)
	if h.Epoch == membership.LeaveEpoch {
		err := g.Leave(s, caller)
		if err == nil {
			s.Respond(&HeartbeatResponse{Epoch: h.Epoch})
		}
		return err
	}
	first := g.Len() == 0
	m, changed, err := g.FindOrAddMember(s, caller, nil, conf.MaxSize)
	if err != nil {
		return err
	}
	m.ClientID, m.ClientHost = h.ClientID, h.ClientHost
	if h.RackID != nil {
		m.RackID = *h.RackID
	}
	var wanted func(uuid.UUID) bool // revokes unsubscribed topics before there is a new target
	if topics := sortedUnique(h.Topics); h.Topics != nil && !slices.Equal(topics, m.Data) {
		g.countSubscribers(m.Data, -1)
		g.countSubscribers(topics, 1)
		m.Data, changed = topics, true
		wanted = func(id uuid.UUID) bool {
			_, ok := slices.BinarySearch(topics, g.stateMeta.names[id])
			return ok
		}
	}
	g.SaveMember(s, m)
	if g.refreshTopics(s, first) || changed {
		g.BumpGroupEpoch(s)
	}
	interval := conf.AssignmentInterval
	if g.urgent {
		interval = 0
	} else if !conf.AssignmentIntervalSet {
		interval = g.HeartbeatInterval(s.Now, interval)
	}
	return g.UpdateTargetAssignment(s, m, interval, g.planAssignment, func(s *group.MembershipStep) error {
		send := g.Reconcile(s, m, nil, wanted)
		a := &HeartbeatResponse{Epoch: m.Epoch, Interval: g.HeartbeatInterval(s.Now, conf.HeartbeatInterval), NeedsSync: g.needsSync(s.Now)}
		if len(g.stateMeta.initializing) > 0 {
			a.Interval = min(a.Interval, time.Second)
		}
		if send || h.Topics != nil {
			a.Assignment = membership.Partitions{}
			maps.Copy(a.Assignment, m.Assigned)
		}
		s.Respond(a)
		return nil
	})
}

// refreshTopics adds new partitions of the subscribed topics to the group's state metadata, and
// reports whether the assignor's input changed. first indicates that the group had no member until
// now.
func (g *Group) refreshTopics(s *group.MembershipStep, first bool) bool {
	version := g.env.Version()
	if g.fresh && version == g.version {
		return false
	}
	for name := range g.subscribers {
		id, partitions := g.env.Topic(name)
		for p := range partitions {
			g.stateMeta.markForInit(name, TopicPartition{id, p})
		}
	}
	for id := range g.stateMeta.names {
		if !g.topicExists(id) {
			g.verifyAt = 0
		}
	}
	if first { // a reset may have left partitions without a start offset
		g.verifyAt = 0
	}
	g.noteAwaited(first)
	g.saveStateMetadata(s)
	before := g.hash
	g.hash, g.version, g.fresh = g.currentHash(), version, true
	return g.hash != before
}

// assignorRevision is part of the stored hash. So a group whose assignment was computed by another
// revision of the assignor gets a new assignment at its next heartbeat, even if no member joins or
// leaves.
const assignorRevision = 1

func (g *Group) currentHash() (sum int64) {
	for name := range g.subscribers {
		if id, _ := g.env.Topic(name); len(g.stateMeta.initialized[id]) > 0 {
			h := fnv.New64a()
			h.Write(codec.Writer{}.UUID(id).ArrayLen(len(g.stateMeta.initialized[id])).Int8(assignorRevision))
			sum += int64(h.Sum64())
		}
	}
	return sum
}
