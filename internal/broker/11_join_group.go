package broker

import (
	"errors"
	"time"
	"uuid"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

// JoinGroup, key 11, versions 0-9. The response is sent when the join phase of the rebalance ends.
// The group's leader receives all members and computes the assignments.
// v1 separate rebalance timeout
// v4 MEMBER_ID_REQUIRED (KIP-394)
// v5 static members (KIP-345)
// v7 protocol type
// v8 reason (KIP-800)
// v9 skip assignment (KIP-814)
func (h *groupAPI) joinGroup(c *protocol.Call, req *kmsg.JoinGroupRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, req.ProtocolType, orEmpty(req.InstanceID), orEmpty(req.Reason)) {
		return
	}
	if err := h.admitMember(c, req.Group); err != nil {
		h.replyJoinError(c, req, err)
		return
	}
	r := &group.JoinRequest{
		MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), ClientID: c.ClientID(), ClientHost: clientHost(c),
		ProtocolType: req.ProtocolType, SessionTimeout: millis(req.SessionTimeoutMillis), RebalanceTimeout: millis(req.RebalanceTimeoutMillis),
		MemberIDSuffix: uuid.New().String(), RequireKnownMemberID: req.Version >= 4, SkipAssignment: req.Version >= 9,
		Reason: orEmpty(req.Reason), Protocols: make([]group.Protocol, len(req.Protocols)),
	}
	if req.Version == 0 {
		r.RebalanceTimeout = 0
	}
	size := 0
	for i, p := range req.Protocols {
		if !checkNameLengths(c, p.Name) {
			return
		}
		size += len(p.Name) + len(p.Metadata)
		r.Protocols[i] = group.Protocol{Name: p.Name, Metadata: p.Metadata}
	}
	if size > maxJoinBytes {
		h.replyJoinError(c, req, &batch.TooLargeError{Size: size, Max: maxJoinBytes})
		return
	}
	c.MayWaitIndefinitely() // for the other members to join
	h.sendToCoordinator(req.Group, r, func(a group.Response, err error) {
		if err != nil {
			h.replyJoinError(c, req, err)
			return
		}
		c.Reply(joinResponse(a.(*group.JoinResponse)))
	})
}

// maxJoinBytes bounds a member's protocol metadata, which stays in memory until the member leaves. The chosen protocol's
// metadata also goes into the group's record, which must fit in a batch.
const maxJoinBytes = 1 << 20

func millis(n int32) time.Duration { return time.Duration(n) * time.Millisecond }

// replyJoinError responds to a JoinGroup with an error. The response carries the member id that the
// client sent, or the new id with which it must join again.
func (h *groupAPI) replyJoinError(c *protocol.Call, req *kmsg.JoinGroupRequest, err error) {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.ErrorCode, resp.Generation, resp.MemberID = responseCode(c, err), -1, req.MemberID
	if required, ok := errors.AsType[*group.MemberIDRequiredError](err); ok {
		resp.MemberID = required.MemberID
	}
	if req.Version < 7 {
		resp.Protocol = new(string)
	}
	c.Reply(resp)
}

func joinResponse(a *group.JoinResponse) *kmsg.JoinGroupResponse {
	resp := kmsg.NewPtrJoinGroupResponse()
	resp.Generation, resp.ProtocolType, resp.Protocol = a.Generation, &a.ProtocolType, &a.Protocol
	resp.LeaderID, resp.SkipAssignment, resp.MemberID = a.Leader, a.SkipAssignment, a.MemberID
	resp.Members = make([]kmsg.JoinGroupResponseMember, len(a.Members))
	for i := range a.Members {
		m := &a.Members[i]
		resp.Members[i] = kmsg.JoinGroupResponseMember{MemberID: m.MemberID, InstanceID: nilIfEmpty(m.InstanceID), ProtocolMetadata: m.Metadata}
	}
	return resp
}
