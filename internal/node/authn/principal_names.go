package authn

import (
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol"
)

// All authentication methods share one namespace of principals, and many identity providers let
// users choose their own names. So a signed token is rejected if its name belongs to a user with a
// password or a certificate, and its session ends when that name gets a password. A prefix for the
// principals of tokens would separate them better, but existing ACLs would no longer match.
//
// A broker without single sign-on that takes names from the sub claim only warns. The issuer
// assigns that claim, and this is how applications migrate from passwords to OAuth, in Karst as in
// Kafka.

// distinguishedName matches the principal of a certificate that no rule has mapped.
var distinguishedName = lazyregexp.New(`^User:(CN|OU|O|L|ST|C|DC|UID|STREET|[0-9]+(\.[0-9]+)+)=`)

// nameCheck returns the sasl.BearerValidator.CheckName of a listener.
func (ls *Listeners) nameCheck(o config.OAuth) func(principal string) error {
	return func(principal string) error {
		if slices.Contains(o.SharedUsers, principal) || slices.Contains(o.SharedUsers, acl.WildcardPrincipal) {
			return nil
		}
		owner := ls.ownerOf(principal)
		if owner == "" {
			return nil
		}
		const setting = "karst.sasl.oauthbearer.shared.users"
		if ls.signOn || o.SubjectClaim != "sub" || principal == protocol.AnonymousPrincipal {
			return fmt.Errorf("the token's principal name is already used by %s; if both are the same user, add the "+
				"name to %s", owner, setting)
		}
		ls.warnOfSharedName.Do(func() {
			ls.o.Logger.Warn("accepted an OAuth token whose principal name is also used by "+owner+"; the token "+
				"would be rejected if single sign-on were enabled. If both are the same user, add the name to "+
				setting, "principal", principal)
		})
		return nil
	}
}

// ownerOf describes who else uses a principal, other than OAuth tokens, or returns "".
//
// Certificates are not stored, so only some of their names are known: those in the form of a
// subject, and perhaps those of the super users. Where no rule maps certificates to plain names, a
// super user without a password can only be meant for a token.
func (ls *Listeners) ownerOf(principal string) string {
	switch {
	case principal == protocol.AnonymousPrincipal:
		return "unauthenticated clients"
	case ls.HasPassword(principal):
		return "a user with a password"
	}
	for _, l := range ls.byName {
		switch t := l.current.Load().settings.TLS; {
		case t == nil || t.ClientAuth == "none":
		case distinguishedName().MatchString(principal):
			return "a client certificate"
		case strings.Contains(t.PrincipalRules, "RULE:") && slices.Contains(ls.superUsers, principal):
			return "a super user who may have a client certificate"
		}
	}
	return ""
}
