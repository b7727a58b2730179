package metadata

import (
	"maps"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/radix"
)

// A revocation is stored as the settings of a broker resource whose name is no broker id. No
// request can address it.

const revokedPrefix, revokedKey, deletedKey = "revoked ", "revoked.ms", "deleted.ms"

// AuthState looks up revocations, users and tokens in an image, to check whether an authenticated
// session is still valid.
type AuthState struct{ im *Image }

// AuthStateOf returns the AuthState of an image.
func AuthStateOf(im *Image) AuthState { return AuthState{im} }

func revocationOf(principal string) Resource {
	return Resource{Type: ResourceBroker, Name: revokedPrefix + principal}
}

// isRevocation reports whether r holds the revocation of a principal.
func (r Resource) isRevocation() bool {
	return r.Type == ResourceBroker && strings.HasPrefix(r.Name, revokedPrefix)
}

// CopyRevocationsTo returns the commands that copy these revocations to another cluster's image. A
// revocation that the other cluster already has is left as it is.
func (l AuthState) CopyRevocationsTo(other *Image) (cs []Command) {
	for c := range radix.Values(l.im.configs) {
		if !c.resource.isRevocation() {
			continue
		}
		set := maps.Clone(c.values)
		for name := range other.Configs(c.resource) {
			delete(set, name)
		}
		if len(set) > 0 {
			cs = append(cs, SetConfigs{Resource: c.resource, Set: set})
		}
	}
	return cs
}

// RevokedAt returns the Unix milliseconds of a principal's last revocation or deletion, or 0 if
// there is none. Each revocation has a different value, so a session only remembers the value and
// does not compare clocks.
func (l AuthState) RevokedAt(principal string) int64 { return l.revocationTime(principal, revokedKey) }

// UserDeletedAt returns when a principal's user was last deleted, in Unix milliseconds, or 0. The
// user may have been created again since.
func (l AuthState) UserDeletedAt(principal string) int64 {
	return l.revocationTime(principal, deletedKey)
}

func (l AuthState) revocationTime(principal, key string) int64 {
	text, ok := l.im.Configs(revocationOf(principal))[key]
	if !ok {
		return 0
	}
	millis, _ := strconv.ParseInt(text, 10, 64) // only Revoke writes it
	return millis
}

// Revoke returns the command that ends all sessions that a principal has authenticated so far.
func (l AuthState) Revoke(principal string, nowMillis int64, deleted bool) SetConfigs {
	at := strconv.FormatInt(max(nowMillis, l.RevokedAt(principal)+1), 10)
	c := SetConfigs{Resource: revocationOf(principal), Set: map[string]string{revokedKey: at}}
	if deleted {
		c.Set[deletedKey] = at
	}
	return c
}

// DeleteRevocation is the command that removes what Revoke has stored.
func DeleteRevocation(principal string) SetConfigs {
	return SetConfigs{Resource: revocationOf(principal), Delete: []string{revokedKey, deletedKey}}
}

// HasUser reports whether a principal is a user with a stored password.
func (l AuthState) HasUser(principal string) bool {
	return len(l.im.security.CredentialsOf(principal)) > 0
}

// TokenExpiry returns the Unix milliseconds at which a delegation token ends; 0 if it does not
// exist.
func (l AuthState) TokenExpiry(id string) int64 {
	t, _ := l.im.security.Token(id)
	return t.ExpiresMillis
}

// CredentialsOf lists the credentials of a principal.
func (s *Security) CredentialsOf(principal string) (found []SecurityRecord) {
	user, isUser := strings.CutPrefix(principal, "User:")
	for _, m := range scram.Mechanisms {
		if c, ok := s.Users.Get(CredentialKey(user, m)); ok && isUser {
			found = append(found, c)
		}
	}
	return found
}

// TokensOf lists the keys of the delegation tokens that the principals own or have requested for
// others, since they know the passwords of both kinds.
func (s *Security) TokensOf(principals ...string) (found []SecurityRecord) {
	asked := map[string]bool{}
	for _, p := range principals {
		asked[p] = true
	}
	for t := range s.Tokens.All() {
		if asked[t.Owner] || asked[t.Requester] {
			found = append(found, DelegationToken{ID: t.ID})
		}
	}
	return found
}
