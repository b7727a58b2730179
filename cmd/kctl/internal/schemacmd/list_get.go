package schemacmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema/formats"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// row is one line of output: a schema version, and what the command has done to it.
type row struct {
	state.Version
	status string
}

func columns(more ...output.Column[row]) []output.Column[row] {
	return append([]output.Column[row]{
		{Key: "subject", Doc: "the subject name", Value: func(r row) any { return r.Subject }},
		{
			Key: "version", Right: true, Doc: "the version number within the subject",
			Value: func(r row) any { return nilIfZero(r.Version.Version) },
		},
		{
			Key: "id", Right: true, Doc: "the schema id that is embedded in records",
			Value: func(r row) any { return nilIfZero(r.ID) },
		},
		{
			Key: "schema_type", Head: "TYPE", Doc: "schema type: AVRO, PROTOBUF or JSON",
			Value: func(r row) any { return string(r.Type) },
		},
		{
			Key: "guid", Wide: true, Doc: "the schema GUID; a record can identify its schema by this GUID in a " +
				"header, instead of by the schema id",
			Value: func(r row) any { return output.NilIfEmpty(r.GUID) },
		},
	}, more...)
}

func statusColumn(doc string) output.Column[row] {
	return output.Column[row]{Key: "status", Doc: doc, Value: func(r row) any { return r.status }}
}

func listCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "list", Usage: "list subjects, or the versions of a subject", ArgsUsage: "[SUBJECT]",
		Description: cmdline.BuildDescription("Lists all subjects with their latest version, or all versions of the "+
			"specified subject. Subjects are named after their topic: the topic orders uses orders-key and orders-value.",
			"kctl schema list", "kctl schema list orders-value --deleted", "kctl schema list --prefix orders -o name"),
		Flags: flags(
			&cli.StringFlag{Name: "prefix", Usage: "list only subjects that start with `TEXT`"},
			&cli.BoolFlag{Name: "deleted", Usage: "include soft-deleted subjects and versions"}),
		Action: output.PrintListAction(s, columns(statusColumn("live or deleted")), list),
	})
}

func list(s *ui.Session, c *cli.Context) ([]row, error) {
	subject, err := subjectOf(c, 0, 1)
	if err != nil {
		return nil, err
	}
	if subject != "" && c.IsSet("prefix") {
		return nil, exit.Usagef("specify a subject or --prefix, not both")
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) ([]row, error) {
		if subject != "" {
			return r.versions(ctx, subject, c.Bool("deleted"))
		}
		return r.subjects(ctx, cmp.Or(c.String("prefix"), state.AllContexts), c.Bool("deleted"))
	})
}

func (r registry) versions(ctx context.Context, subject string, deleted bool) (rows []row, _ error) {
	all, live, err := r.AllAndLiveVersions(ctx, subject)
	if err != nil {
		return nil, err
	}
	if !deleted && len(live) == 0 {
		return nil, &exit.Error{Status: exit.NotFound, Text: subject + " is deleted", Advice: "add --deleted"}
	}
	for _, n := range all {
		status := "live"
		if !slices.Contains(live, n) {
			status = "deleted"
			if !deleted {
				continue
			}
		}
		v, err := r.Version(ctx, subject, n, true)
		if err != nil {
			return rows, err
		}
		rows = append(rows, row{v, status})
	}
	return rows, nil
}

func (r registry) subjects(ctx context.Context, prefix string, deleted bool) (rows []row, _ error) {
	names, err := r.Subjects(ctx, state.Filter{Prefix: prefix, Deleted: deleted})
	if err != nil {
		return nil, err
	}
	// This bulk call only saves one request per subject, so its error is ignored. Other registries
	// do not implement the call, or truncate its response.
	some, _ := r.Schemas(ctx, state.Filter{Prefix: prefix, LatestOnly: true})
	latest := map[string]state.Version{}
	for _, v := range some {
		latest[v.Subject] = v
	}
	for _, name := range names {
		if v, ok := latest[name]; ok {
			rows = append(rows, row{v, "live"})
		} else if next, err := r.latest(ctx, name); err == nil {
			rows = append(rows, next)
		} else if schemaops.ErrorCode(err) != state.CodeNoSubject { // otherwise it was just deleted
			return rows, err
		}
	}
	return rows, nil
}

// latest returns the last live version of a subject, or else the last deleted one.
func (r registry) latest(ctx context.Context, subject string) (row, error) {
	v, err := r.Version(ctx, subject, state.LatestVersion, false)
	if schemaops.ErrorCode(err) != state.CodeNoSubject {
		return row{v, "live"}, err
	}
	v, err = r.Version(ctx, subject, state.LatestVersion, true)
	return row{v, "deleted"}, err
}

func getCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "get", Aliases: []string{"describe"}, Usage: "print a schema", ArgsUsage: "[SUBJECT]",
		Description: cmdline.BuildDescription("Prints only the schema text to stdout, so that you can save, edit and "+
			"register it. With -o json, the output also includes the schema's references, metadata and rules.",
			"kctl schema get orders-value", "kctl schema get orders-value --version 1 -o json", "kctl schema get --id 1"),
		Flags: flags(versionFlag("print version `N` (default: latest)"),
			&cli.Int64Flag{Name: "id", Usage: "print the schema with id `N`; if SUBJECT is also specified, the id is " +
				"looked up in the schema context of that subject"},
			&cli.StringFlag{Name: "guid", Usage: "print the schema with this `GUID`"},
			&cli.BoolFlag{Name: "deleted", Usage: "include soft-deleted versions"}),
		Action: output.PrintReportAction(s, columns(
			output.Column[row]{
				Key: "references", Doc: "referenced schemas: name, subject and version",
				Value: func(r row) any { return output.EmptyIfNil(r.References) },
			},
			output.Column[row]{
				Key: "metadata", Doc: "the schema's metadata, as in the REST API",
				Value: func(r row) any { return r.Metadata },
			},
			output.Column[row]{
				Key: "rule_set", Doc: "the schema's rule set, as in the REST API",
				Value: func(r row) any { return r.RuleSet },
			},
			output.Column[row]{Key: "schema", Doc: "the schema text as stored", Value: func(r row) any { return r.Text }},
		), get, printSchema),
	})
}

func get(s *ui.Session, c *cli.Context) (*row, error) {
	least, ways := 1, 0
	for _, name := range []string{"id", "guid", "version"} {
		if c.IsSet(name) {
			ways++
		}
	}
	if c.IsSet("id") || c.IsSet("guid") {
		least = 0
	}
	subject, badSubject := subjectOf(c, least, 1)
	version, badVersion := versionOf(c)
	id, badID := idOf(c)
	if err := cmp.Or(badSubject, badVersion, badID); err != nil {
		return nil, err
	}
	if ways > 1 {
		return nil, exit.Usagef("specify only one of --version, --id and --guid")
	}
	v, err := withRegistry(s, c, func(ctx context.Context, r registry) (state.Version, error) {
		switch {
		case id != 0:
			return r.SchemaByID(ctx, id, subject)
		case c.IsSet("guid"):
			return r.SchemaByGUID(ctx, c.String("guid"))
		}
		return r.Version(ctx, subject, cmp.Or(version, state.LatestVersion), c.Bool("deleted"))
	})
	if err != nil {
		return nil, err
	}
	return &row{Version: v}, nil
}

func printSchema(s *ui.Session, p *output.Printer, r row) error {
	if r.Subject != "" {
		s.Info("%s, version %d, id %d, %s", ui.EscapeControlChars(r.Subject), r.Version.Version, r.ID, r.Type)
	}
	for _, ref := range r.References {
		s.Info("reference %s", ui.EscapeControlChars(schemaops.FormatReference(ref)))
	}
	for line := range strings.SplitSeq(formats.Indent(r.Text), "\n") {
		if s.OutTTY {
			line = ui.EscapeControlChars(strings.ReplaceAll(strings.TrimSuffix(line, "\r"), "\t", "  "))
		}
		if _, err := fmt.Fprintln(p.W, line); err != nil {
			return err
		}
	}
	return nil
}
