// Package securitycmd implements `kctl user`, `kctl acl`, `kctl quota` and `kctl token`.
package securitycmd

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/aclrules"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ACLCommand is `kctl acl`.
func ACLCommand(s *ui.Session) *cli.Command {
	changed := append(aclColumns(), statusColumn(func(r aclRow) string { return r.status }))
	return &cli.Command{
		Name: "acl", Usage: "create, list, check and delete ACLs",
		Subcommands: []*cli.Command{
			cmdline.KindMutating.Command(&cli.Command{
				Name: "create", Usage: "allow or deny operations on resources",
				Description: cmdline.BuildDescription("Creates an ACL for each combination of principal, host, operation and "+
					"resource. Deny rules take precedence over allow rules. --role admin without a resource applies "+
					"to all resources.",
					"kctl acl create --allow app --op write --topic 'a*'",
					"kctl acl create --allow app --role consumer --topic orders --group billing",
					"kctl acl create --deny app --op all --topic '*' --host 192.0.2.0/24"),
				Flags:  changeFlags(append(ruleFlags(), admin.AllowLockoutFlag())...),
				Action: output.PrintListAction(s, changed, aclCreate),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "list", Usage: "list ACLs",
				Description: cmdline.BuildDescription("Lists all ACLs, or only those that match the flags. If you specify a "+
					"resource name, the list also includes the prefixed and wildcard ACLs that apply to that resource.",
					"kctl acl list", "kctl acl list --principal app --topic orders"),
				Flags:  cmdline.JoinFlags(ruleFlags(), output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintListAction(s, aclColumns(), aclList),
			}),
			cmdline.KindReadOnly.Command(&cli.Command{
				Name: "check", Usage: "check whether an operation is allowed, and which rule decides it",
				ArgsUsage: "PRINCIPAL OPERATION TYPE:NAME [from ADDRESS]",
				Description: cmdline.BuildDescription("Asks a Karst broker's authorizer whether a principal may perform an "+
					"operation on a resource. Exits with status 5 if the operation is denied.\n\n"+
					"The resource is topic:NAME, group:NAME, txn-id:ID, token:ID, token-owner:PRINCIPAL or "+
					"cluster.\n\n"+
					"Without an address, only ACLs that apply to all hosts are considered.",
					"kctl acl check app write topic:audit", "kctl acl check User:app read group:billing from 10.1.2.3",
					"kctl acl check app write topic:audit --member-of sales"),
				Flags: cmdline.JoinFlags([]cli.Flag{&cli.StringSliceFlag{
					Name: "member-of", Usage: "treat the user as a member of `GROUP`, as if its OAuth token listed " +
						"that group; repeatable",
				}}, output.Flags(), admin.ConnectionFlags()),
				Action: output.PrintListAction(s, decisionColumns(), aclCheck),
			}),
			cmdline.KindDestructive.Command(&cli.Command{
				Name: "delete", Usage: "delete ACLs",
				Description: cmdline.BuildDescription("Deletes the ACLs that match all the specified flags. Resource names "+
					"must match exactly: --topic orders does not select the prefixed or wildcard ACLs that also "+
					"apply to that topic.",
					"kctl acl delete --allow app --op write --topic 'a*' --dry-run", "kctl acl delete --principal app --yes"),
				Flags:  changeFlags(append(ruleFlags(), ifExistsFlag(), admin.AllowLockoutFlag())...),
				Action: output.PrintListAction(s, changed, aclDelete),
			}),
		},
	}
}

func changeFlags(own ...cli.Flag) []cli.Flag {
	return cmdline.JoinFlags(append(own, cmdline.NoWaitFlag()), output.Flags(), admin.ConnectionFlags())
}

func ifExistsFlag() cli.Flag {
	return &cli.BoolFlag{Name: "if-exists", Usage: "succeed if there is nothing to delete"}
}

// ignoreIfAbsent returns nil if err is a not-found error and --if-exists is set. Otherwise it
// returns err.
func ignoreIfAbsent(c *cli.Context, err error) error {
	if c.Bool("if-exists") && exit.IsNotFound(err) {
		return nil
	}
	return err
}

func statusColumn[T any](status func(T) string) output.Column[T] {
	return output.Column[T]{
		Key: "status", Doc: "done, planned (with --dry-run), unchanged, partial, unconfirmed or failed",
		Value: func(r T) any { return status(r) },
	}
}

type aclRow struct {
	acl.Binding
	status string
}

func aclColumns() []output.Column[aclRow] {
	return []output.Column[aclRow]{
		{Key: "principal", Doc: "User:NAME, Group:NAME or User:* for all", Value: func(r aclRow) any { return r.Principal }},
		{
			Key: "permission", Doc: "permission type: Allow or Deny",
			Value: func(r aclRow) any { return r.Permission.String() },
		},
		{
			Key: "operation", Doc: "operation: Read, Write, All, ...",
			Value: func(r aclRow) any { return r.Operation.String() },
		},
		{
			Key: "resource_type", Head: "TYPE", Doc: "resource type: Topic, Group, Cluster, ...",
			Value: func(r aclRow) any { return r.Type.String() },
		},
		{Key: "resource", Doc: "name or prefix of the resource, or *", Value: func(r aclRow) any { return r.Name }},
		{Key: "pattern", Doc: "pattern type: LITERAL or PREFIXED", Value: func(r aclRow) any { return r.Pattern.String() }},
		{Key: "host", Doc: "client address or network, or *", Value: func(r aclRow) any { return r.Host }},
	}
}

func aclRows(bindings []acl.Binding, status string) (rows []aclRow) {
	for _, b := range bindings {
		rows = append(rows, aclRow{b, status})
	}
	return rows
}

func aclList(s *ui.Session, c *cli.Context) ([]aclRow, error) {
	r, err := parseRules(c)
	if err != nil {
		return nil, err
	}
	for i, x := range r.Resources {
		if x.Pattern == acl.Literal {
			r.Resources[i].Pattern = acl.Match
		}
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	have, err := l.ACLs(ctx)
	selected := have.Select(r.MatchesBinding)
	l.WarnOfIneffectiveACLs(ctx, selected)
	return aclRows(selected, ""), err
}

func aclCreate(s *ui.Session, c *cli.Context) ([]aclRow, error) {
	r, err := parseRules(c)
	if err != nil {
		return nil, err
	}
	wanted, err := r.Bindings()
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	have, err := l.ACLs(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := changeACLs(l, c, wanted, true) // include existing ones: the list may be stale
	for i, row := range rows {
		if have[row.Binding] && err == nil {
			rows[i].status = "unchanged"
		}
	}
	return rows, err
}

func aclDelete(s *ui.Session, c *cli.Context) ([]aclRow, error) {
	r, err := parseRules(c)
	if err != nil {
		return nil, err
	}
	if !r.HasPrincipal() && len(r.Resources) == 0 {
		return nil, exit.Usagef("specify the principal or resource whose ACLs should be deleted")
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	have, err := l.ACLs(ctx)
	if err != nil {
		return nil, err
	}
	selected, err := have.SelectForDeletion(r.MatchesBinding)
	if err != nil {
		return nil, ignoreIfAbsent(c, err)
	}
	return changeACLs(l, c, selected, false)
}

// changeACLs creates or deletes bindings.
func changeACLs(l *admin.Client, c *cli.Context, bindings []acl.Binding, create bool) ([]aclRow, error) {
	outcomes := make([]error, len(bindings))
	change := ops.AccessChange{Remove: bindings}
	if create {
		change = ops.AccessChange{Add: bindings}
	}
	status, err := l.RunAccessChange(c, l.ACLChange(bindings, create, outcomes), change)
	rows := aclRows(bindings, status)
	for i := range rows {
		rows[i].status = exit.ChangeStatus(outcomes[i], status)
	}
	return rows, err
}

func decisionColumns() []output.Column[kctlmsg.ACLDecision] {
	reasons := map[acl.Reason]string{
		acl.ReasonSuperUser:    "the principal is in super.users",
		acl.ReasonDefaultAllow: "the resource has no ACL, and allow.everyone.if.no.acl.found is true",
		acl.ReasonDefaultDeny:  "no ACL allows it",
		acl.ReasonNoAuthorizer: "authorizer.class.name is not set",
	}
	return []output.Column[kctlmsg.ACLDecision]{
		{Key: "allowed", Doc: "whether the operation is allowed", Value: func(d kctlmsg.ACLDecision) any { return d.Allowed }},
		{
			Key: "basis", Wide: true,
			Doc:   "reason for the result: MatchingAcl, SuperUser, DefaultAllow, DefaultDeny or NoAuthorizer",
			Value: func(d kctlmsg.ACLDecision) any { return d.Basis },
		},
		{
			Key: "rule", Doc: "the deciding ACL, or an explanation of the decision",
			Value: func(d kctlmsg.ACLDecision) any { return cmp.Or(d.ACL, reasons[acl.Reason(d.Basis)]) },
		},
		{
			Key: "group", Wide: true, Doc: "the user group that the deciding ACL applies to, if any",
			Value: func(d kctlmsg.ACLDecision) any { return d.Group },
		},
	}
}

func parseAccessQuery(args []string) (q kctlmsg.CheckACLRequest, err error) {
	if len(args) == 5 && args[3] == "from" {
		if _, err := netip.ParseAddr(args[4]); err != nil {
			return q, exit.Usagef("%q is not an IP address", args[4])
		}
		q.Host, args = args[4], args[:3]
	}
	if len(args) != 3 {
		return q, exit.Usagef("expected PRINCIPAL OPERATION TYPE:NAME [from ADDRESS]")
	}
	op, err := aclrules.ParseEnum("operation", args[1], acl.Read, acl.TwoPhaseCommit)
	kind, name, _ := strings.Cut(args[2], ":")
	t := aclrules.ResourceFlags[strings.ToLower(kind)]
	switch {
	case strings.EqualFold(kind, "cluster"):
		t, name = acl.Cluster, acl.ClusterResourceName
	case t == 0 || name == "":
		return q, exit.Usagef("invalid resource %q: expected a resource such as topic:NAME, group:NAME, txn-id:ID or "+
			"cluster", args[2])
	case t == acl.User:
		name = aclrules.Principal(name)
	}
	q.Principal, q.Operation, q.ResourceType, q.Resource = aclrules.Principal(args[0]), int8(op), int8(t), name
	return q, err
}

func aclCheck(s *ui.Session, c *cli.Context) ([]kctlmsg.ACLDecision, error) {
	q, err := parseAccessQuery(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	if q.Groups = ops.GroupPrincipals(c.StringSlice("member-of")); len(q.Groups) < len(c.StringSlice("member-of")) {
		return nil, exit.Usagef("--member-of requires a group name")
	}
	for _, group := range c.StringSlice("member-of") {
		// LDAP group names contain commas, as in CN=staff,OU=groups.
		if strings.Contains(group, ",") && !strings.Contains(group, "=") && !strings.HasPrefix(group, acl.GroupPrincipalPrefix) ||
			strings.Count(group, acl.GroupPrincipalPrefix) > 1 {
			return nil, exit.Usagef("--member-of accepts a single group; repeat the flag for more groups, or use "+
				"%sNAME for a name that contains a comma", acl.GroupPrincipalPrefix)
		}
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	d, err := kctlmsg.CheckACL.Call(ctx, l.Kafka, q)
	if err = cmp.Or(err, d.Err()); err != nil {
		return nil, &exit.Error{ // exit.Denied would look like the check's result
			Status: exit.Failed, Text: "cannot query the authorizer", Err: err,
			Advice: "this command requires a recent Karst broker and the Describe permission on the cluster; `kctl " +
				"acl list` also works with Apache Kafka",
		}
	}
	l.WarnOfPrincipalTypos(q.Principal)
	if len(q.Groups) > 0 || strings.HasPrefix(q.Principal, acl.GroupPrincipalPrefix) {
		l.WarnIfGroupACLsIgnored(ctx)
	}
	if !d.Allowed {
		err = &exit.Error{Status: exit.Denied, Text: fmt.Sprintf("%s is not allowed to %s %s",
			q.Principal, c.Args().Get(1), c.Args().Get(2))}
	}
	return []kctlmsg.ACLDecision{d}, err
}
