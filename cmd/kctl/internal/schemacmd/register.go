package schemacmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

func draftFlags(more ...cli.Flag) []cli.Flag {
	return flags(append([]cli.Flag{
		&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: schema file, or - for stdin"},
		&cli.StringFlag{
			Name: "type", Usage: "`TYPE`: schema type: avro, protobuf or json (default: detected from the file name " +
				"and contents)",
		},
		&cli.StringSliceFlag{
			Name:  "reference",
			Usage: "`NAME=SUBJECT[:VERSION]`: referenced schema, where NAME is the type name, import path or $ref; repeatable",
		},
	}, more...)...)
}

// draftOf reads the subject and the schema file that the command line names. The file may also be
// given as the second argument.
func draftOf(s *ui.Session, c *cli.Context) (d schemaops.SchemaDraft, err error) {
	if d.Subject, err = subjectOf(c, 1, 2); err != nil {
		return d, err
	}
	if d.File = cmp.Or(c.String("file"), c.Args().Get(1)); d.File == "" || c.IsSet("file") && c.NArg() == 2 {
		return d, exit.Usagef("specify exactly one schema file: -f FILE, or -f - for stdin")
	}
	text, err := s.ReadText(d.File)
	d.Text, d.Type, d.References = string(text), c.String("type"), c.StringSlice("reference")
	return d, err
}

func registerCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "register", Usage: "register a new schema version under a subject", ArgsUsage: "SUBJECT [FILE]",
		Description: cmdline.BuildDescription("Registers a schema as a new version of a subject. If the subject already has "+
			"this schema, nothing changes. An incompatible schema is rejected with exit status 7.\n\n"+
			"The file can also be a saved response from the registry's REST API.",
			"kctl schema register orders-value -f order.avsc",
			"kctl schema register orders-value -f order.avsc --dry-run",
			"kctl schema register refunds-value -f refund.avsc --reference shop.Order=orders-value:1"),
		Flags: draftFlags(
			&cli.BoolFlag{Name: "normalize", Usage: "normalize the schema, so that differences in ordering and " +
				"notation are ignored"},
			&cli.Int64Flag{Name: "id", Usage: "register the schema with id `N`; requires IMPORT mode"},
			versionFlag("register the schema as version `N`; requires IMPORT mode")),
		Action: output.PrintObjectAction(s, columns(statusColumn("planned, done or unchanged")), register),
	})
}

func register(s *ui.Session, c *cli.Context) (row, error) {
	version, badVersion := versionOf(c)
	id, badID := idOf(c)
	if err := cmp.Or(badVersion, badID); err != nil {
		return row{}, err
	}
	if version < 0 || version > 0 && id == 0 {
		return row{}, exit.Usagef("--version requires --id, and must be a number rather than latest")
	}
	d, err := draftOf(s, c)
	if err != nil {
		return row{}, err
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (_ row, err error) {
		v := state.Version{Subject: d.Subject, Version: version, ID: id}
		if v.Schema, err = r.ResolveDraft(ctx, d); err != nil {
			return row{}, err
		}
		var made schemaops.RegisterResult
		status, err := r.conn.Run(c, r.RegisterChange(v, c.Bool("normalize"), s.Warn, &made))
		result := row{made.Version, status}
		if !made.New {
			result.status = ops.ChangeUnchanged
		}
		return result, r.classifyMissingReference(ctx, v.Schema, err)
	})
}

// classifyMissingReference gives err the exit status NotFound if the registry rejected a schema
// because one of its references does not exist. The registry uses one error code for every kind of
// invalid schema.
func (r registry) classifyMissingReference(ctx context.Context, rejected state.Schema, err error) error {
	if status, _ := exit.Classify(err); status != exit.Usage {
		return err
	}
	for _, ref := range rejected.References {
		_, lookup := r.Version(ctx, ref.Subject, ref.Version, true)
		if exit.IsNotFound(lookup) && strings.Contains(err.Error(), ref.Subject) {
			return &exit.Error{Status: exit.NotFound, Err: err}
		}
	}
	return err
}

// checkResult is the result of `kctl schema check`.
type checkResult struct {
	subject string
	schemaops.CompatibilityResult
}

func checkCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "check", Usage: "check whether a schema is compatible with a subject", ArgsUsage: "SUBJECT [FILE]",
		Description: cmdline.BuildDescription("Checks a schema for compatibility without registering it. The exit status is "+
			"7 if the schema is incompatible, and 2 if it is invalid.",
			"kctl schema check orders-value -f order.avsc", "kctl schema check orders-value -f order.avsc --version 1 -o json"),
		Flags: draftFlags(versionFlag("check only against version `N` (default: the versions required by the " +
			"compatibility level)")),
		Action: output.PrintReportAction(s, []output.Column[checkResult]{
			{Key: "subject", Doc: "the subject name", Value: func(r checkResult) any { return r.subject }},
			{
				Key: "compatible", Doc: "whether the schema is compatible",
				Value: func(r checkResult) any { return r.Err() == nil },
			},
			{Key: "summary", Doc: "one-sentence summary of the result", Value: func(r checkResult) any { return r.Text }},
			{
				Key: "reasons", Doc: "the incompatibilities, each with its rule, field and version",
				Value: func(r checkResult) any { return output.EmptyIfNil(r.Reasons) },
			},
			{
				Key: "warnings", Doc: "compatible changes that may still cause data to be altered or rejected",
				Value: func(r checkResult) any { return output.EmptyIfNil(r.Warnings) },
			},
		}, checkCompatibility, printCheckResult),
	})
}

func checkCompatibility(s *ui.Session, c *cli.Context) (*checkResult, error) {
	version, err := versionOf(c)
	if err != nil {
		return nil, err
	}
	d, err := draftOf(s, c)
	if err != nil {
		return nil, err
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (*checkResult, error) {
		candidate, err := r.ResolveDraft(ctx, d)
		if err != nil {
			return nil, err
		}
		compatibility, err := r.CheckCompatibility(ctx, d.Subject, version, candidate)
		if err != nil {
			return nil, r.classifyMissingReference(ctx, candidate, err)
		}
		return &checkResult{d.Subject, compatibility}, compatibility.Err()
	})
}

func printCheckResult(s *ui.Session, p *output.Printer, r checkResult) error {
	for _, warning := range r.Warnings {
		s.Warn("%s", ui.EscapeControlChars(warning))
	}
	lines := r.Reasons // the returned error carries the summary
	if len(lines) == 0 {
		lines = []string{r.Text}
	}
	for _, line := range lines {
		if _, err := fmt.Fprintln(p.W, ui.WrapText("", ui.EscapeControlChars(line), ui.ReportWidth(s))); err != nil {
			return err
		}
	}
	return nil
}

func deleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "delete", Usage: "delete a subject, or one of its versions", ArgsUsage: "SUBJECT",
		Description: cmdline.BuildDescription("Soft-deletes a subject or one of its versions. A soft-deleted schema can "+
			"still be fetched by id, so existing records remain readable. To delete it permanently, run the command "+
			"again with --permanent.\n\n"+
			"The id of a deleted schema is never reused for another schema.",
			"kctl schema delete orders-value --version 1 --dry-run", "kctl schema delete orders-value",
			"kctl schema delete orders-value --permanent"),
		Flags: flags(versionFlag("delete only version `N`, which is a number or latest"),
			&cli.BoolFlag{Name: "permanent", Usage: "permanently delete a subject or version that is already soft-deleted"}),
		Action: output.PrintListAction(s, columns(statusColumn("planned or done")), deleteSchema),
	})
}

func deleteSchema(s *ui.Session, c *cli.Context) ([]row, error) {
	subject, badSubject := subjectOf(c, 1, 1)
	version, badVersion := versionOf(c)
	if err := cmp.Or(badSubject, badVersion); err != nil {
		return nil, err
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (rows []row, _ error) {
		d, err := r.PlanDeletion(ctx, subject, version, c.Bool("permanent"))
		if err != nil {
			return nil, err
		}
		status, err := r.conn.Run(c, r.DeletionChange(&d))
		for _, v := range d.Versions {
			rows = append(rows, row{v, status})
		}
		return rows, err
	})
}
