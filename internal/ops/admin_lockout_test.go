package ops

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestLockoutIsDetectedWhenTheLastAdministratorLosesAccess(t *testing.T) {
	grant := func(principal string) acl.Binding {
		return acl.Binding{
			Type: acl.Cluster, Name: acl.ClusterResourceName, Pattern: acl.Literal, Principal: principal, Host: acl.Wildcard,
			Operation: acl.All, Permission: acl.Allow,
		}
	}
	own, denial, fromOffice := grant("User:root"), grant(acl.WildcardPrincipal), grant("User:bob")
	denial.Permission, fromOffice.Host = acl.Deny, "10.0.0.0/8"
	leaves := AccessChange{DeletedUsers: []string{"root"}}
	const locked, open = "manage users or ACLs", ""
	for name, c := range map[string]struct {
		change     AccessChange
		other      acl.Binding
		superUsers []string
		want       string // the end of the text
	}{
		"the account":                {change: leaves, want: locked},
		"the ACL":                    {change: AccessChange{Remove: []acl.Binding{own}}, want: locked},
		"a Deny for everyone":        {change: AccessChange{Add: []acl.Binding{denial}}, want: locked},
		"the ACL of a deleted user":  {change: leaves, other: grant("User:gone"), want: locked},
		"a super user without login": {change: leaves, superUsers: []string{"User:gone"}, want: locked},
		"a group":                    {change: leaves, other: grant("Group:sre"), want: "token for Group:sre"},
		"an ordinary user":           {change: AccessChange{DeletedUsers: []string{"bob"}}, want: open},
		"another administrator":      {change: leaves, other: fromOffice, want: open},
		"a super user":               {change: leaves, superUsers: []string{"User:bob"}, want: open},
		"an ACL for everyone":        {change: leaves, other: grant(acl.WildcardPrincipal), want: open},
		"a new administrator": {want: open, change: AccessChange{
			Remove: []acl.Binding{own}, Add: []acl.Binding{grant("User:new")}, NewUsers: []string{"new"},
		}},
	} {
		got := adminAccess{
			AccessChange: c.change, acls: ACLs{own: true, c.other: true}, superUsers: c.superUsers,
			caller: &kctlmsg.Caller{Principal: "User:root"},
			methods: map[string][]string{
				"User:root": {kctlmsg.AuthByPassword}, "User:bob": {kctlmsg.AuthByPassword}, "User:gone": {},
			},
		}.lockout()
		if (got == "") != (c.want == open) || !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: %q", name, got)
		}
	}
}
