package streams

import (
	"math"
	"slices"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
)

// Endpoint is the address at which a process serves interactive queries.
type Endpoint struct {
	Host string
	Port uint16
}

// EndpointDirectory lists the endpoints to which members send interactive queries.
type EndpointDirectory struct {
	// Epoch is positive. It is a hash of Hosts and not a counter, so that it keeps its meaning at
	// another coordinator.
	Epoch int32
	Hosts []EndpointPartitions
}

// EndpointPartitions lists the input partitions, by topic, of the tasks that run behind an
// endpoint.
type EndpointPartitions struct {
	Endpoint
	Active, Standby membership.PartitionSet[string]
}

func (g *Group) currentDirectory() *EndpointDirectory {
	if g.directory != nil {
		return g.directory
	}
	d, hosts := &EndpointDirectory{}, map[Endpoint]EndpointPartitions{}
	for _, m := range g.Members() {
		if m.Data.Endpoint == nil {
			continue
		}
		h, ok := hosts[*m.Data.Endpoint]
		if !ok {
			h = EndpointPartitions{*m.Data.Endpoint, membership.PartitionSet[string]{}, membership.PartitionSet[string]{}}
			hosts[h.Endpoint], d.Hosts = h, append(d.Hosts, h)
		}
		a := assignmentOf(m.Assigned)
		g.addInputs(h.Active, a.Active)
		g.addInputs(h.Standby, a.Standby)
	}
	var w codec.Writer
	for _, h := range d.Hosts {
		w = appendTasks(appendTasks(w.String(h.Host).Int16(int16(h.Port)), h.Active, nil), h.Standby, nil)
	}
	d.Epoch, g.directory = max(int32(hash(w)&math.MaxInt32), 1), d
	return d
}

// addInputs adds the input partitions of tasks to a set. It skips the partitions that do not exist
// in a subtopology's smaller input topics.
func (g *Group) addInputs(to membership.PartitionSet[string], tasks Tasks) {
	for id, partitions := range tasks {
		for _, topic := range g.inputs[id] {
			n, _ := slices.BinarySearch(partitions, g.layout.partitions[topic])
			to.Add(topic, partitions[:n]...)
		}
	}
}

// Description is a snapshot of a group for tools.
type Description struct {
	State              group.State
	Epoch, TargetEpoch int32
	Topology           Topology // with the partition counts of internal topics, where they are known
	Members            []MemberDescription
}

// MemberDescription is a member in a Description.
type MemberDescription struct {
	membership.HeartbeatSender
	ClientInfo
	RackID, ClientID, ClientHost string
	Assignment, Target           Assignment
}

// Describe lists the members by id.
func (g *Group) Describe() Description {
	d := Description{State: g.State(), Epoch: g.Epoch, TargetEpoch: g.TargetEpoch}
	if g.topology != nil {
		d.Topology.Epoch = g.topology.Epoch
		for _, s := range g.topology.Subtopologies {
			s.Changelogs = g.layout.withPartitionCounts(s.Changelogs)
			s.RepartitionSources = g.layout.withPartitionCounts(s.RepartitionSources)
			d.Topology.Subtopologies = append(d.Topology.Subtopologies, s)
		}
	}
	for _, m := range g.Members() {
		d.Members = append(d.Members, MemberDescription{
			MemberID: m.ID, InstanceID: m.InstanceID, Epoch: m.Epoch, ClientInfo: m.Data,
			RackID: m.RackID, ClientID: m.ClientID, ClientHost: m.ClientHost,
			Assignment: assignmentOf(m.Assigned), Target: assignmentOf(m.Target),
		})
	}
	return d
}

// InputPartitions returns the partitions, by topic, that a member's active tasks read.
func (g *Group) InputPartitions(m *member) membership.PartitionSet[string] {
	inputs := membership.PartitionSet[string]{}
	if g.layout != nil {
		g.addInputs(inputs, assignmentOf(m.Assigned).Active)
	}
	return inputs
}
