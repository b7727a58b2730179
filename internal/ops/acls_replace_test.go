package ops

import (
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
)

func TestDeletingAnAllowACLReportsOverlappingACLs(t *testing.T) {
	gone := acl.Binding{
		Type: acl.Topic, Name: "pay", Pattern: acl.Prefixed, Principal: "User:app", Host: "*", Operation: acl.Read,
		Permission: acl.Allow,
	}
	for name, tt := range map[string]struct {
		other func(*acl.Binding)
		left  int
	}{
		"everyone":          {func(b *acl.Binding) { b.Principal = acl.WildcardPrincipal }, 1},
		"all operations":    {func(b *acl.Binding) { b.Operation = acl.All }, 1},
		"all topics":        {func(b *acl.Binding) { b.Name, b.Pattern = "*", acl.Literal }, 1},
		"one of the topics": {func(b *acl.Binding) { b.Name, b.Pattern = "payroll", acl.Literal }, 1},
		"one network":       {func(b *acl.Binding) { b.Host = "10.0.0.0/8" }, 1},
		"another user":      {func(b *acl.Binding) { b.Principal = "User:etl" }, 0},
		"another operation": {func(b *acl.Binding) { b.Operation = acl.Write }, 0},
		"another topic":     {func(b *acl.Binding) { b.Name = "shop" }, 0},
		"a group":           {func(b *acl.Binding) { b.Type = acl.Group }, 0},
		"a Deny":            {func(b *acl.Binding) { b.Permission = acl.Deny }, 0},
	} {
		other := gone
		tt.other(&other)
		r := ACLReplacement{Have: ACLs{gone: true, other: true}, Remove: []acl.Binding{gone}}
		if got := r.stillAllowed(); len(got) != tt.left {
			t.Errorf("%s: %q", name, got)
		}
	}
}
