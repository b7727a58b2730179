package broker

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ConsumerGroupDescribe, key 69, versions 0-1 (KIP-848). Clients fall back to DescribeGroups on GROUP_ID_NOT_FOUND.
// v1 member type (KIP-1099)
func (h *groupAPI) consumerGroupDescribe(c *protocol.Call, req *kmsg.ConsumerGroupDescribeRequest) {
	if !checkNameLengths(c, req.Groups...) {
		return
	}
	resp, seen := kmsg.NewPtrConsumerGroupDescribeResponse(), map[string]bool{}
	for _, id := range req.Groups {
		if seen[id] {
			continue
		}
		seen[id] = true
		g, err := h.describeConsumerGroup(c, id)
		if err != nil {
			g = kmsg.ConsumerGroupDescribeResponseGroup{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)}
		}
		g.Group, g.AuthorizedOperations = id, h.authz.authorizedOperations(c, req.IncludeAuthorizedOperations && err == nil, acl.Group, id)
		resp.Groups = append(resp.Groups, g)
	}
	c.Reply(resp)
}

func (h *groupAPI) describeConsumerGroup(c *protocol.Call, id string) (out kmsg.ConsumerGroupDescribeResponseGroup, err error) {
	if err := cmp.Or(h.authz.check(c, acl.Describe, acl.Group, id), h.servesConsumerGroups()); err != nil {
		return out, err
	}
	if id == "" {
		return out, group.ErrInvalidGroupID
	}
	var members []consumer.MemberDescription
	unavailable := h.groups.WithGroup(id, func(g *group.Group) {
		var m group.Membership
		if m, err = g.MembershipAs(group.TypeConsumer); err == nil {
			cg := m.(*consumer.Group)
			out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = cg.State().String(), cg.Epoch, cg.TargetEpoch, cg.PreferredAssignor()
			members = cg.Describe()
		}
	})
	im := h.set.Image()
	for i := range members {
		m := describedConsumer(im, &members[i])
		for _, t := range slices.Concat(m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions) {
			if err := h.authz.check(c, acl.Describe, acl.Topic, t.Topic); err != nil {
				return out, err
			}
		}
		out.Members = append(out.Members, m)
	}
	return out, cmp.Or(unavailable, err)
}

func describedConsumer(im *metadata.Image, m *consumer.MemberDescription) kmsg.ConsumerGroupDescribeResponseGroupMember {
	named := func(set membership.Partitions) (a kmsg.Assignment) {
		for _, id := range membership.TopicIDs(set) {
			if t, ok := im.TopicByID(id); ok {
				a.TopicPartitions = append(a.TopicPartitions, kmsg.AssignmentTopicPartition{TopicID: id, Topic: t.Name, Partitions: set[id]})
			}
		}
		return a
	}
	out := kmsg.ConsumerGroupDescribeResponseGroupMember{
		MemberID: m.ID, InstanceID: nilIfEmpty(m.InstanceID), RackID: nilIfEmpty(m.RackID), MemberEpoch: m.Epoch,
		ClientID: m.ClientID, ClientHost: m.ClientHost, SubscribedTopics: m.Topics, SubscribedTopicRegex: &m.Regex,
		Assignment: named(m.Assigned), TargetAssignment: named(m.Target),
	}
	if !m.Classic {
		out.MemberType = 1
	}
	return out
}
