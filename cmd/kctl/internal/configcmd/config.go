// Package configcmd implements `kctl config`.
package configcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/clustercmd"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/config"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "config",
		Usage: "read, change, explain and check settings of topics, brokers and groups",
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

func ConfigColumns() []output.Column[admin.ConfigRow] {
	return []output.Column[admin.ConfigRow]{
		{Key: "key", Doc: "name of the setting", Value: func(r admin.ConfigRow) any { return r.Key }},
		{
			Key: "value", Doc: "its value; null when there is none or when it is secret", Value: func(r admin.ConfigRow) any { return r.Value },
			Text: func(r admin.ConfigRow) string {
				switch {
				case r.Sensitive:
					return "(hidden)"
				case r.Value == nil:
					return "(null)"
				case *r.Value == "":
					return `""`
				}
				return *r.Value
			},
		},
		{
			Key:   "source",
			Doc:   "default; static (file, environment, flag); dynamic-default (set for all brokers); dynamic (set on this very thing)",
			Value: func(r admin.ConfigRow) any { return admin.SourceName(r.Source) },
		},
		{
			Key: "read_only", Head: "READONLY", Doc: "whether it takes a restart to change it",
			Value: func(r admin.ConfigRow) any { return r.ReadOnly },
		},
		{
			Key: "sensitive", Wide: true, Doc: "whether brokers keep the value to themselves",
			Value: func(r admin.ConfigRow) any { return r.Sensitive },
		},
	}
}

func configGetCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "get",
		Usage:     "show settings and where each comes from",
		ArgsUsage: admin.ResourceUsage + "  [KEY...]",
		Description: cmdline.Describe("",
			"kctl config get topic orders",
			"kctl config get topic orders retention.ms -o go='{{.value}}'",
			"kctl config get broker 1 --changed",
			"kctl config get broker default"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "also the defaults (the default)"},
			&cli.BoolFlag{Name: "changed", Usage: "only explicit settings, no defaults"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, ConfigColumns(), configGet),
	}
}

func configGet(s *ui.Session, c *cli.Context) ([]admin.ConfigRow, error) {
	r, keys, err := admin.ParseResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if len(keys) == 0 {
		keys = nil // an empty list asks for nothing
	}
	rows, err := l.ConfigRows(ctx, r, keys)
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		if !slices.ContainsFunc(rows, func(row admin.ConfigRow) bool { return row.Key == k }) {
			return rows, &exit.Error{
				Status: exit.NotFound, Text: fmt.Sprintf("%s has no setting %s%s", r, k, exit.DidYouMean(k, optionNames(r.Scope()))),
			}
		}
	}
	if c.Bool("changed") {
		rows = slices.DeleteFunc(rows, func(r admin.ConfigRow) bool { return r.Source == kmsg.ConfigSourceDefaultConfig })
	}
	return rows, nil
}

// Alteration is one setting that is changed.
type Alteration struct {
	Resource   admin.Resource
	Key        string
	From, To   *string
	Op         kmsg.IncrementalAlterConfigOp
	statusWord string
}

func AlterationColumns() []output.Column[Alteration] {
	show := func(v *string) string {
		if v == nil {
			return "(default)"
		}
		return *v
	}
	return []output.Column[Alteration]{
		{Key: "resource", Doc: "whose setting it is", Value: func(a Alteration) any { return a.Resource.String() }},
		{Key: "key", Doc: "name of the setting", Value: func(a Alteration) any { return a.Key }},
		{
			Key: "from", Doc: "value before; null when it was not set here", Value: func(a Alteration) any { return a.From },
			Text: func(a Alteration) string { return show(a.From) },
		},
		{
			Key: "to", Doc: "value after; null when it is not set here any more",
			Value: func(a Alteration) any { return a.Resource.Shown(a.Key, a.To) },
			Text:  func(a Alteration) string { return show(a.Resource.Shown(a.Key, a.To)) },
		},
		{Key: "status", Doc: "done; planned with --dry-run", Value: func(a Alteration) any { return a.statusWord }},
	}
}

func configSetCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "set",
		Usage:     "change settings",
		ArgsUsage: admin.ResourceUsage + "  KEY=VALUE...",
		Description: cmdline.Describe("Settings that are not named stay as they are. Values may carry units.",
			"kctl config set topic orders retention.ms=7d max.message.bytes=2MiB",
			"kctl config set broker default log.retention.ms=3d --dry-run",
			"kctl config set broker 1 log.cleaner.threads=2"),
		Flags:  cmdline.FlagSet([]cli.Flag{cmdline.DryRunFlag(), cmdline.NoWaitFlag()}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, AlterationColumns(), configSet),
	}
}

func configSet(s *ui.Session, c *cli.Context) ([]Alteration, error) {
	r, args, err := admin.ParseResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	pairs, err := cmdline.ConfigPairs(args)
	if err != nil {
		return nil, err
	}
	if len(pairs) == 0 {
		return nil, exit.Usagef("missing KEY=VALUE")
	}
	var changes []Alteration
	for _, p := range pairs {
		v := admin.Text(r.Scope(), p.Key, p.Value.(string))
		changes = append(changes, Alteration{Resource: r, Key: p.Key, To: &v, Op: kmsg.IncrementalAlterConfigOpSet})
	}
	return Alter(s, c, changes)
}

func configUnsetCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "unset",
		Usage:     "reset settings to their defaults",
		ArgsUsage: admin.ResourceUsage + "  KEY...",
		Description: cmdline.Describe("",
			"kctl config unset topic orders retention.ms",
			"kctl config unset broker default log.retention.ms --dry-run"),
		Flags:  cmdline.FlagSet([]cli.Flag{cmdline.DryRunFlag(), cmdline.NoWaitFlag()}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, AlterationColumns(), configUnset),
	}
}

func configUnset(s *ui.Session, c *cli.Context) ([]Alteration, error) {
	r, keys, err := admin.ParseResource(c.Args().Slice())
	if err != nil {
		return nil, err
	}
	if len(keys) == 0 {
		return nil, exit.Usagef("missing KEY")
	}
	var changes []Alteration
	for _, k := range keys {
		changes = append(changes, Alteration{Resource: r, Key: k, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	return Alter(s, c, changes)
}

// Alter sends changes to settings of one or more resources and waits until they show.
func Alter(s *ui.Session, c *cli.Context, changes []Alteration) ([]Alteration, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	dry := c.Bool("dry-run")
	seen := map[admin.Resource]bool{}
	for i, a := range changes {
		changes[i].statusWord = cmdline.Status(dry)
		if !seen[a.Resource] {
			seen[a.Resource] = true
			if err := fillOld(ctx, l, a.Resource, changes); err != nil {
				return nil, err
			}
		}
	}
	return AlterConfigs(ctx, l, changes, AlterOptions{Dry: dry, NoWait: c.Bool("no-wait")})
}

// AlterOptions control AlterConfigs. Dry only validates. NoWait returns before the change is visible on all brokers.
type AlterOptions struct{ Dry, NoWait bool }

// AlterConfigs changes settings, and returns those of the resources that were not refused.
func AlterConfigs(ctx context.Context, l *admin.Client, changes []Alteration, o AlterOptions) ([]Alteration, error) {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = o.Dry
	wanted := map[admin.Resource]map[string]*string{}
	var order []admin.Resource
	for _, a := range changes {
		if wanted[a.Resource] == nil {
			wanted[a.Resource] = map[string]*string{}
			order = append(order, a.Resource)
			req.Resources = append(req.Resources, AlterResource(a.Resource, changes))
		}
		wanted[a.Resource][a.Key] = a.To
	}
	if err := clustercmd.CheckLevel(ctx, l, req); err != nil {
		return nil, err
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return nil, err
	}
	failed := map[admin.Resource]bool{}
	err = exit.Each(resp.Resources, func(r kmsg.IncrementalAlterConfigsResponseResource) error {
		if r.ErrorCode == 0 {
			return nil
		}
		res := admin.Resource{Kind: r.ResourceType, Name: r.ResourceName}
		failed[res] = true
		return exit.About(res.String(),
			nameHint(exit.KafkaError(r.ErrorCode, r.ErrorMessage), res.Scope(), slices.Sorted(maps.Keys(wanted[res]))))
	})
	done := slices.DeleteFunc(slices.Clone(changes), func(a Alteration) bool { return failed[a.Resource] })
	if o.Dry || o.NoWait {
		return done, err
	}
	for _, r := range order {
		if failed[r] {
			continue
		}
		if waitErr := l.WaitForConfigs(ctx, r, wanted[r]); waitErr != nil && err == nil {
			err = waitErr
		}
	}
	return done, err
}

func AlterResource(r admin.Resource, changes []Alteration) kmsg.IncrementalAlterConfigsRequestResource {
	res := kmsg.NewIncrementalAlterConfigsRequestResource()
	res.ResourceType, res.ResourceName = r.Kind, r.Name
	for _, a := range changes {
		if a.Resource == r {
			cfg := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
			cfg.Name, cfg.Op, cfg.Value = a.Key, a.Op, a.To
			res.Configs = append(res.Configs, cfg)
		}
	}
	return res
}

// fillOld records the previous values. They stay unset if the user may not describe the resource.
func fillOld(ctx context.Context, l *admin.Client, r admin.Resource, changes []Alteration) error {
	rows, err := l.ConfigRows(ctx, r, nil)
	if err != nil {
		if st, _ := exit.Classify(err); st == exit.Denied {
			return nil
		}
		return err
	}
	for i := range changes {
		for _, row := range rows {
			if changes[i].Resource == r && row.Key == changes[i].Key && row.Source == r.Source() {
				changes[i].From = row.Value
			}
		}
	}
	return nil
}

// nameHint adds a spelling suggestion to the error.
func nameHint(err error, scope config.Scope, keys []string) error {
	for _, k := range keys {
		if _, known := config.Lookup(scope, k); !known && scope != 0 {
			if near := config.Suggest(scope, k); near != "" {
				return &exit.Error{Err: err, Advice: fmt.Sprintf("%s is not known; did you mean %s?", k, near)}
			}
		}
	}
	return err
}

func configListCommand(s *ui.Session) *cli.Command {
	cols := slices.Concat([]output.Column[admin.ConfigRow]{
		{Key: "resource", Doc: "whose setting it is", Value: func(r admin.ConfigRow) any { return r.Resource.String() }},
	}, ConfigColumns())
	return &cli.Command{
		Name:  "list",
		Usage: "list every setting in the cluster that is not a default",
		Description: cmdline.Describe("",
			"kctl config list",
			"kctl config list -o jsonl"),
		Flags:  cmdline.FlagSet(nil, output.Flags(), admin.Flags()),
		Action: output.Listing(s, cols, configList),
	}
}

func configList(s *ui.Session, c *cli.Context) ([]admin.ConfigRow, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, err := l.Topics(ctx, nil, "", true)
	if err != nil {
		return nil, err
	}
	ids, err := l.Brokers(ctx)
	if err != nil {
		return nil, err
	}
	req := admin.Resource{Kind: kmsg.ConfigResourceTypeBroker}.Describe(nil)
	for _, t := range topics {
		req.Resources = append(req.Resources, admin.Resource{Kind: kmsg.ConfigResourceTypeTopic, Name: *t.Topic}.Describe(nil).Resources...)
	}
	resp, err := req.RequestWith(ctx, l.Kafka)
	if err != nil {
		return nil, err
	}
	out, err := admin.RowsOf(resp)
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		rows, err := l.ConfigRows(ctx, admin.Resource{Kind: kmsg.ConfigResourceTypeBroker, Name: fmt.Sprint(id)}, nil)
		if err != nil {
			return nil, err
		}
		out = append(out, rows...)
	}
	return admin.ChangedOnly(out), nil
}

func optionNames(scope config.Scope) []string {
	var names []string
	for _, o := range config.Options(scope) {
		names = append(names, o.Name)
	}
	return names
}
