package securitycmd

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/security/acl"
)

// Rights lists operations by resource type.
type Rights map[acl.ResourceType][]acl.Operation

// Operations are the operations that have a meaning for each resource type.
var Operations = Rights{
	acl.Topic: {acl.Read, acl.Write, acl.Create, acl.Describe, acl.Delete, acl.Alter, acl.DescribeConfigs, acl.AlterConfigs, acl.All},
	acl.Group: {acl.Read, acl.Describe, acl.Delete, acl.DescribeConfigs, acl.AlterConfigs, acl.All},
	acl.Cluster: {
		acl.Create, acl.ClusterAction, acl.DescribeConfigs, acl.AlterConfigs, acl.IdempotentWrite, acl.Alter, acl.Describe, acl.All,
	},
	acl.TransactionalID: {acl.Describe, acl.Write, acl.TwoPhaseCommit, acl.All},
	acl.DelegationToken: {acl.Describe, acl.All},
	acl.User:            {acl.DescribeTokens, acl.CreateTokens, acl.All},
}

// Roles are bundles of operations. The producer and the consumer are those of kafka-acls.
var Roles = map[string]Rights{
	"producer": {acl.Topic: {acl.Write, acl.Describe, acl.Create}, acl.TransactionalID: {acl.Write, acl.Describe}},
	"consumer": {acl.Topic: {acl.Read, acl.Describe}, acl.Group: {acl.Read}},
	"admin": {
		acl.Topic: {acl.All}, acl.Group: {acl.All}, acl.Cluster: {acl.All}, acl.TransactionalID: {acl.All},
		acl.DelegationToken: {acl.All}, acl.User: {acl.All},
	},
}

// Resource is the resource pattern of an ACL.
type Resource struct {
	Type    acl.ResourceType
	Name    string
	Pattern acl.PatternType
}

// Selects reports whether r, taken as a filter, selects b.
func (r Resource) Selects(b acl.Binding) bool {
	return acl.Filter{Type: r.Type, Name: &r.Name, Pattern: r.Pattern, Operation: acl.AnyOperation, Permission: acl.AnyPermission}.Matches(b)
}

// Bind adds a binding on r for each combination of principal, host and operation. No hosts means every host.
func (r Resource) Bind(to admin.ACLs, permission acl.Permission, principals, hosts []string, operations []acl.Operation) {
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

// ParseEnum reads the name of a value from first to last, in any letter case and with or without _ and -.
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
	return 0, exit.Usagef("unknown %s %q; choose from %s", what, text, strings.Join(names, ", "))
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

// principal completes a bare user name. Brokers compare the type exactly, so "user:" is corrected too.
func principal(text string) string {
	switch kind, name, typed := strings.Cut(text, ":"); {
	case !typed:
		return "User:" + text
	case strings.EqualFold(kind, "User"):
		return "User:" + name
	}
	return text
}

func principals(texts []string) (out []string) {
	for _, text := range texts {
		out = append(out, principal(text))
	}
	return out
}

var resourceFlags = map[string]acl.ResourceType{
	"topic": acl.Topic, "group": acl.Group, "txn-id": acl.TransactionalID, "token": acl.DelegationToken, "token-owner": acl.User,
}

func ruleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "allow", Usage: "`PRINCIPAL` that is allowed: User:NAME, NAME, or * for every user; repeatable"},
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
	resources           []Resource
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
		allow: principals(c.StringSlice("allow")), deny: principals(c.StringSlice("deny")), either: principals(c.StringSlice("principal")),
		hosts: list("host"), roles: list("role"),
	}
	for _, role := range r.roles {
		if Roles[role] == nil {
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
		r.resources = append(r.resources, allOf(acl.Cluster))
	}
	r.operations, err = ParseOperations(list("op"))
	return r, err
}

func parseResource(t acl.ResourceType, name string, prefix bool) Resource {
	if name == acl.Wildcard {
		return allOf(t)
	}
	if t == acl.User {
		name = principal(name)
	}
	if stem, starred := strings.CutSuffix(name, acl.Wildcard); starred || prefix {
		return Resource{t, stem, acl.Prefixed}
	}
	return Resource{t, name, acl.Literal}
}

// allOf returns the pattern that covers every resource of a type.
func allOf(t acl.ResourceType) Resource {
	if t == acl.Cluster {
		return Resource{t, acl.ClusterName, acl.Literal}
	}
	return Resource{t, acl.Wildcard, acl.Literal}
}

// operationsOn returns the operations of --op and --role for a resource type.
func (r rules) operationsOn(t acl.ResourceType) []acl.Operation {
	operations := slices.Clone(r.operations)
	for _, role := range r.roles {
		operations = append(operations, Roles[role][t]...)
	}
	return operations
}

// selects reports whether b fits every kind of flag that was given.
func (r rules) selects(b acl.Binding) bool {
	named := r.allow
	if b.Permission == acl.Deny {
		named = r.deny
	}
	return (len(r.allow)+len(r.deny)+len(r.either) == 0 || slices.Contains(named, b.Principal) || slices.Contains(r.either, b.Principal)) &&
		(len(r.hosts) == 0 || slices.Contains(r.hosts, b.Host)) &&
		(len(r.operations)+len(r.roles) == 0 || slices.Contains(r.operationsOn(b.Type), b.Operation)) &&
		(len(r.resources) == 0 || slices.ContainsFunc(r.resources, func(x Resource) bool { return x.Selects(b) }))
}

// bindings returns the ACLs to create. Each operation goes to the resources on which it has a meaning.
func (r rules) bindings() ([]acl.Binding, error) {
	if len(r.resources) == 0 && slices.Equal(r.roles, []string{"admin"}) {
		for t := range Operations {
			r.resources = append(r.resources, allOf(t))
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
	set := admin.ACLs{}
	for _, x := range r.resources {
		fitting := slices.DeleteFunc(r.operationsOn(x.Type), func(op acl.Operation) bool { return !slices.Contains(Operations[x.Type], op) })
		if len(fitting) == 0 {
			return nil, exit.Usagef("none of the operations applies to %s %s; it has %v", x.Type, x.Name, Operations[x.Type])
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
	case b.Principal == "User:" || b.Principal != acl.Everyone && strings.HasSuffix(b.Principal, acl.Wildcard):
		return fmt.Errorf("principal %q: give a whole user name, or * for every user", b.Principal)
	}
	return nil
}
