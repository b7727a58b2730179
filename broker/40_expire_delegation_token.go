package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/security/delegation"
)

// ExpireDelegationToken, key 40, versions 0-2. A negative period deletes the token, even an expired one.
func (h *accountsAPI) expireToken(c *protocol.Call, req *kmsg.ExpireDelegationTokenRequest) {
	resp := kmsg.NewPtrExpireDelegationTokenResponse()
	resp.ErrorCode = codeOf(h.changeToken(c, req.HMAC, "expire", func(t delegation.Token, cmd *metadata.AlterSecurity) error {
		now := h.wall().UnixMilli()
		if req.ExpiryPeriodMillis < 0 {
			resp.ExpiryTimestamp, cmd.Delete = now, []metadata.Record{metadata.DelegationToken(t)}
			return nil
		}
		t, err := delegation.ExpireAfter(t, now, req.ExpiryPeriodMillis)
		resp.ExpiryTimestamp, *cmd = t.ExpiresMillis, replaceToken(t)
		return err
	}))
	c.Reply(resp)
}
