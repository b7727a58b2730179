package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/protocol"
)

// ExpireDelegationToken, key 40, versions 0-2. A negative period deletes the token, even an expired
// one. Unlike in Kafka, an administrator may expire any token.
func (h *accountsAPI) expireToken(c *protocol.Call, req *kmsg.ExpireDelegationTokenRequest) {
	resp := kmsg.NewPtrExpireDelegationTokenResponse()
	expire := func(t delegation.Token, cmd *metadata.AlterSecurity) error {
		now := h.wall().UnixMilli()
		if req.ExpiryPeriodMillis < 0 {
			resp.ExpiryTimestamp, cmd.Delete = now, []metadata.SecurityRecord{metadata.DelegationToken(t)}
			return nil
		}
		// An administrator, or a principal with group claims, can only shorten the token's
		// lifetime, and does so permanently.
		if who := c.Identity(); !t.IsOwnerOrRenewer(who.Principal) || who.Groups != nil {
			t.MaxMillis = now + min(req.ExpiryPeriodMillis, t.ExpiresMillis-now)
		}
		t, err := delegation.ExpireAfter(t, now, req.ExpiryPeriodMillis)
		resp.ExpiryTimestamp, *cmd = t.ExpiresMillis, replaceToken(t)
		return err
	}
	resp.ErrorCode = responseCode(c, h.changeToken(c, req.HMAC, "expire", expire))
	if resp.ErrorCode == codeNone && req.ExpiryPeriodMillis <= 0 {
		c.CloseRevokedConns()
		h.store.ConfirmRevocations(c.Ctx())
	}
	c.Reply(resp)
}

// mayExpireAnyToken reports whether the caller may expire the tokens of others. If ACLs are
// disabled, nobody may.
func (h *accountsAPI) mayExpireAnyToken(c *protocol.Call) bool {
	return c.Key() == int16(kmsg.ExpireDelegationToken) && h.authz.enforcesACLs() &&
		h.authz.allows(c, acl.Alter, acl.Cluster, acl.ClusterResourceName)
}
