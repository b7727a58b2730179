package sasl

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ValidateAccessToken validates a token outside of SASL, as in an HTTP header.
func (b *BearerValidator) ValidateAccessToken(ctx context.Context, token string) (Identity, error) {
	c, err := b.validate(ctx, token)
	if err != nil {
		return Identity{}, err
	}
	return b.identity(c)
}

// OIDCResult is the result of an OpenID Connect authorization code flow, before its validation.
type OIDCResult struct {
	IDToken         string
	ClientID, Nonce string                 // what the token must have been issued for
	UserInfo        func() ([]byte, error) // fetches the user's claims from the provider
}

// ValidateIDToken validates the ID token of an OpenID Connect flow (Core 1.0, 3.1.3.7).
func (b *BearerValidator) ValidateIDToken(ctx context.Context, s OIDCResult) (Identity, error) {
	forClient, clientID, nonce := *b, s.ClientID, s.Nonce
	forClient.Audiences = []string{clientID}
	c, err := forClient.validate(ctx, s.IDToken)
	switch {
	case err != nil:
		return Identity{}, err
	case subtle.ConstantTimeCompare([]byte(c.text("nonce")), []byte(nonce)) != 1:
		return Identity{}, errors.New("the token belongs to a different login attempt: its nonce does not match")
	case (c["azp"] != nil || len(c.list("aud")) > 1) && c.text("azp") != clientID:
		return Identity{}, errors.New("the token was issued to another client")
	case c.time("iat").IsZero():
		return Identity{}, errors.New("the token has no iat claim")
	}
	_, noGroups := b.groups(c)
	missingClaim := cmp.Or(b.checkHasName(c), noGroups)
	if missingClaim == nil {
		return b.identity(c)
	}
	profile, err := b.userInfo(ctx, s, c.text("sub"))
	if err != nil {
		return Identity{}, fmt.Errorf("%w, and the UserInfo lookup failed: %w", missingClaim, err)
	}
	return b.identity(c, profile)
}

// userInfo returns the claims that a provider keeps out of its ID tokens (Core 1.0, 5.3 and 5.4).
func (b *BearerValidator) userInfo(ctx context.Context, s OIDCResult, subject string) (profile claims, err error) {
	text, err := s.UserInfo()
	if err != nil {
		return nil, err
	}
	if !json.Valid(text) { // the client may be registered for signed responses
		if text, err = b.Verify(ctx, strings.TrimSpace(string(text))); err != nil {
			return nil, err
		}
	}
	if json.Unmarshal(text, &profile) != nil || subject == "" || profile.text("sub") != subject {
		return nil, errors.New("the sub claim of the UserInfo response does not match the token's")
	}
	return profile, nil
}

// An issuer signs other kinds of tokens with the same key as access tokens, and some of those name
// the same audience (RFC 8725, 3.11). The type of an access token differs from issuer to issuer, so
// these are deny lists of types: one for the header, and one for the claim typ, where Keycloak puts
// the type.
var (
	otherHeaderTypes = []string{
		"logout+jwt", "secevent+jwt", "dpop+jwt", "kb+jwt", "oauth-authz-req+jwt", "token-introspection+jwt",
		"client-authentication+jwt", "entity-statement+jwt", "statuslist+jwt", "rt+jwt", "refresh+jwt",
	}
	otherClaimTypes = []string{"logout", "refresh", "offline"}
)

const logoutEvent = "http://schemas.openid.net/event/backchannel-logout"

// checkTokenType rejects an authentic token that was not issued for authentication.
func checkTokenType(token string, c claims) error {
	var header claims
	encoded, _, _ := strings.Cut(token, ".")
	text, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(strings.Join(strings.Fields(encoded), ""), "="))
	if err != nil || json.Unmarshal(text, &header) != nil {
		return errors.New("the token's header cannot be read")
	}
	events, _ := c["events"].(map[string]any)
	if slices.Contains(otherHeaderTypes, strings.TrimPrefix(strings.ToLower(header.text("typ")), "application/")) ||
		slices.Contains(otherClaimTypes, strings.ToLower(c.text("typ"))) || events[logoutEvent] != nil {
		return errors.New("the token is not an access token")
	}
	return nil
}

// checkLifetime enforces MaxLifetime. That limit is optional, because long-lived tokens and tokens
// without iat are in use.
func (b *BearerValidator) checkLifetime(c claims) error {
	switch issued := c.time("iat"); {
	case b.MaxLifetime <= 0:
		return nil
	case issued.IsZero():
		return errors.New("the token has no iat claim")
	case issued.After(b.Now().Add(b.ClockSkew)):
		return errors.New("the token was issued in the future")
	case c.time("exp").Sub(issued) > b.MaxLifetime:
		return fmt.Errorf("the token's lifetime exceeds %v (karst.sasl.oauthbearer.max.lifetime.ms)", b.MaxLifetime)
	}
	return nil
}
