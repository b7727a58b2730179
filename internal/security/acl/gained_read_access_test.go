package acl

import (
	"strings"
	"testing"
)

func TestNewReadersListsPrincipalsThatGainAccess(t *testing.T) {
	all, no := on(Allow, Read, "*"), on(Deny, All, "pay")
	for name, c := range map[string]struct {
		policy Policy
		set    *Set
		want   string
	}{
		"equal permissions":   {set: setOf(all)},
		"a Deny":              {set: setOf(all, no, all.by("User:b", "*")), want: "User:a"},
		"a Deny for both":     {set: setOf(all, no, on(Deny, Read, "pay-"))},
		"a prefix":            {set: setOf(on(Allow, All, "pay-")), want: "User:a"},
		"only a writer":       {set: setOf(on(Allow, Write, "pay-"))},
		"a super user":        {policy: Policy{SuperUsers: []string{"User:a"}}, set: setOf(all, no)},
		"a copy without ACLs": {Policy{AllowIfNoACL: true}, setOf(on(Allow, Read, "pay")), "User:*"},
		"a denied network":    {set: setOf(all, no.by(WildcardPrincipal, "10.0.0.0/8")), want: "User:a"},
		"a denied group":      {set: setOf(all, no.by("Group:g", "*")), want: "Group:g"},
		"an allowed group":    {set: setOf(all.by("Group:g", "*"), no), want: "User:a"},
	} {
		if got := strings.Join(c.policy.PrincipalsGainingRead(c.set, "pay", "pay-old"), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
