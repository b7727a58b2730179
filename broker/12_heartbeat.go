package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/protocol"
)

// Heartbeat, key 12, versions 0-4: a member is alive, and learns that it has to join again.
// v3 static members (KIP-345)
func (h *groupAPI) heartbeat(c *protocol.Call, req *kmsg.HeartbeatRequest) {
	if !proper(c, req.Group, req.MemberID, text(req.InstanceID)) {
		return
	}
	answer := func(_ group.Answer, err error) {
		resp := kmsg.NewPtrHeartbeatResponse()
		resp.ErrorCode = heartbeatCode(err)
		c.Reply(resp)
	}
	if err := h.admitMember(c, req.Group); err != nil {
		answer(nil, err)
		return
	}
	r := &group.Heartbeat{MemberID: req.MemberID, InstanceID: text(req.InstanceID), Generation: req.Generation}
	h.call(req.Group, r, answer)
}
