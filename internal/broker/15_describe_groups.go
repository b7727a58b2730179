package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DescribeGroups, key 15, versions 0-6. A group that does not exist or is not classic is described as dead.
// v3 authorised operations (KIP-430)
// v4 static members (KIP-345)
// v6 GROUP_ID_NOT_FOUND instead of a dead group
func (h *groupAPI) describeGroups(c *protocol.Call, req *kmsg.DescribeGroupsRequest) {
	if !checkNameLengths(c, req.Groups...) {
		return
	}
	resp := kmsg.NewPtrDescribeGroupsResponse()
	resp.Groups = make([]kmsg.DescribeGroupsResponseGroup, 0, len(req.Groups))
	var again duplicateLimiter[string]
	for _, id := range req.Groups {
		if again.omit(id) {
			continue
		}
		g := kmsg.NewDescribeGroupsResponseGroup()
		g.Group, g.AuthorizedOperations = id, h.authz.authorizedOperations(c, req.IncludeAuthorizedOperations, acl.Group, id)
		d := group.Description{State: group.Dead}
		var missing error
		err := h.visitGroupIfAuthorized(c, id, func(x *group.Group) {
			if _, missing = x.MembershipAs(group.TypeClassic); missing == nil {
				d = x.Describe()
			}
		})
		if err == nil && req.Version >= 6 {
			err = missing
		}
		if err != nil {
			g.ErrorCode, g.ErrorMessage, g.State = codeOf(err), errorMessage(err), group.Dead.String()
			if errors.Is(err, errGroupDenied) {
				g.State, g.AuthorizedOperations = "", operationsOmitted
			}
			resp.Groups = append(resp.Groups, g)
			continue
		}
		g.State, g.ProtocolType, g.Protocol = d.State.String(), d.ProtocolType, d.Protocol
		again.countResultSize(0, len(g.ProtocolType)+len(g.Protocol))
		for i := range d.Members {
			m := &d.Members[i]
			g.Members = append(g.Members, describedMember(m))
			again.countResultSize(0, len(m.MemberID)+len(m.InstanceID)+len(m.ClientID)+len(m.Metadata)+len(m.Assignment))
		}
		resp.Groups = append(resp.Groups, g)
	}
	c.Reply(resp)
}

func describedMember(m *group.MemberDescription) kmsg.DescribeGroupsResponseGroupMember {
	out := kmsg.NewDescribeGroupsResponseGroupMember()
	out.MemberID, out.InstanceID, out.ClientID, out.ClientHost = m.MemberID, nilIfEmpty(m.InstanceID), m.ClientID, m.ClientHost
	out.ProtocolMetadata, out.MemberAssignment = m.Metadata, m.Assignment
	return out
}
