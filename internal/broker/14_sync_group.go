package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
)

// SyncGroup, key 14, versions 0-5: the leader sends the assignments, and each member receives its own once they are stored.
// v3 static members (KIP-345)
// v5 protocol type and name are checked
func (h *groupAPI) syncGroup(c *protocol.Call, req *kmsg.SyncGroupRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, orEmpty(req.InstanceID), orEmpty(req.ProtocolType),
		orEmpty(req.Protocol)) {
		return
	}
	r := &group.SyncRequest{
		MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Generation: req.Generation,
		ProtocolType: orEmpty(req.ProtocolType), Protocol: orEmpty(req.Protocol), Assignments: make([]group.Assignment, len(req.GroupAssignment)),
	}
	for i, a := range req.GroupAssignment {
		r.Assignments[i] = group.Assignment{MemberID: a.MemberID, Data: a.MemberAssignment}
	}
	respond := func(a group.Response, err error) {
		resp := kmsg.NewPtrSyncGroupResponse()
		resp.ErrorCode, resp.MemberAssignment = responseCode(c, err), []byte{}
		if err == nil {
			s := a.(*group.SyncResponse)
			resp.ProtocolType, resp.Protocol, resp.MemberAssignment = &s.ProtocolType, &s.Protocol, s.Assignment
		}
		c.Reply(resp)
	}
	if req.Version >= 5 && (req.ProtocolType == nil || req.Protocol == nil) {
		respond(nil, group.ErrInconsistentProtocol)
		return
	}
	if err := h.admitMember(c, req.Group); err != nil {
		respond(nil, err)
		return
	}
	c.MayWaitIndefinitely() // for the leader's assignments
	h.sendToCoordinator(req.Group, r, respond)
}
