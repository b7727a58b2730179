package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

var (
	errNoTokens       = errors.New("delegation tokens are disabled; set delegation.token.secret.key")
	errTokenNeedsAuth = errors.New("delegation token requests require an authenticated connection that does not " +
		"itself use a delegation token")
	// A delegation token carries no groups, so it would bypass the groups' Deny rules.
	errTokenWithGroups = errors.New("a principal that authenticated with group claims cannot create or renew a " +
		"delegation token")
)

// CreateDelegationToken, key 38, versions 0-3. The response is sent once clients can authenticate
// to this broker with the token.
// v3 an owner other than the requester (KIP-373)
func (h *accountsAPI) createToken(c *protocol.Call, req *kmsg.CreateDelegationTokenRequest) {
	t := delegation.Token{Owner: c.Identity().Principal, Requester: c.Identity().Principal}
	if name := orEmpty(req.OwnerPrincipalName); name != "" {
		t.Owner = orEmpty(req.OwnerPrincipalType) + ":" + name
	}
	for _, r := range req.Renewers {
		t.Renewers = append(t.Renewers, r.PrincipalType+":"+r.PrincipalName)
	}
	err := h.issueToken(c, &t, req.MaxLifetimeMillis)
	resp := &kmsg.CreateDelegationTokenResponse{ErrorCode: responseCode(c, err), IssueTimestamp: -1, ExpiryTimestamp: -1, MaxTimestamp: -1}
	resp.PrincipalType, resp.PrincipalName, _ = strings.Cut(t.Owner, ":")
	resp.TokenRequesterPrincipalType, resp.TokenRequesterPrincipalName, _ = strings.Cut(t.Requester, ":")
	if err == nil {
		resp.IssueTimestamp, resp.ExpiryTimestamp, resp.MaxTimestamp = t.IssuedMillis, t.ExpiresMillis, t.MaxMillis
		resp.TokenID, resp.HMAC = t.ID, h.tokens.HMAC(t.ID)
	}
	c.Reply(resp)
}

// issueToken fills in the remaining fields of a new delegation token and stores it in the metadata.
func (h *accountsAPI) issueToken(c *protocol.Call, t *delegation.Token, lifetime int64) error {
	if err := h.tokensAllowed(c); err != nil {
		return err
	}
	if c.Identity().Groups != nil {
		h.authz.auditChange(c, acl.DelegationToken, "", errTokenWithGroups.Error(), false)
		return errTokenWithGroups
	}
	if t.Owner != t.Requester {
		if err := h.authz.check(c, acl.CreateTokens, acl.User, t.Owner); err != nil {
			return err
		}
	}
	id, err := uuid.New(rand.Reader)
	if err != nil {
		return err
	}
	t.ID = id.String()
	err = h.alterSecurity(c, func(s *metadata.Security, cmd *metadata.AlterSecurity) (err error) {
		if err = h.checkNotRevoked(c, *t); err == nil {
			*t, err = h.tokens.Create(s.AllTokens(), *t, h.wall().UnixMilli(), lifetime)
		}
		h.authz.auditChange(c, acl.DelegationToken, t.ID, "create a token for "+t.Owner, err == nil)
		cmd.Put = []metadata.SecurityRecord{metadata.DelegationToken(*t)}
		return err
	})
	// If the user was revoked just before the token was committed, that revocation did not delete
	// the token. So check for a revocation again.
	rejection := h.checkNotRevoked(c, *t)
	if rejection != nil && t.IssuedMillis != 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Ctx()), revokeTimeout) // the connection is closing
		defer cancel()
		err = h.store.Alter(ctx, func(*metadata.Security) (metadata.AlterSecurity, error) {
			return metadata.AlterSecurity{Delete: []metadata.SecurityRecord{metadata.DelegationToken{ID: t.ID}}}, nil
		})
		h.authz.auditResult(c, acl.DelegationToken, t.ID, "withdraw the token: "+rejection.Error(), err)
	}
	return cmp.Or(rejection, err)
}

// checkNotRevoked rejects a token if the caller's credentials have been revoked, or if the token is
// for another owner who has been deleted.
func (h *accountsAPI) checkNotRevoked(c *protocol.Call, t delegation.Token) error {
	if err := c.RevocationError(); err != nil {
		return fmt.Errorf("%w: %w", errTokenDenied, err)
	}
	if l := h.store.Revocations(); t.Owner != t.Requester && l.UserDeletedAt(t.Owner) != 0 && !l.HasUser(t.Owner) {
		return fmt.Errorf("%w: the requested token owner is a deleted user", errTokenDenied)
	}
	return nil
}

// tokensAllowed checks the precondition of all delegation token requests. Like Kafka, it first
// checks how the connection authenticated. However, a broker with neither tokens nor ACLs enabled
// reports that tokens are disabled.
func (h *accountsAPI) tokensAllowed(c *protocol.Call) error {
	who, enabled := c.Identity(), h.tokens.SecretKey != ""
	switch {
	case (who.Mechanism == "" || who.ViaToken) && (enabled || h.authz.enforcesACLs()):
		h.authz.auditChange(c, acl.DelegationToken, "", errTokenNeedsAuth.Error(), false)
		return errTokenNeedsAuth
	case !enabled:
		return errNoTokens
	}
	return nil
}
