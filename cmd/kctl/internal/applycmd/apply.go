// Package applycmd implements `kctl apply` and `kctl export`. It compares manifests with a cluster.
// The changes themselves, with their losses and warnings, are those of the other commands.
package applycmd

import (
	"cmp"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
)

// step is one difference between the manifest and the cluster.
type step struct {
	resource, action, key string
	from, to              *string
	status                string
	part                  *part // makes the change
}

func stepColumns() []output.Column[step] {
	show := func(v *string) string {
		if v == nil {
			return ""
		}
		return *v
	}
	return []output.Column[step]{
		{Key: "resource", Doc: "what is changed", Value: func(s step) any { return s.resource }},
		{Key: "action", Doc: "create, add-partitions, set, unset, delete", Value: func(s step) any { return s.action }},
		{Key: "key", Doc: "the setting, quota or ACL; partitions; password", Value: func(s step) any { return s.key }},
		{Key: "from", Doc: "before; null: none", Value: func(s step) any { return s.from }, Text: func(s step) string { return show(s.from) }},
		{Key: "to", Doc: "after; null: none", Value: func(s step) any { return s.to }, Text: func(s step) string { return show(s.to) }},
		{
			Key:   "status",
			Doc:   "done; planned with --dry-run; failed; unconfirmed when a broker does not show the change",
			Value: func(s step) any { return s.status },
		},
	}
}

const manifestHelp = "The files are YAML (one or several documents) or JSON, with the sections below. What is so " +
	"already is left alone, and so is what the files do not name. Partitions are added, never taken away; replicas are " +
	"moved by kctl partition reassign. A resource that the brokers refuse does not stop the others, but a refused ACL " +
	"or user stops the later ones.\n\n" +
	"The fields of acls and quotas are the flags of kctl acl create and kctl quota set, with _ for -. " +
	"A password is env:NAME or \"@FILE\", relative to its manifest.\n\n" +
	"With --prune, a setting that is left out gets what a new topic would get. If the files have the section acls or " +
	"quotas, the principals that they name also lose their other ACLs or quotas. It deletes no topic or user, " +
	"and warns of the principals and quotas that no file mentions.\n\n" +
	"--prune-access is for files that describe the whole cluster. It also removes all users, ACLs and quotas that they " +
	"lack, but never your own access, a super user or the last admin.\n" + `
  topics:
  - name: orders
    partitions: 6
    configs: {retention.ms: 7d, cleanup.policy: compact}
  configs:
  - resource: broker default
    set: {log.retention.ms: 3d}
  users:
  - {name: app, password: "env:APP_PASSWORD"}
  acls:
  - {allow: app, role: consumer, topic: orders, group: billing}
  quotas:
  - {user: app, set: {consume: 20MiB/s}}`

// Command is `kctl apply`.
func Command(s *ui.Session) *cli.Command {
	return cmdline.Changes.Command(&cli.Command{
		Name:  "apply",
		Usage: "make topics, settings, users, ACLs and quotas match files",
		Description: cmdline.Describe(manifestHelp,
			"kctl apply -f cluster.yaml --dry-run",
			"kctl apply -f cluster.yaml --prune"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{
				Name: "file", Aliases: []string{"f"},
				Usage: "`FILE` to read, or a directory with .yaml, .yml and .json files at any depth; - is stdin; repeatable",
			},
			&cli.BoolFlag{Name: "prune", Usage: "remove the other settings, ACLs and quotas of what the files name"},
			&cli.BoolFlag{Name: "prune-access", Usage: "as --prune, and remove the users, ACLs and quotas that no file has"},
			&cli.BoolFlag{Name: "detailed-exitcode", Usage: "exit with 11 when a dry run finds something to do"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, stepColumns(), apply),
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
	p := &plan{cluster: cluster{l.Ops(), c.Context}, want: want, prune: c.Bool("prune") || c.Bool("prune-access")}
	if c.Bool("prune-access") {
		if p.surplus, err = p.findSurplus(l.Props.Plain); err != nil {
			return nil, err
		}
	}
	if err := exit.AllOf(p.planTopicsAndSettings(), p.planQuotas(), p.planAccess()); err != nil {
		return nil, err
	}
	if p.prune && p.surplus == nil {
		p.warnOfUnmentioned()
	}
	if len(p.steps) == 0 {
		s.Say("nothing to change")
		return nil, nil
	}
	status, err := l.Run(c, p.change(c.Bool("no-wait")))
	for i, s := range p.steps {
		p.steps[i].status = s.part.statusOf(s)
		if p.steps[i].status == ops.Failed {
			err = cmp.Or(err, exit.About(s.resource, fault.ErrNoAnswer))
		}
	}
	if err == nil && status == ops.Planned && c.Bool("detailed-exitcode") {
		err = &exit.Error{Status: exit.Changes, Text: humanize.Count(len(p.steps), "change")}
	}
	return p.steps, err
}
