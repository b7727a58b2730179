package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
)

// LeaveGroup, key 13, versions 0-5.
// v3 several members, also by instance id (KIP-345)
// v5 reason (KIP-800)
func (h *groupAPI) leaveGroup(c *protocol.Call, req *kmsg.LeaveGroupRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID) {
		return
	}
	var list auditDetails
	for _, m := range req.Members {
		if isRemoval(req, m) {
			list.add("remove %.249s", cmp.Or(orEmpty(m.InstanceID), m.MemberID))
		}
	}
	if err := h.admitMember(c, req.Group, list.lines()...); err != nil {
		resp := kmsg.NewPtrLeaveGroupResponse()
		resp.ErrorCode = responseCode(c, err)
		c.Reply(resp)
		return
	}
	r := &group.LeaveRequest{}
	if req.Version < 3 {
		r.Members = []group.LeavingMember{{MemberID: req.MemberID}}
	}
	for _, m := range req.Members {
		if !checkNameLengths(c, m.MemberID, orEmpty(m.InstanceID)) {
			return
		}
		r.Members = append(r.Members, group.LeavingMember{MemberID: m.MemberID, InstanceID: orEmpty(m.InstanceID), Reason: orEmpty(m.Reason)})
	}
	h.sendToCoordinator(req.Group, r, func(a group.Response, err error) {
		resp := kmsg.NewPtrLeaveGroupResponse()
		resp.ErrorCode = responseCode(c, err)
		if err != nil {
			c.Reply(resp)
			return
		}
		for _, l := range a.(*group.LeaveResponse).Results {
			if req.Version < 3 {
				resp.ErrorCode = responseCode(c, l.Err)
				continue
			}
			m := kmsg.NewLeaveGroupResponseMember()
			m.MemberID, m.InstanceID, m.ErrorCode = l.MemberID, nilIfEmpty(l.InstanceID), responseCode(c, l.Err)
			resp.Members = append(resp.Members, m)
		}
		c.Reply(resp)
	})
}

// isRemoval reports whether an administrator is removing the member, as opposed to the member
// leaving voluntarily. A member that leaves sends only its own member id, and not the reason that
// Java's admin client sends.
func isRemoval(req *kmsg.LeaveGroupRequest, m kmsg.LeaveGroupRequestMember) bool {
	return m.MemberID == "" || len(req.Members) > 1 || orEmpty(m.Reason) == "member was removed by an admin"
}
