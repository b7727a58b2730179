package authn

import (
	"strings"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// HasUser reports whether the JAAS settings of a listener define a user.
func (ls *Listeners) HasUser(name string) bool {
	for _, l := range ls.byName {
		if _, listed := l.current.Load().users[name]; listed {
			return true
		}
	}
	return false
}

// HasPassword reports whether a principal is a stored user or is defined in the JAAS settings.
func (ls *Listeners) HasPassword(principal string) bool {
	return ls.o.Revocations().HasUser(principal) || ls.HasUser(strings.TrimPrefix(principal, "User:"))
}

// AuthMethodsFor returns the authentication methods that can yield a principal on this broker. The
// result is never nil.
func (ls *Listeners) AuthMethodsFor(principal string) []string {
	certificate, token := false, ls.signOn
	for _, l := range ls.byName {
		s := l.current.Load()
		_, bearer := s.SASL["OAUTHBEARER"]
		token = token || bearer
		if t := s.settings.TLS; t != nil && t.ClientAuth != "none" {
			// Unless a rule maps it, a certificate's name is its subject.
			certificate = certificate || strings.Contains(principal, "=") || strings.Contains(t.PrincipalRules, "RULE:")
		}
	}
	kinds := []string{}
	for kind, possible := range map[string]bool{
		kctlmsg.AuthByPassword:    ls.o.Revocations().HasUser(principal),
		kctlmsg.AuthByJAAS:        ls.HasUser(strings.TrimPrefix(principal, "User:")),
		kctlmsg.AuthNone:          principal == protocol.AnonymousPrincipal,
		kctlmsg.AuthByCertificate: certificate,
		kctlmsg.AuthByOAuth:       token,
	} {
		if possible {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}
