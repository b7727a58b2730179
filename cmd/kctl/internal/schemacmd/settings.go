package schemacmd

import (
	"cmp"
	"context"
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

// settings holds the settings of a subject, a context or the whole registry after a command.
type settings struct {
	schemaops.Settings
	subject string
	mode    state.Mode
	status  string
}

func settingsColumns(own ...output.Column[settings]) []output.Column[settings] {
	return append(append([]output.Column[settings]{{
		Key: "subject", Doc: "the subject name; null for the whole registry",
		Value: func(r settings) any { return output.NilIfEmpty(r.subject) },
		Text:  func(r settings) string { return cmp.Or(r.subject, "(the whole registry)") },
	}}, own...), output.Column[settings]{
		Key: "inherited", Doc: "true if the subject has no setting of its own",
		Value: func(r settings) any { return !r.Own },
	}, output.Column[settings]{
		Key: "status", Doc: "planned, done or unchanged", Value: func(r settings) any { return r.status },
	})
}

const scopes = "Without a subject, the command applies to the whole registry. To select a schema context, " +
	"specify :.NAME: as the subject."

func configCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "config", Usage: "show or change the compatibility settings", ArgsUsage: "[SUBJECT]",
		Description: cmdline.BuildDescription("Shows or changes the compatibility settings of a subject. "+scopes+"\n\n"+
			"BACKWARD means that the new schema can read data written with the latest version. FORWARD means the "+
			"reverse, and FULL means both. The _TRANSITIVE levels check against all versions.",
			"kctl schema config", "kctl schema config orders-value --compatibility FULL",
			"kctl schema config orders-value --reset"),
		Flags: flags(
			&cli.StringFlag{
				Name: "compatibility", Usage: "set the compatibility `LEVEL`: " +
					strings.Join(schemaops.EnumNames(state.CompatibilityLevels()), ", "),
			},
			&cli.StringFlag{
				Name: "policy", Usage: "set the JSON Schema compatibility `POLICY`: STRICT or LENIENT; LENIENT also " +
					"allows adding optional properties, removing properties and disallowing additional properties",
			},
			&cli.BoolFlag{Name: "normalize", Usage: "normalize new schemas; disable with --normalize=false"},
			&cli.StringFlag{Name: "alias", Usage: "make SUBJECT an alias for the subject `TARGET`"},
			&cli.StringFlag{
				Name: "compatibility-group", Usage: "check compatibility only between versions that have the same " +
					"value for the metadata property `NAME`",
			},
			&cli.BoolFlag{
				Name: "validate-new-schemas", Usage: "reject Avro schemas with invalid defaults or names; disable " +
					"with --validate-new-schemas=false",
			},
			&cli.BoolFlag{Name: "reset", Usage: "remove the settings, so that the inherited values apply"}),
		Action: output.PrintObjectAction(s, settingsColumns([]output.Column[settings]{
			{
				Key: "compatibility", Doc: "the effective compatibility level",
				Value: func(r settings) any { return string(r.Level) },
			},
			{
				Key: "policy", Doc: "JSON Schema policy: STRICT or LENIENT",
				Value: func(r settings) any { return string(r.Policy) },
			},
			{
				Key: "normalize", Doc: "true if new schemas are normalized",
				Value: func(r settings) any { return r.Normalize != nil && *r.Normalize },
			},
			{
				Key: "alias", Doc: "the subject that this subject is an alias for",
				Value: func(r settings) any { return r.Alias },
			},
			{
				Key: "compatibility_group", Doc: "the metadata property that groups versions for compatibility checks",
				Value: func(r settings) any { return r.Group },
			},
			{
				Key: "validate_new_schemas", Doc: "false if invalid Avro defaults and names are allowed",
				Value: func(r settings) any { return r.Validate == nil || *r.Validate },
			},
		}...), configure),
	})
}

func configOf(c *cli.Context) (set state.Config, _ error) {
	var badLevel, badPolicy error
	if c.IsSet("compatibility") {
		set.Level, badLevel = schemaops.ParseEnum("compatibility", c.String("compatibility"), state.CompatibilityLevels())
	}
	if c.IsSet("policy") {
		set.Policy, badPolicy = schemaops.ParseEnum("policy", c.String("policy"), schemaops.CompatibilityPolicies())
	}
	if c.IsSet("normalize") {
		set.Normalize = new(c.Bool("normalize"))
	}
	if c.IsSet("validate-new-schemas") {
		set.Validate = new(c.Bool("validate-new-schemas"))
	}
	if c.IsSet("alias") {
		set.Alias = new(c.String("alias"))
	}
	if c.IsSet("compatibility-group") {
		set.Group = new(c.String("compatibility-group"))
	}
	return set, cmp.Or(badLevel, badPolicy)
}

func configure(s *ui.Session, c *cli.Context) (settings, error) {
	subject, badSubject := subjectOf(c, 0, 1)
	set, badConfig := configOf(c)
	if err := cmp.Or(badSubject, badConfig); err != nil {
		return settings{}, err
	}
	sets, reset := set != state.Config{}, c.Bool("reset")
	if sets && reset {
		return settings{}, exit.Usagef("specify --reset or new settings, not both")
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (now settings, err error) {
		now = settings{subject: subject, status: "unchanged"}
		if now.Settings, err = r.Settings(ctx, subject); err != nil {
			return now, err
		}
		now.status, err = r.conn.Run(c, r.ConfigChange(subject, reset, set, &now.Settings))
		if reset && now.status == ops.ChangePlanned {
			s.Info("the output shows the current settings, which --reset would remove")
		}
		return now, err
	})
}

func modeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "mode", Usage: "show or change the mode of the registry or a subject", ArgsUsage: "[SUBJECT]",
		Description: cmdline.BuildDescription("Shows or changes the mode of a subject, which controls whether schemas can be "+
			"written. "+scopes+"\n\n"+
			"READONLY rejects schema changes. IMPORT accepts schemas with the ids that they have in another registry, "+
			"and skips compatibility checks.",
			"kctl schema mode", "kctl schema mode orders-value --set READONLY", "kctl schema mode orders-value --reset"),
		Flags: flags(&cli.StringFlag{Name: "set", Usage: "set the `MODE`: READWRITE, READONLY or IMPORT"},
			&cli.BoolFlag{Name: "force", Usage: "allow IMPORT mode even if schemas already exist"},
			&cli.BoolFlag{Name: "reset", Usage: "remove the mode, so that the inherited mode applies"}),
		Action: output.PrintObjectAction(s, settingsColumns(output.Column[settings]{
			Key: "mode", Doc: "the effective mode", Value: func(r settings) any { return string(r.mode) },
		}), changeMode),
	})
}

func changeMode(s *ui.Session, c *cli.Context) (settings, error) {
	subject, err := subjectOf(c, 0, 1)
	var mode state.Mode
	if err == nil && c.IsSet("set") {
		mode, err = schemaops.ParseEnum("mode", c.String("set"), schemaops.Modes())
	}
	switch {
	case err != nil:
		return settings{}, err
	case mode != "" && c.Bool("reset"):
		return settings{}, exit.Usagef("specify --reset or --set, not both")
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (now settings, err error) {
		now = settings{subject: subject, status: "unchanged"}
		now.mode, now.Own, err = r.EffectiveMode(ctx, subject)
		if err != nil || mode == "" && !c.Bool("reset") {
			return now, err
		}
		now.status, err = r.conn.Run(c, r.ModeChange(subject, mode, c.Bool("force"), &now.mode, &now.Own))
		if mode == "" && now.status == ops.ChangePlanned {
			s.Info("the output shows the current mode, which --reset would remove")
		}
		return now, err
	})
}
