package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/protocol"
)

// RenewDelegationToken, key 39, versions 0-2. A renewal may also shorten the token's lifetime.
func (h *accountsAPI) renewToken(c *protocol.Call, req *kmsg.RenewDelegationTokenRequest) {
	resp := kmsg.NewPtrRenewDelegationTokenResponse()
	renew := func(t delegation.Token, cmd *metadata.AlterSecurity) error {
		if c.Identity().Groups != nil {
			return errTokenWithGroups
		}
		t, err := h.tokens.Renew(t, h.wall().UnixMilli(), req.RenewTimeMillis)
		resp.ExpiryTimestamp, *cmd = t.ExpiresMillis, replaceToken(t)
		return err
	}
	resp.ErrorCode = responseCode(c, h.changeToken(c, req.HMAC, "renew", renew))
	c.Reply(resp)
}

// replaceToken returns the command that updates a token. The command does not bring back a token
// that was deleted in the meantime.
func replaceToken(t delegation.Token) metadata.AlterSecurity {
	return metadata.AlterSecurity{
		Put:       []metadata.SecurityRecord{metadata.DelegationToken(t)},
		IfPresent: []metadata.SecurityRecord{metadata.DelegationToken{ID: t.ID}},
	}
}

// changeToken proposes the command that fill builds for the token with this HMAC, if the caller may change it.
func (h *accountsAPI) changeToken(c *protocol.Call, mac []byte, verb string,
	fill func(delegation.Token, *metadata.AlterSecurity) error,
) error {
	if err := h.tokensAllowed(c); err != nil {
		return err
	}
	return h.alterSecurity(c, func(s *metadata.Security, cmd *metadata.AlterSecurity) error {
		t, err := h.tokens.FindByHMAC(s.AllTokens(), mac, c.Identity().Principal)
		if errors.Is(err, delegation.ErrNotRenewer) && h.mayExpireAnyToken(c) {
			err = nil
		}
		if err == nil {
			err = fill(t, cmd)
		}
		h.authz.auditChange(c, acl.DelegationToken, t.ID, verb, err == nil)
		return err
	})
}
