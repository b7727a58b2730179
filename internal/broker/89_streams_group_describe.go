package broker

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// descriptionNotStored is the status sent to a client that asks for a topology description. Karst
// stores none.
const descriptionNotStored = 1

// StreamsGroupDescribe, key 89, versions 0-1 (KIP-1071).
// v1 the assignor's name, topology descriptions
func (h streamsAPI) streamsGroupDescribe(c *protocol.Call, req *kmsg.StreamsGroupDescribeRequest) {
	if !checkNameLengths(c, req.Groups...) {
		return
	}
	resp := kmsg.NewPtrStreamsGroupDescribeResponse()
	seen := map[string]bool{}
	for _, id := range req.Groups {
		if seen[id] {
			continue
		}
		seen[id] = true
		g := kmsg.NewStreamsGroupDescribeResponseGroup()
		d, err := h.describe(c, id)
		g.Group, g.ErrorCode, g.ErrorMessage = id, codeOf(err), errorMessage(err)
		if err == nil {
			g.State, g.Epoch, g.AssignmentEpoch, g.AssignorName = d.State.String(), d.Epoch, d.TargetEpoch, new(streams.AssignorName)
			g.Topology, g.Members = wireTopology(&d.Topology), convertAll(d.Members, wireStreamsMember)
			g.AuthorizedOperations = h.authz.authorizedOperations(c, req.IncludeAuthorizedOperations, acl.Group, id)
			if req.IncludeTopologyDescription {
				g.TopologyDescriptionStatus = descriptionNotStored
			}
		}
		resp.Groups = append(resp.Groups, g)
	}
	c.Reply(resp)
}

// describe returns the description of a streams group. The caller needs Describe on every topic of
// the topology; the error does not reveal which topic was denied.
func (h streamsAPI) describe(c *protocol.Call, id string) (d streams.Description, err error) {
	viewErr := h.visitGroupIfAuthorized(c, id, func(g *group.Group) {
		var m group.Membership
		if m, err = g.MembershipAs(group.TypeStreams); err == nil {
			d = m.(*streams.Group).Describe()
		}
	})
	if slices.ContainsFunc(d.Topology.Topics(), func(name string) bool { return h.authz.check(c, acl.Describe, acl.Topic, name) != nil }) {
		return d, errTopicDenied
	}
	return d, cmp.Or(viewErr, err)
}

func wireTopology(t *streams.Topology) *kmsg.StreamsGroupDescribeResponseGroupTopology {
	topic := func(t streams.InternalTopic) kmsg.TopicInfo {
		return kmsg.TopicInfo{
			Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.ReplicationFactor,
			Configs: convertAll(t.Configs, func(p streams.KeyValue) kmsg.TopicInfoConfig {
				return kmsg.TopicInfoConfig{Key: p.Key, Value: p.Value}
			}),
		}
	}
	type subtopology = kmsg.StreamsGroupDescribeResponseGroupTopologySubtopology
	out := &kmsg.StreamsGroupDescribeResponseGroupTopology{Epoch: t.Epoch, Subtopologies: []subtopology{}}
	for _, s := range t.Subtopologies {
		out.Subtopologies = append(out.Subtopologies, subtopology{
			SubtopologyID: s.ID, SourceTopics: s.Sources, RepartitionSinkTopics: s.RepartitionSinks,
			StateChangelogTopics: convertAll(s.Changelogs, topic), RepartitionSourceTopics: convertAll(s.RepartitionSources, topic),
		})
	}
	return out
}

func wireStreamsMember(m streams.MemberDescription) kmsg.StreamsGroupDescribeResponseGroupMember {
	offset := func(o streams.TaskOffset) kmsg.TaskOffset {
		return kmsg.TaskOffset{SubtopologyID: o.Subtopology, Partition: o.Partition, Offset: o.Offset}
	}
	out := kmsg.StreamsGroupDescribeResponseGroupMember{
		MemberID: m.MemberID, MemberEpoch: m.Epoch, InstanceID: nilIfEmpty(m.InstanceID), RackID: nilIfEmpty(m.RackID),
		ClientID: m.ClientID, ClientHost: m.ClientHost, TopologyEpoch: m.TopologyEpoch, ProcessID: m.ProcessID,
		TaskOffsets: convertAll(m.Offsets, offset), TaskEndOffsets: convertAll(m.EndOffsets, offset),
		Assignment: wireAssignment(m.Assignment), TargetAssignment: wireAssignment(m.Target),
	}
	if e := m.Endpoint; e != nil {
		out.UserEndpoint = &kmsg.StreamsGroupDescribeResponseGroupMemberUserEndpoint{Host: e.Host, Port: e.Port}
	}
	for _, p := range m.Tags {
		out.ClientTags = append(out.ClientTags, kmsg.StreamsGroupDescribeResponseGroupMemberClientTag{Key: p.Key, Value: p.Value})
	}
	return out
}
