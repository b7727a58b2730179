package schemacmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops/schemaops"
)

// copied is the outcome of `kctl schema copy`.
type copied struct {
	schemaops.Copied
	status string
}

// copyCommand has no --registry, and ignores KCTL_REGISTRY: during a move, that names the source.
func copyCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name: "copy", Usage: "copy another registry into the brokers' own, with the same ids",
		Description: cmdline.Describe("It reads the other registry over its REST API, and keeps ids, versions, "+
			"references and compatibility levels. If an id or a version stands for another schema here, it writes "+
			"nothing. Run it again to copy what has changed. --timeout applies to each request.",
			"kctl schema copy --from http://registry1:8081 --dry-run", "kctl schema copy --from http://registry1:8081"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "`URL` of the registry to copy"},
			&cli.StringFlag{
				Name: "from-config", Usage: "`FILE` with a serializer's properties: schema.registry.url and its login",
			},
			&cli.StringSliceFlag{
				Name: "config", Aliases: []string{"c"},
				Usage: "`KEY=VALUE`: such a property, as in basic.auth.user.info=@FILE, bearer.auth.token=env:NAME " +
					"or ssl.ca.location=FILE; repeatable",
			},
		}, output.Flags(), admin.Flags()),
		Action: output.Single(s, []output.Column[copied]{
			{Key: "subjects", Doc: "how many the source has", Value: func(r copied) any { return r.Subjects }},
			{Key: "versions", Doc: "how many the source has", Value: func(r copied) any { return r.Versions }},
			{Key: "added_versions", Doc: "those that were missing here", Value: func(r copied) any { return r.Added }},
			{
				Key: "deleted_versions", Doc: "those that were live here, and are soft-deleted at the source",
				Value: func(r copied) any { return r.Deleted },
			},
			{
				Key: "changed_settings", Doc: "how many subjects and contexts get other settings",
				Value: func(r copied) any { return r.Settings },
			},
			{Key: "status", Doc: "planned, done or unchanged", Value: func(r copied) any { return r.status }},
		}, copyRegistry),
	})
}

func copyRegistry(s *ui.Session, c *cli.Context) (copied, error) {
	from, err := admin.RegistrySource(s, c.String("from-config"), c.StringSlice("config"), c.String("from"))
	if err != nil {
		return copied{}, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return copied{}, err
	}
	defer l.Close()
	warn := func(text string) { s.Warn("%s", ui.OneLine(text)) }
	change, counts, err := schemaops.New(l.Ops()).Copy(c.Context, from, l.Timeout, warn)
	if err != nil {
		return copied{}, err
	}
	status, err := l.Run(c, change)
	return copied{counts, status}, err
}
