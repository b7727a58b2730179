// Package configcmd implements `kctl config`. The get, set, unset and list commands work on the
// settings of a running cluster. The explain and validate commands use the built-in setting
// definitions, and need no cluster.
package configcmd

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/configview"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "config",
		Usage: "view, change, explain and validate topic, broker and group settings",
		Subcommands: []*cli.Command{
			configGetCommand(s),
			configSetCommand(s),
			configUnsetCommand(s),
			configListCommand(s),
			ExplainCommand(s),
			configValidateCommand(s),
		},
	}
}

func configGetCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "get",
		Aliases:   []string{"describe"},
		Usage:     "show settings and the source of each value",
		ArgsUsage: admin.ConfigResourceUsage + "  [KEY...]",
		Description: cmdline.BuildDescription("Shows the settings of a topic, broker, group or client metrics subscription, "+
			"with the source of each value. Specify keys to show only those settings.",
			"kctl config get topic orders",
			"kctl config get topic orders retention.ms -o go='{{.value}}'",
			"kctl config get broker 1 --changed",
			"kctl config get broker default"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "show all settings, whether explicitly set or not (the default)"},
			&cli.BoolFlag{Name: "changed", Usage: "show only settings that are explicitly set"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, configview.ConfigColumns(), configGet),
	})
}

func configGet(s *ui.Session, c *cli.Context) ([]ops.ConfigRow, error) {
	r, keys, err := admin.ParseConfigResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if len(keys) == 0 {
		keys = nil // an empty list would select no settings
	}
	rows, err := l.ConfigRows(ctx, r, keys)
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		if !slices.ContainsFunc(rows, func(row ops.ConfigRow) bool { return row.Key == k }) {
			return rows, noSuchSetting(r, k)
		}
	}
	if c.Bool("changed") {
		rows = slices.DeleteFunc(rows, func(r ops.ConfigRow) bool { return r.Source == kmsg.ConfigSourceDefaultConfig })
	}
	return rows, nil
}

// noSuchSetting returns the error for a key that is not among a resource's settings. The
// cluster-wide broker default lists only the settings that are explicitly set on it.
func noSuchSetting(r ops.ConfigResource, key string) error {
	known := optionNames(r.Scope())
	hint := exit.DidYouMean(key, known)
	if slices.Contains(known, key) {
		hint = ""
		if r.Name == "" {
			hint = fmt.Sprintf("; it is not set cluster-wide, so use `kctl config get broker ID %s` to see a broker's value",
				humanize.ShellQuote(key))
		}
	}
	return &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("%s has no setting %s%s", r, key, hint)}
}

func configSetCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "set",
		Usage:     "change settings",
		ArgsUsage: admin.ConfigResourceUsage + "  KEY=VALUE...",
		Description: cmdline.BuildDescription("Changes the specified settings of a topic, broker, group or client metrics "+
			"subscription, and leaves all other settings unchanged. Values may include units, such as 7d or 2MiB.",
			"kctl config set topic orders retention.ms=7d max.message.bytes=2MiB",
			"kctl config set broker default log.retention.ms=3d --dry-run",
			"kctl config set broker 1 log.cleaner.threads=2"),
		Flags:  cmdline.JoinFlags([]cli.Flag{cmdline.NoWaitFlag()}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, configview.AlterationColumns(), configSet),
	})
}

func configSet(s *ui.Session, c *cli.Context) ([]ops.ConfigAlteration, error) {
	r, args, err := admin.ParseConfigResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	pairs, err := cmdline.ParseConfigPairs(args)
	if err != nil {
		return nil, err
	}
	if len(pairs) == 0 {
		return nil, exit.Usagef("missing KEY=VALUE")
	}
	var changes []ops.ConfigAlteration
	for _, p := range pairs {
		v := ops.ToKafkaConfigValue(r.Scope(), p.Key, p.Value.(string))
		changes = append(changes, ops.ConfigAlteration{Resource: r, Key: p.Key, To: &v, Op: kmsg.IncrementalAlterConfigOpSet})
	}
	return configview.AlterConfigs(s, c, changes)
}

func configUnsetCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name:      "unset",
		Usage:     "reset settings to their defaults",
		ArgsUsage: admin.ConfigResourceUsage + "  KEY...",
		Description: cmdline.BuildDescription("Removes the specified settings from a topic, broker, group or client metrics "+
			"subscription, so that the inherited or default values apply.",
			"kctl config unset topic orders retention.ms",
			"kctl config unset broker default log.retention.ms --dry-run"),
		Flags:  cmdline.JoinFlags([]cli.Flag{cmdline.NoWaitFlag()}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, configview.AlterationColumns(), configUnset),
	})
}

func configUnset(s *ui.Session, c *cli.Context) ([]ops.ConfigAlteration, error) {
	r, keys, err := admin.ParseConfigResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	if len(keys) == 0 {
		return nil, exit.Usagef("missing KEY")
	}
	var changes []ops.ConfigAlteration
	for _, k := range keys {
		changes = append(changes, ops.ConfigAlteration{Resource: r, Key: k, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	return configview.AlterConfigs(s, c, changes)
}

func configListCommand(s *ui.Session) *cli.Command {
	cols := slices.Concat([]output.Column[ops.ConfigRow]{
		{
			Key: "resource", Doc: "the resource that the setting belongs to",
			Value: func(r ops.ConfigRow) any { return r.Resource.String() },
		},
	}, configview.ConfigColumns())
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "list",
		Usage: "list all non-default settings in the cluster",
		Description: cmdline.BuildDescription("Lists every setting in the cluster that is explicitly set, with the resource "+
			"that it belongs to.",
			"kctl config list",
			"kctl config list -o jsonl"),
		Flags:  cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, cols, configList),
	})
}

func configList(s *ui.Session, c *cli.Context) ([]ops.ConfigRow, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, err := l.Topics(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	ids, err := l.Brokers(ctx)
	if err != nil {
		return nil, err
	}
	req := ops.ConfigResource{Kind: kmsg.ConfigResourceTypeBroker}.DescribeRequest(nil)
	for _, t := range topics {
		req.Resources = append(req.Resources,
			ops.ConfigResource{Kind: kmsg.ConfigResourceTypeTopic, Name: *t.Topic}.DescribeRequest(nil).Resources...)
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return nil, err
	}
	out, err := ops.ConfigRowsOf(resp)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		rows, err := l.ConfigRows(ctx, ops.ConfigResource{Kind: kmsg.ConfigResourceTypeBroker, Name: fmt.Sprint(id)}, nil)
		if err != nil {
			return nil, err
		}
		out = append(out, rows...)
	}
	return ops.OverriddenConfigRows(out), nil
}

func optionNames(scope config.Scope) []string {
	var names []string
	for _, o := range config.Options(scope) {
		names = append(names, o.Name)
	}
	return names
}
