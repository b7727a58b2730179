package kafkatools

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

func aclsTool() Tool {
	const noZooKeeper = "ACLs are stored in the brokers; use --bootstrap-server HOST:PORT instead"
	return Tool{
		name: "kafka-acls", usage: "add, list and remove ACLs (Kafka-compatible)", errorPrefix: "Error while executing ACL command",
		options: commonOptions([]toolOption{
			{"add", switchOption, "add ACLs"},
			{"remove", switchOption, "remove ACLs; without a principal, remove all ACLs of the resource"},
			{"list", switchOption, "list ACLs"},
			{"topic", valueOption, "topic `NAME`, or *"},
			{"group", valueOption, "group `NAME`, or *"},
			{"cluster", switchOption, "the cluster resource"},
			{"transactional-id", valueOption, "transactional `ID`, or *"},
			{"delegation-token", valueOption, "`ID` of a delegation token, or *"},
			{"user-principal", valueOption, "user `PRINCIPAL` that CreateTokens and DescribeTokens ACLs apply to"},
			{"resource-pattern-type", valueOption, "`TYPE`: literal (the default) or prefixed; --list and --remove " +
				"also accept any and match"},
			{"allow-principal", valueOption, "`PRINCIPAL` to allow, as User:NAME"},
			{"deny-principal", valueOption, "`PRINCIPAL` to deny"},
			{"allow-host", valueOption, "client `ADDRESS` from which access is allowed (default: *)"},
			{"deny-host", valueOption, "client `ADDRESS` from which access is denied (default: *)"},
			{"principal", valueOption, "list the ACLs of this `PRINCIPAL`"},
			{"operation", valueOption, "`OPERATION`: Read, Write, Describe, ... (default: All)"},
			{"producer", switchOption, "producer ACLs: Write, Describe and Create on the topics; Write and Describe " +
				"on the transactional IDs"},
			{"consumer", switchOption, "consumer ACLs: Read and Describe on the topics; Read on the groups"},
			{"idempotent", switchOption, "with --producer, also include IdempotentWrite on the cluster"},
			{"force", switchOption, "remove without asking for confirmation"},
			{"bootstrap-controller", valueOption, "`HOST:PORT`; same as --bootstrap-server"},
			{"authorizer", unsupportedOption, noZooKeeper},
			{"authorizer-properties", unsupportedOption, noZooKeeper},
			{"zk-tls-config-file", unsupportedOption, noZooKeeper},
		}...),
		operands: true,
		examples: []string{
			"kctl kafka-acls --bootstrap-server localhost:9092 --add --allow-principal User:app --producer --topic orders",
			"kctl kafka-acls --bootstrap-server localhost:9092 --list --topic orders --resource-pattern-type match",
		},
		run: runACLs,
	}
}

// aclCall is a parsed call of kafka-acls.
type aclCall struct {
	resources []aclrules.ResourcePattern
	bindings  ops.ACLs // the ACLs on resources; empty if no principal is allowed or denied
}

func runACLs(a *toolCall) error {
	err := checkACLOptions(a)
	if err != nil {
		return err
	}
	warnOfCommas(a)
	q := aclCall{bindings: ops.ACLs{}}
	if q.resources, err = aclResources(a); err != nil {
		return err
	}
	for _, r := range q.resources {
		operations, err := aclOperations(a, r.Type)
		if err != nil {
			return err
		}
		if len(operations) == 0 && a.has("allow-principal") {
			a.s.Warn("%s %s is ignored, because the specified --producer or --consumer option does not apply to that "+
				"resource type", r.Type, r.Name)
		}
		r.AddBindings(q.bindings, acl.Allow, a.trimmedValues("allow-principal"), a.trimmedValues("allow-host"), operations)
		r.AddBindings(q.bindings, acl.Deny, a.trimmedValues("deny-principal"), a.trimmedValues("deny-host"), operations)
	}
	return a.dispatch(subcommands{"list": q.list, "add": q.add, "remove": q.remove})
}

// warnOfCommas warns of values that look like lists. Kafka's tool does not split them either.
func warnOfCommas(a *toolCall) {
	for _, option := range nameList("topic group transactional-id delegation-token allow-host deny-host").list() {
		for _, value := range a.values[option] {
			if strings.Contains(value, ",") {
				a.s.Warn("--%s %s is treated as one name, not a list; repeat the option for each name", option, value)
			}
		}
	}
}

func checkACLOptions(a *toolCall) error {
	switch {
	// runbooks write --cluster kafka-cluster
	case slices.ContainsFunc(a.operands, func(w string) bool { return w != acl.ClusterResourceName }):
		return exit.Usagef("kafka-acls: unexpected arguments %q; a * must be quoted in the shell", a.operands)
	case a.hasAny("producer consumer") && a.hasAny("operation deny-principal deny-host"):
		return exit.Usagef("--producer and --consumer can't be used with --operation, --deny-principal or --deny-host")
	case a.has("producer") && !a.has("topic"):
		return exit.Usagef("With --producer you must specify a --topic")
	case a.has("consumer") && (!a.has("topic") || !a.has("group") || !a.has("producer") && a.hasAny("cluster transactional-id")):
		return exit.Usagef("With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option " +
			"should be specified.")
	}
	for _, p := range slices.Concat(a.values["allow-principal"], a.values["deny-principal"], a.values["principal"]) {
		if !strings.Contains(p, ":") {
			return exit.Usagef("expected a string in format principalType:principalName but got %s", p)
		}
	}
	return nil
}

func aclResources(a *toolCall) (resources []aclrules.ResourcePattern, err error) {
	pattern, err := aclrules.ParseEnum("pattern type",
		cmp.Or(a.value("resource-pattern-type"), "literal"), acl.AnyPattern, acl.Prefixed)
	if err != nil {
		return nil, err
	}
	if a.has("add") && pattern != acl.Literal && pattern != acl.Prefixed {
		return nil, exit.Usagef("A '--resource-pattern-type' value of '%s' is not valid when adding acls.", javaEnum(pattern))
	}
	for option, t := range map[string]acl.ResourceType{
		"topic": acl.Topic, "group": acl.Group, "transactional-id": acl.TransactionalID, "delegation-token": acl.DelegationToken,
		"user-principal": acl.User,
	} {
		for _, name := range a.trimmedValues(option) {
			resources = append(resources, aclrules.ResourcePattern{Type: t, Name: name, Pattern: pattern})
		}
	}
	if a.has("idempotent") || a.has("cluster") && pattern == acl.Literal {
		resources = append(resources, aclrules.ResourcePattern{Type: acl.Cluster, Name: acl.ClusterResourceName, Pattern: acl.Literal})
	} else if a.has("cluster") {
		a.s.Warn("as in Kafka's tool, --cluster is ignored unless the pattern type is literal")
	}
	if len(resources) == 0 && !a.has("list") {
		return nil, exit.Usagef("You must provide at least one resource: --topic <topic> or --cluster or --group <group> or " +
			"--delegation-token <Delegation Token ID>")
	}
	return resources, nil
}

func aclOperations(a *toolCall, t acl.ResourceType) ([]acl.Operation, error) {
	if !a.has("producer") && !a.has("consumer") {
		a.setDefault("operation", "All")
	}
	operations, err := aclrules.ParseOperations(a.values["operation"])
	for _, op := range operations {
		if valid := aclrules.OperationsByResourceType[t]; !slices.Contains(valid, op) {
			return nil, exit.Usagef("ResourceType %s only supports operations %v", javaEnum(t), valid)
		}
	}
	for _, role := range []string{"producer", "consumer"} {
		if a.has(role) {
			operations = append(operations, ops.Roles[role][t]...)
		}
	}
	if t == acl.Cluster && a.has("idempotent") {
		operations = append(operations, acl.IdempotentWrite)
	}
	return operations, err
}

func (q aclCall) list(ctx context.Context, a *toolCall, l *admin.Client) error {
	have, err := l.ACLs(ctx)
	if err != nil {
		return err
	}
	const heading = "Current ACLs for resource `%s`:\n"
	selects := func(b acl.Binding) bool {
		return len(q.resources) == 0 ||
			slices.ContainsFunc(q.resources, func(r aclrules.ResourcePattern) bool { return r.MatchesBinding(b) })
	}
	if !a.has("principal") {
		printACLs(a, heading, have.Select(selects))
	}
	for _, p := range a.trimmedValues("principal") {
		a.print("ACLs for principal `%s`", p)
		printACLs(a, heading, have.Select(func(b acl.Binding) bool { return b.Principal == p && selects(b) }))
	}
	return nil
}

func (q aclCall) add(ctx context.Context, a *toolCall, l *admin.Client) error {
	have, err := l.ACLs(ctx)
	if err != nil {
		return err
	}
	all := q.bindings.Sorted()
	for _, b := range all {
		if have[b] {
			a.print("Acl (pattern=%s, entry=%s) already exists.", patternText(b), entryText(b))
		}
	}
	printACLs(a, "Adding ACLs for resource `%s`: \n ", q.bindings.Select(func(b acl.Binding) bool { return !have[b] }))
	l.WarnOfNewACLs(ctx, all)
	if err := cmp.Or(l.CreateACLs(ctx, all)...); err != nil {
		return err
	}
	return l.WaitForACLs(ctx, all, true)
}

func (q aclCall) remove(ctx context.Context, a *toolCall, l *admin.Client) error {
	have, err := l.ACLs(ctx)
	if err != nil {
		return err
	}
	selected := have.Select(func(b acl.Binding) bool {
		return slices.ContainsFunc(q.resources, func(r aclrules.ResourcePattern) bool {
			asGiven := b
			asGiven.Name, asGiven.Pattern = r.Name, r.Pattern
			return r.MatchesBinding(b) && (len(q.bindings) == 0 || q.bindings[asGiven])
		})
	})
	q.warnOfUnmatched(a, have, selected)
	l.WarnOfRemainingPermissions(ctx, selected)
	if len(selected) > 0 && !a.has("force") {
		if yes, err := confirmRemoval(a, l.ClusterLabel, selected); !yes {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(a.ctx, l.Timeout) // the prompt may have used up the first timeout
	defer cancel()
	if err := cmp.Or(l.DeleteACLs(ctx, selected)...); err != nil {
		return err
	}
	return l.WaitForACLs(ctx, selected, false)
}

// warnOfUnmatched warns of each resource for which a removal matches no ACL, or no ACL of one of
// the given principals. The usual cause is the default --operation All, which matches only All
// itself.
func (q aclCall) warnOfUnmatched(a *toolCall, have ops.ACLs, selected []acl.Binding) {
	principals := slices.Concat(a.trimmedValues("allow-principal"), a.trimmedValues("deny-principal"))
	for _, r := range q.resources {
		if len(principals) == 0 && !slices.ContainsFunc(selected, r.MatchesBinding) {
			a.s.Warn("nothing was removed from %s %s: no ACL matches", r.Type, r.Name)
		}
		for _, p := range principals {
			meant := func(b acl.Binding) bool { return b.Principal == p && r.MatchesBinding(b) }
			if slices.ContainsFunc(selected, meant) {
				continue
			}
			why := "no ACL matches"
			if kept := have.Select(meant); len(kept) > 0 {
				why = "the principal still has " + humanize.Count(len(kept), "ACL") + " with a different operation, " +
					"host or permission; specify the same options as when adding the ACLs, such as --producer or " +
					"--operation"
			}
			a.s.Warn("nothing was removed from %s %s for %s: %s", r.Type, r.Name, p, why)
		}
	}
}

func confirmRemoval(a *toolCall, where string, bindings []acl.Binding) (bool, error) {
	a.s.Info("in %s:", where)
	printACLs(a, "Removing ACLs for resource `%s`:\n", bindings)
	a.print("Are you sure you want to remove these ACLs? (y/n)")
	if err := a.s.Flush(); err != nil {
		return false, err
	}
	reply, err := a.s.ReadLine()
	if err != nil {
		return false, err
	}
	if reply == "" {
		return false, toolError("no answer on stdin; use --force to remove without confirmation")
	}
	return strings.EqualFold(strings.TrimSpace(reply), "y"), nil
}

// printACLs prints sorted bindings, with a heading before and an empty line after those of each resource.
func printACLs(a *toolCall, heading string, bindings []acl.Binding) {
	for i, b := range bindings {
		if i == 0 || patternText(bindings[i-1]) != patternText(b) {
			fmt.Fprintf(a.s.Out, heading, patternText(b))
		}
		a.print("\t%s", entryText(b))
		if i == len(bindings)-1 || patternText(bindings[i+1]) != patternText(b) {
			a.print("")
		}
	}
}

func patternText(b acl.Binding) string {
	return fmt.Sprintf("ResourcePattern(resourceType=%s, name=%s, patternType=%s)", javaEnum(b.Type), ui.EscapeControlChars(b.Name), b.Pattern)
}

func entryText(b acl.Binding) string {
	return ui.EscapeControlChars(fmt.Sprintf("(principal=%s, host=%s, operation=%s, permissionType=%s)",
		b.Principal, b.Host, javaEnum(b.Operation), javaEnum(b.Permission)))
}

var wordBoundary = lazyregexp.New(`([a-z])([A-Z])`)

// javaEnum writes a name in capitals with underscores.
func javaEnum(v fmt.Stringer) string {
	return strings.ToUpper(wordBoundary().ReplaceAllString(v.String(), "${1}_$2"))
}
