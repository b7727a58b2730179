package configcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/launch"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
)

func optionColumns() []output.Column[config.Option] {
	return []output.Column[config.Option]{
		{Key: "name", Doc: "name of the setting", Value: func(o config.Option) any { return o.Name }},
		{
			Key: "scope", Doc: "scope of the setting: topic, broker or group",
			Value: func(o config.Option) any { return o.Scope.String() },
		},
		{
			Key: "type", Doc: "data type of the value",
			Value: func(o config.Option) any { return strings.ToLower(o.Type.String()) },
		},
		{Key: "default", Doc: "default value; null if there is none", Value: func(o config.Option) any {
			if o.Null {
				return nil
			}
			return o.Default
		}},
		{Key: "valid", Doc: "valid values", Wide: true, Value: func(o config.Option) any { return o.Valid }},
		{
			Key: "update", Doc: "update mode: read-only, per-broker, cluster-wide or per-resource", Wide: true,
			Value: func(o config.Option) any { return o.Update.String() },
		},
		{
			Key: "treatment", Doc: "how Karst treats the setting: honoured (takes effect), later (saved, and takes " +
				"effect once the feature is supported), or no effect (only saved and displayed)",
			Value: func(o config.Option) any { return o.Treatment.String() },
		},
		{
			Key: "reason", Doc: "why the setting has no effect or is not supported yet",
			Head: "-", Value: func(o config.Option) any { return o.Reason },
		},
		{Key: "doc", Doc: "description of the setting", Head: "-", Value: func(o config.Option) any { return o.Doc }},
	}
}

func ExplainCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "explain",
		Usage:     "describe settings without connecting to a cluster",
		ArgsUsage: "[KEY...]",
		Description: cmdline.BuildDescription("Shows the description, default and valid values of each specified setting. "+
			"Without a key, lists all settings known to this version of kctl.",
			"kctl config explain retention.ms",
			"kctl config explain -o wide",
			"kctl config explain -o jsonl"),
		Flags:  output.Flags(),
		Action: s.BindAction(configExplain),
	})
}

func configExplain(s *ui.Session, c *cli.Context) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	if p.Format == "schema" {
		return output.PrintJSONKeyDocs(p, optionColumns())
	}
	if c.Args().Len() == 0 {
		var all []config.Option
		for _, scope := range config.Scopes() {
			all = append(all, config.Options(scope)...)
		}
		return output.PrintRows(p, optionColumns(), all)
	}
	var found []config.Option
	for _, name := range c.Args().Slice() {
		before := len(found)
		for _, scope := range config.Scopes() {
			if o, ok := config.Lookup(scope, name); ok {
				found = append(found, o)
			}
		}
		if len(found) == before {
			return &exit.Error{Status: exit.NotFound, Text: "unknown setting " + name + suggestion(name)}
		}
	}
	if p.Format != "table" && p.Format != "wide" {
		return output.PrintRows(p, optionColumns(), found)
	}
	for i, o := range found {
		if i > 0 {
			fmt.Fprintln(s.Out)
		}
		explainOption(s, o)
	}
	return nil
}

func suggestion(name string) string {
	for _, scope := range config.Scopes() {
		if near := config.SuggestOptionName(scope, name); near != "" {
			return "; did you mean " + near + "?"
		}
	}
	return ""
}

func explainOption(s *ui.Session, o config.Option) {
	fmt.Fprintf(s.Out, "%s (%s, %s)\n", o.Name, o.Scope, strings.ToLower(o.Type.String()))
	if o.Doc != "" {
		fmt.Fprintf(s.Out, "  %s\n", o.Doc)
	}
	value := o.Default
	switch {
	case o.Null:
		value = "none"
	case value == "":
		value = "empty"
	}
	fmt.Fprintf(s.Out, "  default        %s\n", value)
	if o.Valid != "" {
		fmt.Fprintf(s.Out, "  valid values   %s\n", o.Valid)
	}
	fmt.Fprintf(s.Out, "  update mode    %s\n", o.Update)
	if o.Treatment != config.SupportFull {
		support := "no effect in Karst"
		if o.Treatment == config.SupportNotImplemented {
			support = "not yet supported by Karst"
		}
		fmt.Fprintf(s.Out, "  support        %s: %s\n", support, o.Reason)
	}
	if len(o.Synonyms) > 0 {
		fmt.Fprintf(s.Out, "  synonyms       %s\n", strings.Join(o.Synonyms, ", "))
	}
}

func configValidateCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[configload.ClassifiedSetting]{
		{Key: "key", Doc: "the setting", Value: func(e configload.ClassifiedSetting) any { return e.Name }},
		{Key: "source", Doc: "file and line", Value: func(e configload.ClassifiedSetting) any { return e.Source }},
		{
			Key: "verdict", Doc: "how Karst treats the setting: honoured (takes effect), not yet (takes effect in a " +
				"later version), no effect (accepted but ignored), unknown, or rejected",
			Value: func(e configload.ClassifiedSetting) any { return e.Class.String() },
		},
		{
			Key: "value", Wide: true, Doc: "the configured value; secrets are hidden",
			Value: func(e configload.ClassifiedSetting) any { return e.Value },
		},
		{Key: "reason", Doc: "why the setting has no effect or is invalid", Value: func(e configload.ClassifiedSetting) any {
			if e.Suggest != "" {
				return strings.TrimPrefix(e.Reason+"; did you mean "+e.Suggest+"?", "; ")
			}
			return e.Reason
		}},
	}
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "validate",
		Usage:     "validate a server.properties file without connecting to a cluster",
		ArgsUsage: "FILE | -",
		Description: cmdline.BuildDescription("Reports whether each setting in the file is supported, has no effect in Karst "+
			"(and why), or is unknown. Exits with status 2 if the broker would not start with this file or, with "+
			"--strict, if the file contains unknown settings.",
			"kctl config validate server.properties",
			"kctl config validate --strict -o json server.properties"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "strict", Usage: "treat unknown settings as errors"},
		}, output.Flags()),
		Action: output.PrintListAction(s, cols, configValidate),
	})
}

func configValidate(s *ui.Session, c *cli.Context) ([]configload.ClassifiedSetting, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "file"); err != nil {
		return nil, err
	}
	loaded, err := configload.Load(configload.Options{
		File: c.Args().First(), Strict: c.Bool("strict"), ValidateOnly: true,
		ReadFile: func(name string) ([]byte, error) {
			if name == "-" {
				return io.ReadAll(s.Stdin())
			}
			return ui.ReadFile(s.Interrupt, name)
		},
	})
	if err != nil {
		err = &exit.Error{Status: exit.Usage, Text: err.Error(), Advice: "run `kctl config explain KEY` to see the " +
			"valid values for a setting"}
	}
	if loaded == nil {
		return nil, err
	}
	launch.PrintWarnings(s, slices.DeleteFunc(loaded.Warnings, func(w configload.Warning) bool { return w.InEntries }))
	return loaded.Entries, err
}
