package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ShareGroupDescribe, key 77, version 1 (KIP-932): the members of share groups. The caller must be allowed to describe
// every topic of a group.
func (h *shareAPI) shareGroupDescribe(c *protocol.Call, req *kmsg.ShareGroupDescribeRequest) {
	resp, seen := kmsg.NewPtrShareGroupDescribeResponse(), map[string]bool{}
	for _, id := range req.GroupIDs {
		if seen[id] {
			continue
		}
		seen[id] = true
		g, err := h.describeShareGroup(c, id)
		if err != nil {
			g = kmsg.ShareGroupDescribeResponseGroup{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)}
		}
		g.GroupID, g.AuthorizedOperations = id, h.authz.authorizedOperations(c, req.IncludeAuthorizedOperations && err == nil, acl.Group, id)
		resp.Groups = append(resp.Groups, g)
	}
	c.Reply(resp)
}

func (h *shareAPI) describeShareGroup(c *protocol.Call, id string) (out kmsg.ShareGroupDescribeResponseGroup, err error) {
	if err := h.authorizeShareGroup(c, acl.Describe, id); err != nil {
		return out, err
	}
	var topics []string
	viewErr := h.groups.WithGroup(id, func(v *group.Group) {
		var members group.Membership
		if members, err = v.MembershipAs(group.TypeShare); err != nil {
			return
		}
		g := members.(*share.Group)
		out.GroupState, out.GroupEpoch, out.AssignmentEpoch, out.Assignor = g.State().String(), g.Epoch, g.TargetEpoch, share.AssignorName
		topics = g.Subscriptions()
		for _, m := range g.Members() {
			out.Members = append(out.Members, h.describeShareMember(m))
		}
	})
	for _, topic := range topics {
		if !h.authz.allows(c, acl.Describe, acl.Topic, topic) {
			return out, errTopicDenied
		}
	}
	return out, cmp.Or(viewErr, err)
}

func (h *shareAPI) describeShareMember(m *share.Member) kmsg.ShareGroupDescribeResponseGroupMember {
	out := kmsg.ShareGroupDescribeResponseGroupMember{
		MemberID: m.ID, RackID: nilIfEmpty(m.RackID), MemberEpoch: m.Epoch, ClientID: m.ClientID, ClientHost: m.ClientHost,
		SubscribedTopicNames: m.Data,
	}
	for _, id := range membership.TopicIDs(m.Assigned) {
		if t, ok := h.set.Image().TopicByID(id); ok {
			out.Assignment.TopicPartitions = append(out.Assignment.TopicPartitions,
				kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{TopicID: id, Topic: t.Name, Partitions: m.Assigned[id]})
		}
	}
	return out
}
