package sasl

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol"
)

const maxBearerBytes = 128 << 10

// BearerValidator validates the JSON Web Tokens of OAUTHBEARER (RFC 7628).
type BearerValidator struct {
	// Verify returns the payload of an authentic token: (*KeySet).Verify or UnsecuredTokenPayload.
	Verify       func(ctx context.Context, token string) ([]byte, error)
	Issuer       string   // empty: any
	Audiences    []string // empty: any
	SubjectClaim string
	ScopeClaim   string
	Scopes       []string // all are required
	ClockSkew    time.Duration
	MaxLifetime  time.Duration // from iat to exp; 0: any
	Now          func() time.Time

	GroupsClaim       string // empty: users have no groups
	UnverifiedAddress bool   // the name may be an address that the token marks as unverified
	// CheckName returns an error if the issuer's tokens may not use a principal. If it is nil, they
	// may use any.
	CheckName func(principal string) error
}

var bearerField = lazyregexp.New(`^[A-Za-z]+=`)

// Step is the protocol.SASLExchange of OAUTHBEARER.
func (b *BearerValidator) Step(ctx context.Context, message []byte) protocol.SASLStep {
	authorizationID, token, ok := parseBearer(string(message))
	if !ok {
		return failed("", invalidCredentials("OAUTHBEARER"), "malformed message")
	}
	c, err := b.validate(ctx, token)
	if err = cmp.Or(err, b.checkHasName(c)); err != nil {
		return errorChallenge("", `{"status":"invalid_token"}`, err.Error())
	}
	user := c.text(b.SubjectClaim)
	principal := userPrefix + user
	for _, scope := range b.Scopes {
		if !slices.Contains(c.list(b.ScopeClaim), scope) {
			status := fmt.Sprintf(`{"status":"insufficient_scope", "scope":"[%s]"}`, strings.Join(b.Scopes, ", "))
			return errorChallenge(principal, status, "the token lacks the scope "+scope)
		}
	}
	if authorizationID != "" && authorizationID != user {
		return failed(principal, fmt.Sprintf("Authentication failed: Client requested an authorization id (%.200s)"+
			" that is different from the token's principal name (%.200s)", authorizationID, user), "")
	}
	who, err := b.identity(c)
	if err != nil { // the token is authentic, so its holder may learn why
		return failed(principal, "Authentication failed: "+err.Error(), "")
	}
	return protocol.SASLStep{
		Principal: principal, Groups: who.Groups, Done: true, Bearer: true, Issued: who.Issued, Expires: who.Expires,
		CheckRevoked: who.Ended,
	}
}

func errorChallenge(principal, status, cause string) protocol.SASLStep {
	step := failed(principal, status, cause)
	step.Reply = []byte(status)
	return step
}

// parseBearer parses the client's OAUTHBEARER message. It ignores extensions, as Kafka's validators
// do.
func parseBearer(message string) (authorizationID, token string, ok bool) {
	authorizationID, rest, ok := cutGS2(message)
	rest, opened := strings.CutPrefix(rest, "\x01")
	rest, closed := strings.CutSuffix(rest, "\x01\x01")
	if !ok || !opened || !closed || len(message) > maxBearerBytes {
		return "", "", false
	}
	for field := range strings.SplitSeq(rest, "\x01") {
		if !bearerField().MatchString(field) {
			return "", "", false
		}
		if scheme, value, _ := strings.Cut(field, " "); strings.EqualFold(scheme, "auth=bearer") {
			token = strings.TrimSpace(value)
		}
	}
	return authorizationID, token, token != ""
}

// validate checks a token and returns its claims. An error never quotes a claim, because claims are
// personal data.
func (b *BearerValidator) validate(ctx context.Context, token string) (claims, error) {
	payload, err := b.Verify(ctx, token)
	if err != nil {
		return nil, err
	}
	var c claims
	expected := func(audience string) bool { return slices.Contains(b.Audiences, audience) }
	switch now := b.Now(); {
	case json.Unmarshal(payload, &c) != nil:
		return nil, errors.New("the token's claims are not a JSON object")
	case c.time("exp").IsZero():
		return nil, errors.New("the token has no exp claim")
	case !c.time("exp").After(now): // no skew: the session would expire immediately
		return nil, errors.New("the token has expired")
	case c["nbf"] != nil && c.time("nbf").IsZero(), c.time("nbf").After(now.Add(b.ClockSkew)):
		return nil, errors.New("the token is not valid yet")
	case b.Issuer != "" && c.text("iss") != b.Issuer:
		return nil, fmt.Errorf("the token's issuer is not %s", b.Issuer)
	case len(b.Audiences) > 0 && !slices.ContainsFunc(c.list("aud"), expected):
		return nil, fmt.Errorf("the token's audience is not one of %v", b.Audiences)
	}
	return c, cmp.Or(checkTokenType(token, c), b.checkLifetime(c))
}

// UnsecuredTokenPayload returns the payload of a token without a signature. Anybody can make such a
// token.
func UnsecuredTokenPayload(_ context.Context, token string) ([]byte, error) {
	var header claims
	parts := strings.SplitN(token, ".", 3)
	text, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[0], "="))
	if err != nil || len(parts) != 3 || parts[2] != "" || json.Unmarshal(text, &header) != nil || header.text("alg") != "none" {
		return nil, errors.New("the token is signed or malformed; this listener accepts only unsecured JWTs (alg=none)")
	}
	return base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
}

// claims holds a token's claims. Its methods return zero values for claims that are missing or of
// another type.
type claims map[string]any

func (c claims) text(name string) string {
	text, _ := c[name].(string)
	return text
}

func (c claims) list(name string) (texts []string) {
	values, _ := c[name].([]any)
	for _, value := range append(values, c[name]) {
		if text, ok := value.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

func (c claims) time(name string) time.Time {
	const latest = 1 << 32 // the year 2106; later lifetimes overflow the nanosecond clocks of clients
	seconds, ok := c[name].(float64)
	if !ok {
		return time.Time{}
	}
	return time.UnixMilli(int64(min(max(seconds, 0), latest) * 1000))
}
