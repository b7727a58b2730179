package schemacmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/schemaops"
)

// copyResult is the outcome of `kctl schema copy`.
type copyResult struct {
	schemaops.CopyStats
	status string
}

// copyCommand returns `kctl schema copy`. The command has no --registry flag and ignores
// KCTL_REGISTRY, because during a migration that variable points to the source registry.
func copyCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "copy", Usage: "copy another schema registry into the built-in registry, preserving ids",
		Description: cmdline.BuildDescription("Copies all schemas from another registry through its REST API, preserving "+
			"ids, versions, references and compatibility levels. Run the command again to copy later changes.\n\n"+
			"If an id or version already refers to a different schema in the built-in registry, nothing is "+
			"written.\n\n"+
			"--timeout applies to each request.",
			"kctl schema copy --from http://registry1:8081 --dry-run", "kctl schema copy --from http://registry1:8081"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "`URL`: address of the source registry"},
			&cli.StringFlag{
				Name: "from-config", Usage: "`FILE`: serializer properties file with the source registry's " +
					"schema.registry.url and credentials",
			},
			&cli.StringSliceFlag{
				Name: "config", Aliases: []string{"c"},
				Usage: "`KEY=VALUE`: property for connecting to the source registry, such as " +
					"basic.auth.user.info=@FILE, bearer.auth.token=env:NAME or ssl.ca.location=FILE; repeatable",
			},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintObjectAction(s, []output.Column[copyResult]{
			{
				Key: "subjects", Doc: "number of subjects in the source registry",
				Value: func(r copyResult) any { return r.Subjects },
			},
			{
				Key: "versions", Doc: "number of versions in the source registry",
				Value: func(r copyResult) any { return r.Versions },
			},
			{
				Key: "added_versions", Doc: "number of versions added to the built-in registry",
				Value: func(r copyResult) any { return r.Added },
			},
			{
				Key: "deleted_versions", Doc: "number of versions soft-deleted in the built-in registry to match the " +
					"source",
				Value: func(r copyResult) any { return r.Deleted },
			},
			{
				Key: "changed_settings", Doc: "number of subjects and contexts whose settings change",
				Value: func(r copyResult) any { return r.Settings },
			},
			{Key: "status", Doc: "planned, done or unchanged", Value: func(r copyResult) any { return r.status }},
		}, copyRegistry),
	})
}

func copyRegistry(s *ui.Session, c *cli.Context) (copyResult, error) {
	from, err := admin.ExternalSchemaRegistry(s, c.String("from-config"), c.StringSlice("config"), c.String("from"))
	if err != nil {
		return copyResult{}, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return copyResult{}, err
	}
	defer l.Close()
	warn := func(text string) { s.Warn("%s", ui.EscapeToOneLine(text)) }
	change, counts, err := schemaops.New(l.OpsClient()).PlanRegistryCopy(c.Context, from, l.Timeout, warn)
	if err != nil {
		return copyResult{}, err
	}
	status, err := l.Run(c, change)
	return copyResult{counts, status}, err
}
