package broker

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/protocol"
)

// DescribeDelegationToken, key 41, versions 0-3. Null owners select every visible token, and an empty list selects none.
// v3 requesters (KIP-373)
func (h *accountsAPI) describeTokens(c *protocol.Call, req *kmsg.DescribeDelegationTokenRequest) {
	resp := &kmsg.DescribeDelegationTokenResponse{ErrorCode: responseCode(c, h.tokensAllowed(c))}
	if resp.ErrorCode != codeNone {
		c.Reply(resp)
		return
	}
	asked := map[string]bool{}
	for _, o := range req.Owners {
		asked[o.PrincipalType+":"+o.PrincipalName] = true
	}
	for t := range h.currentSecurity(c).AllTokens() {
		selected := req.Owners == nil || slices.ContainsFunc(delegation.Principals(t), func(p string) bool { return asked[p] })
		if selected && h.mayDescribeToken(c, t) {
			resp.TokenDetails = append(resp.TokenDetails, h.tokenDetail(t))
		}
	}
	c.Reply(resp)
}

func (h *accountsAPI) mayDescribeToken(c *protocol.Call, t delegation.Token) bool {
	return slices.Contains(delegation.Principals(t), c.Identity().Principal) ||
		h.authz.allows(c, acl.Describe, acl.DelegationToken, t.ID) || h.authz.allows(c, acl.DescribeTokens, acl.User, t.Owner)
}

func (h *accountsAPI) tokenDetail(t delegation.Token) kmsg.DescribeDelegationTokenResponseTokenDetail {
	d := kmsg.DescribeDelegationTokenResponseTokenDetail{
		TokenID: t.ID, HMAC: h.tokens.HMAC(t.ID),
		IssueTimestamp: t.IssuedMillis, ExpiryTimestamp: t.ExpiresMillis, MaxTimestamp: t.MaxMillis,
	}
	d.PrincipalType, d.PrincipalName, _ = strings.Cut(t.Owner, ":")
	d.TokenRequesterPrincipalType, d.TokenRequesterPrincipalName, _ = strings.Cut(t.Requester, ":")
	for _, r := range t.Renewers {
		kind, name, _ := strings.Cut(r, ":")
		d.Renewers = append(d.Renewers, kmsg.DescribeDelegationTokenResponseTokenDetailRenewer{PrincipalType: kind, PrincipalName: name})
	}
	return d
}
