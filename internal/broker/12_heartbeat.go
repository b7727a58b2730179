package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
)

// Heartbeat, key 12, versions 0-4: renews a member's session and notifies the member when it must
// rejoin.
// v3 static members (KIP-345)
func (h *groupAPI) heartbeat(c *protocol.Call, req *kmsg.HeartbeatRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, orEmpty(req.InstanceID)) {
		return
	}
	respond := func(_ group.Response, err error) {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = c.RecordErrorReason("", heartbeatCode(err), err)
		c.Reply(resp)
	}
	if err := h.admitMember(c, req.Group); err != nil {
		respond(nil, err)
		return
	}
	r := &group.HeartbeatRequest{MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Generation: req.Generation}
	h.sendToCoordinator(req.Group, r, respond)
}
