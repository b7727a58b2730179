// Package delegation implements the rules for creating, renewing and expiring delegation tokens
// (KIP-48, KIP-373). It does no I/O and reads no clock: the caller passes times as Unix
// milliseconds.
package delegation

import (
	"crypto/hmac"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/scram"
)

// Every user may create tokens, so these limits bound what one user can add to the metadata.
const (
	maxPerRequester   = 10_000
	maxPrincipalBytes = 8 << 10 // of all principals of a token
)

// maxRemovals bounds the result of ExpiredTokenIDs.
const maxRemovals = 50_000

// The errors with which a token request is rejected.
var (
	ErrNotFound             = errors.New("no delegation token has this HMAC")
	ErrNotRenewer           = errors.New("only the owner and the renewers may change a delegation token")
	ErrExpired              = errors.New("the delegation token has expired")
	ErrInvalidPrincipalType = errors.New("owners and renewers must be of type User")
	ErrTooManyTokens        = errors.New("delegation token limit reached")
)

// Token is a token without its HMAC, which brokers compute from ID. Principals have the form
// "User:name"; times are Unix milliseconds.
type Token struct {
	ID                                     string
	Owner, Requester                       string
	Renewers                               []string
	IssuedMillis, ExpiresMillis, MaxMillis int64
}

// Issuer applies a broker's settings to tokens.
type Issuer config.DelegationTokens

// HMAC is the secret that the holder of a token presents.
func (i Issuer) HMAC(id string) []byte { return scram.TokenHMAC(i.SecretKey, id) }

// Create sets the times of a new token, which has its id and principals. A lifetime of 0 or less asks for the longest.
func (i Issuer) Create(all iter.Seq[Token], t Token, now, lifetime int64) (Token, error) {
	size := 0
	for _, p := range Principals(t) {
		size += len(p)
		if !strings.HasPrefix(p, "User:") {
			return t, ErrInvalidPrincipalType
		}
	}
	if size > maxPrincipalBytes {
		return t, fmt.Errorf("%w: the token's principal names exceed %d bytes in total", ErrTooManyTokens, maxPrincipalBytes)
	}
	held := 0
	for other := range all {
		if other.Requester == t.Requester {
			held++
		}
	}
	if held >= maxPerRequester {
		return t, fmt.Errorf("%w: %s has already requested %d tokens", ErrTooManyTokens, t.Requester, held)
	}
	t.IssuedMillis, t.ExpiresMillis, t.MaxMillis = now, now, now+atMost(lifetime, i.MaxLifetime.Milliseconds())
	return i.Renew(t, now, 0)
}

func atMost(asked, limit int64) int64 {
	if asked <= 0 {
		return limit
	}
	return min(asked, limit)
}

// FindByHMAC returns the token with this HMAC if the principal may change it. With ErrNotRenewer,
// the token is returned too.
func (i Issuer) FindByHMAC(all iter.Seq[Token], mac []byte, principal string) (Token, error) {
	for t := range all {
		if !hmac.Equal(mac, i.HMAC(t.ID)) {
			continue
		}
		if !t.IsOwnerOrRenewer(principal) {
			return t, ErrNotRenewer
		}
		return t, nil
	}
	return Token{}, ErrNotFound
}

// IsOwnerOrRenewer reports whether a principal is the token's owner or one of its renewers.
func (t Token) IsOwnerOrRenewer(principal string) bool {
	return t.Owner == principal || slices.Contains(t.Renewers, principal)
}

// Renew moves a token's expiry like ExpireAfter, by at most delegation.token.expiry.time.ms. A
// period of 0 or less asks for that maximum.
func (i Issuer) Renew(t Token, now, period int64) (Token, error) {
	return ExpireAfter(t, now, atMost(period, i.Expiry.Milliseconds()))
}

// ExpireAfter moves a token's expiry, but not beyond its maximum lifetime.
func ExpireAfter(t Token, now, period int64) (Token, error) {
	if t.ExpiresMillis < now {
		return t, ErrExpired
	}
	t.ExpiresMillis = now + min(period, t.MaxMillis-now)
	return t, nil
}

// Principals lists the owner, the requester and the renewers.
func Principals(t Token) []string {
	return append([]string{t.Owner, t.Requester}, t.Renewers...)
}

// ExpiredTokenIDs returns the ids of the expired tokens, as many as one command may remove.
func ExpiredTokenIDs(all iter.Seq[Token], now int64) (ids []string) {
	for t := range all {
		if t.ExpiresMillis < now && len(ids) < maxRemovals {
			ids = append(ids, t.ID)
		}
	}
	return ids
}
