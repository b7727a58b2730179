// Package streams implements group.Membership for Kafka Streams applications (KIP-1071). Members
// send their topology. The group derives the tasks and the internal topics from it, and assigns
// active and standby tasks. Package membership handles sessions, epochs and reconciliation.
//
// Invariants:
//  1. At most one member runs a task as active.
//  2. At most one member of a process holds a task, because they share the state directory.
//  3. No task is assigned before all topics of the topology exist with the right partition counts.
//  4. All members run the same topology.
//
// The package is pure.
package streams

import (
	"hash/fnv"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
)

// Env gives a group the present state of the cluster.
type Env struct {
	Config func() *config.StreamsGroup
	// Partitions returns the partition count of a topic, or 0 if it does not exist.
	Partitions func(topic string) int32
}

// ClientInfo is what a member reports about its process.
type ClientInfo struct {
	TopologyEpoch int32
	ProcessID     string
	Endpoint      *Endpoint // application.server
	Tags          []KeyValue
	// Offsets and EndOffsets hold, for each task of which the client has local state, the sum of
	// the offsets in that task's changelogs. They are not stored.
	Offsets, EndOffsets []TaskOffset
}

// TaskOffset is a position in the changelogs of a task.
type TaskOffset struct {
	Task
	Offset int64
}

func (c *ClientInfo) tag(key string) string {
	if i := slices.IndexFunc(c.Tags, func(p KeyValue) bool { return p.Key == key }); i >= 0 {
		return c.Tags[i].Value
	}
	return ""
}

type member = membership.Member[taskRole, ClientInfo]

// Group is the group.Membership of a streams group.
type Group struct {
	*membership.Tracker[taskRole, ClientInfo]
	env   Env
	basis assignmentBasis

	topology *Topology           // nil in a new group
	topics   []string            // all of the topology
	inputs   map[string][]string // by subtopology
	reader   map[string]string   // the subtopology of each input

	layout     *layout
	layoutHash int64              // of the partition counts that layout was made for
	directory  *EndpointDirectory // nil: out of date

	delayUntil time.Duration // the first assignment waits for more members
	shutdownBy string        // the member that asked the application to stop
}

// Load builds a group from its records. If the topology is unreadable, the members have to rejoin
// and send it again.
func Load(env Env, now group.ClockReading, rs group.CompactedRecords) *Group {
	epoch, basis := decodeGroup(codec.NewValueReader(rs[group.RecordKey{Type: typeGroup}]))
	g := &Group{env: env, basis: basis}
	g.Tracker = membership.LoadTracker(membership.Schema[taskRole, ClientInfo]{
		Member: membership.Codec[taskRole, ClientInfo]{Type: typeMember, Encode: encodeMember, Decode: decodeMember},
		Target: membership.Codec[taskRole, ClientInfo]{Type: typeTarget, Encode: encodeTarget, Decode: decodeTarget},
		Current: membership.Codec[taskRole, ClientInfo]{
			Type: typeCurrent, Encode: encodeCurrentAssignment, Decode: decodeCurrentAssignment,
		},
		TargetEpochType: typeTargetEpoch,
		SaveGroup:       func(s *group.MembershipStep) { s.PutRecord(typeGroup, "", encodeGroup(g.Epoch, g.basis)) },
		Session:         func(*member) time.Duration { return env.Config().SessionTimeout },
		Blocked:         g.mustWaitForTask,
		Removed:         func(*group.MembershipStep, *member) { g.directory = nil },
	}, now, epoch, rs)
	r := codec.NewValueReader(rs[group.RecordKey{Type: typeTopology}])
	if t := decodeTopology(r); r.Err == nil && t.check() == nil {
		g.setTopology(t)
	}
	return g
}

func (g *Group) setTopology(t *Topology) {
	g.topology, g.topics, g.layout = t, t.Topics(), nil
	g.inputs, g.reader = map[string][]string{}, map[string]string{}
	for _, s := range t.Subtopologies {
		g.inputs[s.ID] = s.inputs()
		for _, name := range g.inputs[s.ID] {
			g.reader[name] = s.ID
		}
	}
	g.refreshLayout()
}

// refreshLayout reads each partition count once, because the metadata may change between two reads.
func (g *Group) refreshLayout() {
	counts := make([]int32, len(g.topics))
	for i, name := range g.topics {
		counts[i] = g.env.Partitions(name)
	}
	if sum := hash(codec.Writer{}.Int32s(counts)); g.layout == nil || sum != g.layoutHash {
		g.layoutHash, g.directory = sum, nil
		g.layout = newLayout(g.topology, func(name string) int32 {
			i, _ := slices.BinarySearch(g.topics, name)
			return counts[i]
		})
	}
}

func hash(b []byte) int64 {
	h := fnv.New64a()
	h.Write(b)
	return int64(h.Sum64())
}

// refreshBasis reports whether topics or settings have changed so that a new target assignment is
// needed.
func (g *Group) refreshBasis(conf *config.StreamsGroup) bool {
	g.refreshLayout()
	old := g.basis
	g.basis = assignmentBasis{
		topicsHash: g.layoutHash, validated: -1,
		settings: []KeyValue{{"num.standby.replicas", strconv.Itoa(conf.Standbys)}},
	}
	if g.layout.problem == nil {
		g.basis.validated = g.topology.Epoch
	}
	if len(conf.RackTags) > 0 {
		g.basis.settings = append(g.basis.settings, KeyValue{"rack.aware.assignment.tags", strings.Join(conf.RackTags, ",")})
	}
	return old.topicsHash != g.basis.topicsHash || !slices.Equal(old.settings, g.basis.settings)
}

// mustWaitForTask reports whether a member must wait for a task. It returns the same result for a
// task's state and its input (see taskRole), so that a member gets both together.
func (g *Group) mustWaitForTask(m *member, k taskRole, partition int32) bool {
	input := inputRole(k.subtopology)
	if m.Target.Has(input, partition) && len(g.PartitionOwners(input, partition)) > 0 {
		return true
	}
	return slices.ContainsFunc(g.PartitionOwners(stateRole(k.subtopology), partition), func(h *member) bool {
		return h != m && h.Data.ProcessID == m.Data.ProcessID
	})
}

// State returns the group's state, which is NotReady while topics that the members need are
// missing.
func (g *Group) State() group.State {
	if g.Len() > 0 && (g.topology == nil || g.layout.problem != nil) {
		return group.NotReady
	}
	return g.Tracker.State()
}

// Subscriptions lists the source and repartition topics while the group has members.
func (g *Group) Subscriptions() []string {
	if g.Len() == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(g.reader))
}

// Subscribed reports whether a topic is among Subscriptions.
func (g *Group) Subscribed(topic string) bool {
	_, ok := g.reader[topic]
	return ok && g.Len() > 0
}

// CheckOffsetCommit checks an offset commit. It accepts an older member epoch only for the input
// partitions of tasks that the member has run since that epoch.
func (g *Group) CheckOffsetCommit(c *group.CommitRequest) error {
	return g.CheckCommit(c, func(o *group.OffsetToCommit) taskRole { return inputRole(g.reader[o.Topic]) })
}
