package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ShareGroupHeartbeat, key 76, version 1 (KIP-932): joins, stays in or leaves a share group.
func (h *shareAPI) shareGroupHeartbeat(c *protocol.Call, req *kmsg.ShareGroupHeartbeatRequest) {
	if !checkNameLengths(c, req.MemberID, orEmpty(req.RackID)) || !checkNameLengths(c, req.SubscribedTopicNames...) {
		return
	}
	beat := &share.HeartbeatRequest{
		MemberID: req.MemberID, Epoch: req.MemberEpoch, RackID: req.RackID, Topics: req.SubscribedTopicNames,
		ClientID: c.ClientID(), ClientHost: "/" + c.Conn().Remote.Addr().Unmap().String(),
	}
	reply := func(result group.Response, err error) {
		resp := kmsg.NewPtrShareGroupHeartbeatResponse()
		resp.ErrorCode, resp.ErrorMessage = responseCode(c, err), errorMessage(err)
		if a, ok := result.(*share.HeartbeatResponse); ok && err == nil {
			resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = &req.MemberID, a.Epoch, int32(a.Interval.Milliseconds())
			resp.Assignment = shareAssignment(a.Assignment)
			if a.NeedsSync {
				h.share.Admin.SyncStatesInBackground(req.GroupID)
			}
		}
		c.Reply(resp)
	}
	r := &group.MembershipRequest{Type: group.TypeShare, Create: beat.Epoch == membership.JoinEpoch, Body: beat}
	err := h.admitHeartbeat(c, req.GroupID, beat)
	if err != nil {
		reply(nil, err)
		return
	}
	h.sendToCoordinator(req.GroupID, r, reply)
}

func (h *shareAPI) admitHeartbeat(c *protocol.Call, id string, beat *share.HeartbeatRequest) error {
	if err := h.authorizeShareGroup(c, acl.Read, id); err != nil {
		return err
	}
	for _, topic := range beat.Topics {
		if err := h.authz.check(c, acl.Describe, acl.Topic, topic); err != nil {
			return err
		}
	}
	return beat.Check(id)
}

func shareAssignment(set membership.Partitions) *kmsg.ShareGroupHeartbeatResponseAssignment {
	if set == nil {
		return nil
	}
	a := &kmsg.ShareGroupHeartbeatResponseAssignment{}
	for _, id := range membership.TopicIDs(set) {
		a.TopicPartitions = append(a.TopicPartitions, kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{
			TopicID: id, Partitions: set[id],
		})
	}
	return a
}
