package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
)

// UnregisterBroker, key 64, version 0: unregisters a dead broker and removes it from the quorum.
func (a *adminAPI) unregisterBroker(c *protocol.Call, req *kmsg.UnregisterBrokerRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.UnregisterBrokerResponse)
	if err := a.authz.checkAlterCluster(c, "broker %d", req.BrokerID); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
		c.Reply(resp)
		return
	}
	err := a.admin.RemoveBroker(ctx, metadata.BrokerID(req.BrokerID))
	resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
	a.awaitApplied(ctx)
	c.Reply(resp)
}
