// Package aclrules parses the principals, resources, operations and roles of ACLs, for `kctl acl`,
// `kctl apply`, kafka-acls and the console. Parse turns flags or form fields into Rules, which
// either expand to the bindings to create or select existing ones.
package aclrules

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
)

// OperationsByResourceType are the operations that have a meaning for each resource type.
var OperationsByResourceType = ops.Permissions{
	acl.Topic: {acl.Read, acl.Write, acl.Create, acl.Describe, acl.Delete, acl.Alter, acl.DescribeConfigs, acl.AlterConfigs, acl.All},
	acl.Group: {acl.Read, acl.Describe, acl.Delete, acl.DescribeConfigs, acl.AlterConfigs, acl.All},
	acl.Cluster: {
		acl.Create, acl.ClusterAction, acl.DescribeConfigs, acl.AlterConfigs, acl.IdempotentWrite, acl.Alter, acl.Describe, acl.All,
	},
	acl.TransactionalID: {acl.Describe, acl.Write, acl.TwoPhaseCommit, acl.All},
	acl.DelegationToken: {acl.Describe, acl.All},
	acl.User:            {acl.DescribeTokens, acl.CreateTokens, acl.All},
}

// ResourcePattern is the resource pattern of an ACL.
type ResourcePattern struct {
	Type    acl.ResourceType
	Name    string
	Pattern acl.PatternType
}

// MatchesBinding reports whether the resource pattern r, used as an ACL filter, matches the binding
// b.
func (r ResourcePattern) MatchesBinding(b acl.Binding) bool {
	return acl.Filter{Type: r.Type, Name: &r.Name, Pattern: r.Pattern, Operation: acl.AnyOperation, Permission: acl.AnyPermission}.Matches(b)
}

// AddBindings adds a binding on r for each combination of principal, host and operation. No hosts
// means every host.
func (r ResourcePattern) AddBindings(to ops.ACLs, permission acl.Permission, principals, hosts []string, operations []acl.Operation) {
	if len(hosts) == 0 {
		hosts = []string{acl.Wildcard}
	}
	b := acl.Binding{Type: r.Type, Name: r.Name, Pattern: r.Pattern, Permission: permission}
	for _, b.Principal = range principals {
		for _, b.Host = range hosts {
			for _, b.Operation = range operations {
				to[b] = true
			}
		}
	}
}

// ParseEnum parses the name of an enum value in the range first to last. It ignores letter case,
// underscores and hyphens.
func ParseEnum[T interface {
	~int8
	fmt.Stringer
}](what, text string, first, last T) (T, error) {
	plain := strings.NewReplacer("_", "", "-", "", " ", "").Replace(text)
	var names []string
	for v := first; v <= last; v++ {
		if strings.EqualFold(v.String(), plain) {
			return v, nil
		}
		names = append(names, v.String())
	}
	return 0, operr.Invalidf("unknown %s %q; expected one of %s", what, text, strings.Join(names, ", "))
}

// ParseOperations reads the names of operations.
func ParseOperations(names []string) (operations []acl.Operation, err error) {
	for _, name := range names {
		op, err := ParseEnum("operation", name, acl.All, acl.TwoPhaseCommit)
		if err != nil {
			return nil, err
		}
		operations = append(operations, op)
	}
	return operations, nil
}

// Principal turns a bare user name into User:NAME. Brokers compare the principal's type exactly, so
// the prefix "user:" is corrected too.
func Principal(text string) string {
	switch kind, name, typed := strings.Cut(text, ":"); {
	case !typed:
		return "User:" + text
	case strings.EqualFold(kind, "User"):
		return "User:" + name
	}
	return text
}

func Principals(texts []string) (out []string) {
	for _, text := range texts {
		out = append(out, Principal(text))
	}
	return out
}

// TokenPrincipals converts texts of the form TYPE:NAME or NAME.
func TokenPrincipals(texts ...string) (out []kadm.Principal) {
	for _, text := range Principals(texts) {
		kind, name, _ := strings.Cut(text, ":")
		out = append(out, kadm.Principal{Type: kind, Name: name})
	}
	return out
}

// PrincipalNames is the reverse of TokenPrincipals.
func PrincipalNames(list ...kadm.Principal) []string {
	names := []string{}
	for _, p := range list {
		names = append(names, p.Type+":"+p.Name)
	}
	return names
}
