package aclrules

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// listOfPrincipals matches a list of principals, but not a single name with commas, such as a
// certificate's subject.
var listOfPrincipals = lazyregexp.New(`[,;] *(User|Group):`)

// ResourceFlags are the flags that name resources.
var ResourceFlags = map[string]acl.ResourceType{
	"topic": acl.Topic, "group": acl.Group, "txn-id": acl.TransactionalID, "token": acl.DelegationToken, "token-owner": acl.User,
}

// Rules holds the flags of `kctl acl`, or the corresponding fields of a manifest or a form. They
// describe the bindings to create, or select existing ones.
type Rules struct {
	allow, deny, either []string // principals
	hosts, roles        []string
	operations          []acl.Operation
	Resources           []ResourcePattern
	exact               bool
}

// BoolFlags are the flags without a value.
type BoolFlags struct {
	Cluster, Prefix bool
	// Exact takes every value literally, and accepts whatever a broker would store. It can express
	// the ACLs of other tools, such as one for a group whose name ends in *.
	Exact bool
}

// Parse reads rules. given returns the values of a flag.
func Parse(given func(flag string) []string, is BoolFlags) (r Rules, err error) {
	// An empty value stays in the list: an unset shell variable must not widen a rule.
	list := func(flag string) (values []string) {
		for _, v := range given(flag) {
			values = append(values, strings.Split(strings.ReplaceAll(v, " ", ""), ",")...)
		}
		return values
	}
	principals := Principals
	if is.Exact {
		list, principals = given, slices.Clone[[]string]
	}
	r = Rules{
		allow:  principals(given("allow")),
		deny:   principals(given("deny")),
		either: principals(given("principal")),
		hosts:  list("host"), roles: list("role"), exact: is.Exact,
	}
	for _, role := range r.roles {
		if ops.Roles[role] == nil {
			return r, operr.Invalidf("unknown role %q; expected producer, consumer or admin", role)
		}
	}
	for flag, t := range ResourceFlags {
		names := given(flag)
		if t == acl.Topic { // other names may contain commas
			names = list(flag)
		}
		for _, name := range names {
			r.Resources = append(r.Resources, parseResource(t, name, is))
		}
	}
	if is.Cluster {
		is.Prefix = is.Prefix && is.Exact
		r.Resources = append(r.Resources, parseResource(acl.Cluster, acl.ClusterResourceName, is))
	}
	r.operations, err = ParseOperations(list("op"))
	return r, err
}

func parseResource(t acl.ResourceType, name string, is BoolFlags) ResourcePattern {
	switch {
	case is.Exact && is.Prefix:
		return ResourcePattern{Type: t, Name: name, Pattern: acl.Prefixed}
	case is.Exact || name == acl.Wildcard:
		return ResourcePattern{Type: t, Name: name, Pattern: acl.Literal}
	case t == acl.User:
		name = Principal(name)
	}
	if stem, starred := strings.CutSuffix(name, acl.Wildcard); starred || is.Prefix {
		return ResourcePattern{Type: t, Name: stem, Pattern: acl.Prefixed}
	}
	return ResourcePattern{Type: t, Name: name, Pattern: acl.Literal}
}

// allResourcesOf returns the pattern that covers every resource of a type.
func allResourcesOf(t acl.ResourceType) ResourcePattern {
	if t == acl.Cluster {
		return ResourcePattern{Type: t, Name: acl.ClusterResourceName, Pattern: acl.Literal}
	}
	return ResourcePattern{Type: t, Name: acl.Wildcard, Pattern: acl.Literal}
}

// operationsOn returns the operations of --op and --role for a resource type.
func (r Rules) operationsOn(t acl.ResourceType) []acl.Operation {
	operations := slices.Clone(r.operations)
	for _, role := range r.roles {
		operations = append(operations, ops.Roles[role][t]...)
	}
	return operations
}

// HasPrincipal reports whether any principal was given.
func (r Rules) HasPrincipal() bool { return len(r.allow)+len(r.deny)+len(r.either) > 0 }

// MatchesBinding reports whether an ACL binding matches every filter flag that was given.
func (r Rules) MatchesBinding(b acl.Binding) bool {
	named := r.allow
	if b.Permission == acl.Deny {
		named = r.deny
	}
	return (!r.HasPrincipal() || slices.Contains(named, b.Principal) || slices.Contains(r.either, b.Principal)) &&
		(len(r.hosts) == 0 || slices.Contains(r.hosts, b.Host)) &&
		(len(r.operations)+len(r.roles) == 0 || slices.Contains(r.operationsOn(b.Type), b.Operation)) &&
		(len(r.Resources) == 0 || slices.ContainsFunc(r.Resources, func(x ResourcePattern) bool { return x.MatchesBinding(b) }))
}

// Bindings returns the ACLs to create. Each operation is bound only to the resource types to which
// it applies.
func (r Rules) Bindings() ([]acl.Binding, error) {
	if len(r.Resources) == 0 && slices.Equal(r.roles, []string{"admin"}) {
		for t := range OperationsByResourceType {
			r.Resources = append(r.Resources, allResourcesOf(t))
		}
	}
	switch {
	case !r.HasPrincipal():
		return nil, operr.Invalidf("missing --allow or --deny")
	case len(r.operations)+len(r.roles) == 0:
		return nil, operr.Invalidf("missing --op or --role")
	case len(r.Resources) == 0:
		return nil, operr.Invalidf("missing a resource: --topic, --group, --txn-id, --cluster, --token or --token-owner")
	}
	set := ops.ACLs{}
	for _, x := range r.Resources {
		fitting := slices.DeleteFunc(r.operationsOn(x.Type), func(op acl.Operation) bool {
			return !r.exact && !slices.Contains(OperationsByResourceType[x.Type], op)
		})
		if len(fitting) == 0 {
			return nil, operr.Invalidf("none of the specified operations applies to %s %s; valid operations are %v",
				x.Type, x.Name, OperationsByResourceType[x.Type])
		}
		x.AddBindings(set, acl.Allow, slices.Concat(r.allow, r.either), r.hosts, fitting)
		x.AddBindings(set, acl.Deny, r.deny, r.hosts, fitting)
	}
	all := set.Sorted()
	for _, op := range r.operations {
		if !slices.ContainsFunc(all, func(b acl.Binding) bool { return b.Operation == op }) {
			return nil, operr.Invalidf("operation %s does not apply to any of the specified resources", op)
		}
	}
	for _, b := range all {
		if err := cmp.Or(b.Check(), r.checkEffective(b)); err != nil {
			return nil, operr.Invalidf("%s", err)
		}
	}
	return all, nil
}

// checkEffective rejects bindings that a broker would store although they never match.
func (r Rules) checkEffective(b acl.Binding) error {
	switch _, err := netip.ParseAddr(b.Host); {
	case r.exact:
	case err != nil && b.Host != acl.Wildcard && !strings.Contains(b.Host, "/"):
		return fmt.Errorf("host %q is not an IP address or a network; brokers do not resolve host names in ACLs", b.Host)
	case b.Type == acl.Topic && b.Name != acl.Wildcard && strings.Contains(b.Name, acl.Wildcard):
		return fmt.Errorf("topic %q: * is only allowed at the end", b.Name)
	case b.Principal == "User:" || b.Principal == acl.GroupPrincipalPrefix,
		b.Principal != acl.WildcardPrincipal && b.Principal != acl.AnyGroupPrincipal && strings.HasSuffix(b.Principal, acl.Wildcard):
		return fmt.Errorf("invalid principal %q: specify a complete user name, or * for all users", b.Principal)
	case listOfPrincipals().MatchString(b.Principal):
		return fmt.Errorf("principal %q looks like a list and would not match any user; specify each principal "+
			"separately", b.Principal)
	}
	return nil
}
