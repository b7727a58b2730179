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
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/schemaops"
	"github.com/karstlog/karst/schema/registry/state"
)

// settings are those of a subject, a context or the registry, after a command.
type settings struct {
	schemaops.Settings
	subject string
	mode    state.Mode
	status  string
}

func settingsColumns(own ...output.Column[settings]) []output.Column[settings] {
	return append(append([]output.Column[settings]{{
		Key: "subject", Doc: "its name; null for the whole registry",
		Value: func(r settings) any { return output.TextOrNull(r.subject) },
		Text:  func(r settings) string { return cmp.Or(r.subject, "(the whole registry)") },
	}}, own...), output.Column[settings]{
		Key: "inherited", Doc: "true if the subject has no setting of its own",
		Value: func(r settings) any { return !r.Own },
	}, output.Column[settings]{
		Key: "status", Doc: "planned, done or unchanged", Value: func(r settings) any { return r.status },
	})
}

const scopes = "Without a subject it is about the whole registry, and :.NAME: names a context."

func configCommand(s *ui.Session) *cli.Command {
	return cmdline.Changes.Command(&cli.Command{
		Name: "config", Usage: "show or change the compatibility settings", ArgsUsage: "[SUBJECT]",
		Description: cmdline.Describe(scopes+" BACKWARD means that the new schema reads the data of the latest "+
			"version, FORWARD the reverse, and FULL both. _TRANSITIVE compares with all versions.",
			"kctl schema config", "kctl schema config orders-value --compatibility FULL",
			"kctl schema config orders-value --reset"),
		Flags: flags(
			&cli.StringFlag{
				Name: "compatibility", Usage: "set the `LEVEL`: " + strings.Join(schemaops.Names(state.Levels()), ", "),
			},
			&cli.StringFlag{
				Name: "policy", Usage: "set the `POLICY` for JSON Schema: STRICT, or LENIENT, which lets open objects change",
			},
			&cli.BoolFlag{Name: "normalize", Usage: "normalize each new schema; --normalize=false ends that"},
			&cli.StringFlag{Name: "alias", Usage: "make the subject another name for `SUBJECT`"},
			&cli.StringFlag{
				Name: "compatibility-group", Usage: "compare only versions that agree in the metadata property `NAME`",
			},
			&cli.BoolFlag{
				Name: "validate-new-schemas", Usage: "refuse invalid Avro defaults and names; =false allows them",
			},
			&cli.BoolFlag{Name: "reset", Usage: "remove the settings, so that they are inherited"}),
		Action: output.Single(s, settingsColumns([]output.Column[settings]{
			{Key: "compatibility", Doc: "the level in force", Value: func(r settings) any { return string(r.Level) }},
			{Key: "policy", Doc: "STRICT or LENIENT", Value: func(r settings) any { return string(r.Policy) }},
			{
				Key: "normalize", Doc: "true if new schemas are normalized",
				Value: func(r settings) any { return r.Normalize != nil && *r.Normalize },
			},
			{Key: "alias", Doc: "the subject that this one stands for", Value: func(r settings) any { return r.Alias }},
			{Key: "compatibility_group", Doc: "a metadata property", Value: func(r settings) any { return r.Group }},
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
		set.Level, badLevel = schemaops.OneOf("compatibility", c.String("compatibility"), state.Levels())
	}
	if c.IsSet("policy") {
		set.Policy, badPolicy = schemaops.OneOf("policy", c.String("policy"), schemaops.Policies())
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
		return settings{}, exit.Usagef("give --reset or new settings, not both")
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (now settings, err error) {
		now = settings{subject: subject, status: "unchanged"}
		if now.Settings, err = r.Settings(ctx, subject); err != nil {
			return now, err
		}
		now.status, err = r.link.Run(c, r.ConfigChange(subject, reset, set, &now.Settings))
		if reset && now.status == ops.Planned {
			s.Say("these settings would be removed")
		}
		return now, err
	})
}

func modeCommand(s *ui.Session) *cli.Command {
	return cmdline.Changes.Command(&cli.Command{
		Name: "mode", Usage: "show or change which writes the registry takes", ArgsUsage: "[SUBJECT]",
		Description: cmdline.Describe(scopes+" READONLY refuses changes. IMPORT takes schemas with the ids that "+
			"they have elsewhere, and compares nothing.",
			"kctl schema mode", "kctl schema mode orders-value --set READONLY", "kctl schema mode orders-value --reset"),
		Flags: flags(&cli.StringFlag{Name: "set", Usage: "the new `MODE`: READWRITE, READONLY or IMPORT"},
			&cli.BoolFlag{Name: "force", Usage: "allow IMPORT although there are schemas"},
			&cli.BoolFlag{Name: "reset", Usage: "remove the mode, so that it is inherited"}),
		Action: output.Single(s, settingsColumns(output.Column[settings]{
			Key: "mode", Doc: "the mode in force", Value: func(r settings) any { return string(r.mode) },
		}), changeMode),
	})
}

func changeMode(s *ui.Session, c *cli.Context) (settings, error) {
	subject, err := subjectOf(c, 0, 1)
	var mode state.Mode
	if err == nil && c.IsSet("set") {
		mode, err = schemaops.OneOf("mode", c.String("set"), schemaops.Modes())
	}
	switch {
	case err != nil:
		return settings{}, err
	case mode != "" && c.Bool("reset"):
		return settings{}, exit.Usagef("give --reset or --set, not both")
	}
	return withRegistry(s, c, func(ctx context.Context, r registry) (now settings, err error) {
		now = settings{subject: subject, status: "unchanged"}
		now.mode, now.Own, err = r.ModeInForce(ctx, subject)
		if err != nil || mode == "" && !c.Bool("reset") {
			return now, err
		}
		now.status, err = r.link.Run(c, r.ModeChange(subject, mode, c.Bool("force"), &now.mode, &now.Own))
		if mode == "" && now.status == ops.Planned {
			s.Say("this mode would be removed")
		}
		return now, err
	})
}
