package securitycmd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/aclrules"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/pattern"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/security/acl"
)

// listOfPrincipals matches a list, but no name with commas, such as a certificate's subject.
var listOfPrincipals = pattern.Lazy(`[,;] *(User|Group):`)

var resourceFlags = map[string]acl.ResourceType{
	"topic": acl.Topic, "group": acl.Group, "txn-id": acl.TransactionalID, "token": acl.DelegationToken, "token-owner": acl.User,
}

func ruleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "allow", Usage: "`PRINCIPAL` that is allowed: User:NAME, NAME, Group:NAME, or * for every user; repeatable",
		},
		&cli.StringSliceFlag{Name: "deny", Usage: "`PRINCIPAL` that is denied; repeatable"},
		&cli.StringSliceFlag{Name: "principal", Usage: "`PRINCIPAL`; create allows it, list and delete select its rules of both kinds"},
		&cli.StringSliceFlag{Name: "op", Usage: "`OPERATIONS`, separated by commas: read, write, create, delete, alter, describe, " +
			"describe-configs, alter-configs, all, ..."},
		&cli.StringSliceFlag{Name: "role", Usage: "the operations of a `ROLE`: producer, consumer or admin"},
		&cli.StringSliceFlag{Name: "host", Usage: "client `ADDRESS` or network such as 10.0.0.0/8 (default: every host)"},
		&cli.StringSliceFlag{Name: "topic", Usage: "topic `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "group", Usage: "group `NAME`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "txn-id", Usage: "transactional `ID`, PREFIX* or *; repeatable"},
		&cli.StringSliceFlag{Name: "token", Usage: "`ID` of a delegation token"},
		&cli.StringSliceFlag{Name: "token-owner", Usage: "`PRINCIPAL` as a resource, for create-tokens and describe-tokens"},
		&cli.BoolFlag{Name: "cluster", Usage: "the cluster resource"},
		&cli.BoolFlag{Name: "prefix", Usage: "take the names as prefixes"},
	}
}

// rules holds the values of ruleFlags. They describe the bindings to create, or select existing ones.
type rules struct {
	allow, deny, either []string // principals
	hosts, roles        []string
	operations          []acl.Operation
	resources           []aclrules.Resource
}

func parseRules(c *cli.Context) (r rules, err error) {
	// An empty value stays in the list: an unset shell variable must not widen a rule.
	list := func(flag string) (values []string) {
		for _, v := range c.StringSlice(flag) {
			values = append(values, strings.Split(strings.ReplaceAll(v, " ", ""), ",")...)
		}
		return values
	}
	r = rules{
		allow:  aclrules.Principals(c.StringSlice("allow")),
		deny:   aclrules.Principals(c.StringSlice("deny")),
		either: aclrules.Principals(c.StringSlice("principal")),
		hosts:  list("host"), roles: list("role"),
	}
	for _, role := range r.roles {
		if ops.Roles[role] == nil {
			return r, exit.Usagef("unknown role %q; choose from producer, consumer, admin", role)
		}
	}
	for flag, t := range resourceFlags {
		names := c.StringSlice(flag)
		if t == acl.Topic { // other names may contain commas
			names = list(flag)
		}
		for _, name := range names {
			r.resources = append(r.resources, parseResource(t, name, c.Bool("prefix")))
		}
	}
	if c.Bool("cluster") {
		r.resources = append(r.resources, allResourcesOf(acl.Cluster))
	}
	r.operations, err = aclrules.ParseOperations(list("op"))
	return r, err
}

func parseResource(t acl.ResourceType, name string, prefix bool) aclrules.Resource {
	if name == acl.Wildcard {
		return allResourcesOf(t)
	}
	if t == acl.User {
		name = aclrules.Principal(name)
	}
	if stem, starred := strings.CutSuffix(name, acl.Wildcard); starred || prefix {
		return aclrules.Resource{Type: t, Name: stem, Pattern: acl.Prefixed}
	}
	return aclrules.Resource{Type: t, Name: name, Pattern: acl.Literal}
}

// allResourcesOf returns the pattern that covers every resource of a type.
func allResourcesOf(t acl.ResourceType) aclrules.Resource {
	if t == acl.Cluster {
		return aclrules.Resource{Type: t, Name: acl.ClusterName, Pattern: acl.Literal}
	}
	return aclrules.Resource{Type: t, Name: acl.Wildcard, Pattern: acl.Literal}
}

// operationsOn returns the operations of --op and --role for a resource type.
func (r rules) operationsOn(t acl.ResourceType) []acl.Operation {
	operations := slices.Clone(r.operations)
	for _, role := range r.roles {
		operations = append(operations, ops.Roles[role][t]...)
	}
	return operations
}

// selects reports whether an ACL binding matches every filter flag that was given.
func (r rules) selects(b acl.Binding) bool {
	named := r.allow
	if b.Permission == acl.Deny {
		named = r.deny
	}
	return (len(r.allow)+len(r.deny)+len(r.either) == 0 || slices.Contains(named, b.Principal) || slices.Contains(r.either, b.Principal)) &&
		(len(r.hosts) == 0 || slices.Contains(r.hosts, b.Host)) &&
		(len(r.operations)+len(r.roles) == 0 || slices.Contains(r.operationsOn(b.Type), b.Operation)) &&
		(len(r.resources) == 0 || slices.ContainsFunc(r.resources, func(x aclrules.Resource) bool { return x.Selects(b) }))
}

// bindings returns the ACLs to create. Each operation is bound only to the resource types to which
// it applies.
func (r rules) bindings() ([]acl.Binding, error) {
	if len(r.resources) == 0 && slices.Equal(r.roles, []string{"admin"}) {
		for t := range aclrules.Operations {
			r.resources = append(r.resources, allResourcesOf(t))
		}
	}
	switch {
	case len(r.allow)+len(r.deny)+len(r.either) == 0:
		return nil, exit.Usagef("missing --allow or --deny")
	case len(r.operations)+len(r.roles) == 0:
		return nil, exit.Usagef("missing --op or --role")
	case len(r.resources) == 0:
		return nil, exit.Usagef("missing a resource: --topic, --group, --txn-id, --cluster, --token or --token-owner")
	}
	set := ops.ACLs{}
	for _, x := range r.resources {
		fitting := slices.DeleteFunc(r.operationsOn(x.Type), func(op acl.Operation) bool {
			return !slices.Contains(aclrules.Operations[x.Type], op)
		})
		if len(fitting) == 0 {
			return nil, exit.Usagef("none of the operations applies to %s %s; it has %v",
				x.Type, x.Name, aclrules.Operations[x.Type])
		}
		x.Bind(set, acl.Allow, slices.Concat(r.allow, r.either), r.hosts, fitting)
		x.Bind(set, acl.Deny, r.deny, r.hosts, fitting)
	}
	all := set.Sorted()
	for _, op := range r.operations {
		if !slices.ContainsFunc(all, func(b acl.Binding) bool { return b.Operation == op }) {
			return nil, exit.Usagef("operation %s applies to none of the resources", op)
		}
	}
	for _, b := range all {
		if err := cmp.Or(b.Check(), checkEffective(b)); err != nil {
			return nil, exit.Usagef("%s", err)
		}
	}
	return all, nil
}

// checkEffective refuses bindings that a broker would store although they never match.
func checkEffective(b acl.Binding) error {
	switch _, err := netip.ParseAddr(b.Host); {
	case err != nil && b.Host != acl.Wildcard && !strings.Contains(b.Host, "/"):
		return fmt.Errorf("host %q is not an IP address or a network; brokers do not resolve names", b.Host)
	case b.Type == acl.Topic && b.Name != acl.Wildcard && strings.Contains(b.Name, acl.Wildcard):
		return fmt.Errorf("topic %q: * is only allowed at the end", b.Name)
	case b.Principal == "User:" || b.Principal == acl.GroupPrefix,
		b.Principal != acl.Everyone && b.Principal != acl.AnyGroup && strings.HasSuffix(b.Principal, acl.Wildcard):
		return fmt.Errorf("principal %q: give a whole user name, or * for every user", b.Principal)
	case listOfPrincipals().MatchString(b.Principal):
		return fmt.Errorf("principal %q would match nobody: repeat the flag for each principal", b.Principal)
	}
	return nil
}
