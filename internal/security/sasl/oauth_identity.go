package sasl

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// maxGroupBytes limits the total size of a user's group principals, which are sent with forwarded
// requests.
const maxGroupBytes = 32 << 10

// Identity describes the user for whom a valid token was issued. If the token is rejected, it may
// still have the principal that the token names.
type Identity struct {
	Principal       string
	Groups          []string                 // as in protocol.Identity
	Issued, Expires time.Time                // Issued is zero without a credible claim iat
	Ended           protocol.RevocationCheck // reports when Principal now names a different user; nil if that cannot happen
}

// identity returns the user whom an authentic token authenticates. Every kind of token passes
// through it, so that no authentication method can bypass a Deny ACL for a group or take another
// user's name. The first source is the token; the others supply only the claims that the token does
// not have.
func (b *BearerValidator) identity(sources ...claims) (who Identity, err error) {
	token, c := sources[0], claims{}
	for _, source := range slices.Backward(sources) {
		for name, value := range source {
			if value != nil {
				c[name] = value
			}
		}
	}
	if err := b.checkHasName(c); err != nil {
		return who, err
	}
	name := c.text(b.SubjectClaim)
	principal := userPrefix + name
	who = Identity{Principal: principal, Issued: token.time("iat"), Expires: token.time("exp")}
	if who.Issued.After(b.Now().Add(b.ClockSkew)) { // it would count as issued after every revocation
		who.Issued = time.Time{}
	}
	for _, source := range sources {
		if claim := source.unverifiedAddress(name); claim != "" && !b.UnverifiedAddress {
			return who, fmt.Errorf("the user name comes from the %s claim, but the identity provider has not "+
				"verified this address; verify the address with the provider, or set "+
				"karst.sasl.oauthbearer.allow.unverified.address=true", claim)
		}
	}
	if who.Groups, err = b.groups(c); err != nil || b.CheckName == nil {
		return who, err
	}
	who.Ended = func() error { return b.CheckName(principal) }
	return who, who.Ended()
}

func (b *BearerValidator) checkHasName(c claims) error {
	if strings.TrimSpace(c.text(b.SubjectClaim)) == "" {
		return fmt.Errorf("the token has no %s claim", b.SubjectClaim)
	}
	return nil
}

// unverifiedAddress returns the claim that has name as an unverified address, or "". It compares
// values, because providers also copy the address into claims such as preferred_username. Some
// write the flag as a string, and some never send it.
func (c claims) unverifiedAddress(name string) string {
	for _, claim := range [...]string{"email", "phone_number"} {
		verified := c[claim+"_verified"]
		if strings.EqualFold(c.text(claim), name) && verified != nil && !strings.EqualFold(fmt.Sprint(verified), "true") {
			return claim
		}
	}
	return ""
}

// groups returns the sorted principals of the groups in the claim, which is a list of names or one
// name. It rejects a claim that it cannot read completely, because an omitted group may have a Deny
// ACL.
func (b *BearerValidator) groups(c claims) ([]string, error) {
	if b.GroupsClaim == "" {
		return nil, nil
	}
	value := c.nested(b.GroupsClaim)
	if value == nil {
		return nil, fmt.Errorf("the token has no %s claim (karst.sasl.oauthbearer.groups.claim.name)", b.GroupsClaim)
	}
	values, isList := value.([]any)
	if !isList {
		values = []any{value}
	}
	groups, size := []string{}, 0
	for _, value := range values {
		name, ok := value.(string)
		if !ok {
			return nil, fmt.Errorf("the token's %s claim is not a list of names", b.GroupsClaim)
		}
		if size += len(acl.GroupPrincipalPrefix) + len(name); size > maxGroupBytes {
			return nil, fmt.Errorf("the token's group names exceed %d bytes; configure the identity provider to send "+
				"fewer groups", maxGroupBytes)
		}
		if name != "" {
			groups = append(groups, acl.GroupPrincipalPrefix+name)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups), nil
}

// nested returns the claim with a name, or else the one at a path such as realm_access.roles. Names
// may have dots too, as in https://example.com/groups.
func (c claims) nested(path string) any {
	if value, ok := c[path]; ok {
		return value
	}
	for i := range len(path) {
		if inner, ok := c[path[:i]].(map[string]any); ok && path[i] == '.' {
			return claims(inner).nested(path[i+1:])
		}
	}
	return nil
}
