// Package applycmd implements `kctl apply` and `kctl export`. Apply merges the manifests into a
// desired state, compares that state with the cluster, and runs the resulting plan in stages. Each
// stage is the same ops.Change that the equivalent single command uses, so it has the same data
// loss checks and warnings. Export writes the cluster's current state as a manifest.
package applycmd

import (
	"cmp"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// step is one difference between the manifest and the cluster.
type step struct {
	resource, action, key string
	from, to              *string
	status                string
	stage                 *stage // the stage that applies this step
}

func stepColumns() []output.Column[step] {
	show := func(v *string) string {
		if v == nil {
			return ""
		}
		return *v
	}
	return []output.Column[step]{
		{Key: "resource", Doc: "the resource that is changed", Value: func(s step) any { return s.resource }},
		{
			Key: "action", Doc: "type of change: create, add-partitions, set, unset or delete",
			Value: func(s step) any { return s.action },
		},
		{
			Key: "key", Doc: "the setting, quota or ACL that is changed, or \"partitions\" or \"password\"",
			Value: func(s step) any { return s.key },
		},
		{
			Key: "from", Doc: "previous value; null if none",
			Value: func(s step) any { return s.from }, Text: func(s step) string { return show(s.from) },
		},
		{
			Key: "to", Doc: "new value; null if none",
			Value: func(s step) any { return s.to }, Text: func(s step) string { return show(s.to) },
		},
		{
			Key: "status",
			Doc: "done, planned (with --dry-run), failed, or unconfirmed (the change is not yet visible on every " +
				"broker)",
			Value: func(s step) any { return s.status },
		},
	}
}

const manifestHelp = "Creates and updates topics, settings, users, ACLs and quotas to match YAML or JSON manifest " +
	"files. Resources that already match, or that the files do not mention, are left unchanged. Use --dry-run to " +
	"preview the changes.\n\n" +
	"A YAML file may contain several documents. Each document can have these sections:\n\n  topics:\n  - name: " +
	"orders\n    partitions: 6\n    configs: {retention.ms: 7d, cleanup.policy: compact}\n  configs:\n  - resource: " +
	"broker default\n    set: {log.retention.ms: 3d}\n  users:\n  - {name: app, password: \"env:APP_PASSWORD\"}\n  " +
	"acls:\n  - {allow: app, role: consumer, topic: orders, group: billing}\n  quotas:\n  - {user: app, set: " +
	"{consume: 20MiB/s}}\n\n" +
	"The fields under acls and quotas are the flags of kctl acl create and kctl quota set, with - replaced by _. A " +
	"password must be env:NAME or \"@FILE\"; the path is relative to the manifest.\n\n" +
	"Partitions can be added but not removed. To move replicas, use kctl partition reassign.\n\n" +
	"If the brokers reject a resource, the other resources are still applied. However, a rejected ACL or user stops " +
	"all remaining ACL and user changes. If a user does not exist and has no password in the files, everything else " +
	"is still created and updated, but nothing is pruned and the command fails.\n\n" +
	"With --prune, a setting that the files omit is reset to the value that a new topic would get. If the files have " +
	"an acls or quotas section, the principals in the files also lose any ACLs or quotas that are not listed. " +
	"--prune never deletes a topic or user, and warns about principals and quotas that no file mentions. If " +
	"resetting a setting would delete records, a script must specify --yes; otherwise nothing is changed.\n\n" +
	"Use --prune-access only with files that describe the whole cluster. It also removes all users, ACLs and quotas " +
	"that are not in the files, but never your own access, a super user or the last admin."

// Command is `kctl apply`.
func Command(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:  "apply",
		Usage: "apply topics, settings, users, ACLs and quotas from manifest files",
		Description: cmdline.BuildDescription(manifestHelp,
			"kctl apply -f cluster.yaml --dry-run",
			"kctl apply -f cluster.yaml --prune"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{
				Name: "file", Aliases: []string{"f"},
				Usage: "`FILE`: manifest file, directory to search recursively for .yaml, .yml and .json files, or - " +
					"for stdin; repeatable",
			},
			&cli.BoolFlag{Name: "prune", Usage: "for each resource and principal in the files, remove any settings, " +
				"ACLs and quotas that the files do not list"},
			&cli.BoolFlag{Name: "prune-access", Usage: "like --prune, but also remove all users, ACLs and quotas " +
				"that are not in the files"},
			&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with status 11 if a dry run finds changes to make"},
			admin.AllowLockoutFlag(), cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, stepColumns(), apply),
	})
}

func apply(s *ui.Session, c *cli.Context) ([]step, error) {
	want, err := readManifests(s, c.StringSlice("file")...)
	if err != nil {
		return nil, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return nil, err
	}
	defer l.Close()
	p := &plan{cluster: cluster{l.OpsClient(), c.Context}, want: want, prune: c.Bool("prune") || c.Bool("prune-access")}
	if err := p.findUsers(); err != nil {
		return nil, err
	}
	if p.prune && p.missing != nil { // a renamed user must not be deleted without its replacement
		p.prune = false
		p.Warn("nothing is pruned in this run, because a user in the files cannot be created")
	}
	if p.prune && c.Bool("prune-access") {
		if p.surplus, err = p.findSurplus(l.ConfiguredSASLUser); err != nil {
			return nil, err
		}
	}
	if err := exit.Join(p.planTopicsAndSettings(), p.planQuotas(), p.planAccess()); err != nil {
		return nil, exit.Join(p.missing, err)
	}
	if p.prune && p.surplus == nil {
		p.warnOfUnmentioned()
	}
	if len(p.steps) == 0 {
		s.Info("nothing to change")
		return nil, nil
	}
	var status string
	if len(p.stages) > 0 {
		status, err = l.RunAccessChange(c, p.change(c.Bool("no-wait")), p.accessChange)
	}
	err = exit.Join(p.missing, err)
	for i, s := range p.steps {
		p.steps[i].status = s.stage.statusOf(s)
		if p.steps[i].status == ops.ChangeFailed {
			err = cmp.Or(err, exit.Wrap(s.resource, operr.ErrMissingFromResponse))
		}
	}
	if err == nil && status == ops.ChangePlanned && c.Bool("detailed-exitcode") {
		err = &exit.Error{Status: exit.ChangesPending, Text: humanize.Count(len(p.steps), "change")}
	}
	return p.steps, err
}
