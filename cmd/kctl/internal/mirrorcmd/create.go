package mirrorcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/mirrorconfig"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// filterFlags are shorthand flags for the most common mirror settings.
var filterFlags = []struct{ flag, setting, usage string }{
	{"topics", mirror.TopicsInclude, "mirror the topics whose full name matches one of these comma-separated " +
		"`PATTERNS` (default: all)"},
	{"exclude-topics", mirror.TopicsExclude, "exclude the topics that match these `PATTERNS` (default: __.*)"},
	{"groups", mirror.GroupsInclude, "copy the offsets of the groups that match these `PATTERNS` (default: all)"},
	{"exclude-groups", mirror.GroupsExclude, "exclude the groups that match these `PATTERNS`"},
}

func settingFlags() (flags []cli.Flag) {
	for _, f := range filterFlags {
		flags = append(flags, &cli.StringSliceFlag{Name: f.flag, Usage: f.usage})
	}
	return append(flags, sourceFlags()...)
}

func inputWithFilters(s *ui.Session, c *cli.Context) (mirrorconfig.UserSettings, error) {
	g, err := sourceInput(s, c)
	if err == nil {
		err = g.BindDestination(s, c)
	}
	for _, f := range filterFlags {
		if err != nil || !c.IsSet(f.flag) {
			continue
		}
		g.SetFilter(f.setting, strings.Join(c.StringSlice(f.flag), ","))
	}
	return g, err
}

func createCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "create", Usage: "start mirroring topics, group offsets, ACLs and quotas from another cluster",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Creates a mirror that continuously copies a source cluster into this cluster. "+
			"Topics keep their names and offsets, and are read-only in this cluster until the cutover. See "+
			"docs/migration.md.\n\n"+
			"The source cluster can be Apache Kafka 2.1 or later, or Karst. The brokers of this cluster connect to "+
			"the source, so they must be able to reach its advertised addresses. Topics that are created in the "+
			"source later are also mirrored.\n\n"+
			"--dry-run shows what would be copied, what cannot be copied, which permissions are missing on the "+
			"source, and which broker settings in this cluster could cause data loss.",
			"kctl mirror create old --from kafka1:9092 --dry-run",
			`kctl mirror create old --from kafka1:9092 --topics 'shop\..*,clicks'`,
			"kctl mirror create old --mirror-config mm2.properties"),
		Flags: cmdline.JoinFlags(settingFlags(), []cli.Flag{cmdline.NoWaitFlag()},
			output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintReportAction(s, planColumns(), create, printPlan),
	})
}

// plan describes the topics that a new mirror will copy.
type plan struct {
	kctlmsg.MirrorPlan
	name, source, status string
}

type plannedTopic struct {
	Name       string  `json:"name"`
	Partitions int     `json:"partitions"`
	Records    *int64  `json:"records"`
	Bytes      *int64  `json:"size_bytes"`
	Action     string  `json:"action"`
	Reason     *string `json:"reason"`
}

func (p plan) topics() []plannedTopic {
	rows := []plannedTopic{}
	for _, t := range p.Topics {
		action := "copy"
		if t.RejectReason != "" {
			action = "refuse"
		} else if t.Adopted {
			action = "adopt"
		}
		rows = append(rows,
			plannedTopic{
				t.Name, t.Partitions, output.NilIfNegative(t.Records), output.NilIfNegative(t.Bytes), action, output.NilIfEmpty(t.RejectReason),
			})
	}
	return rows
}

func planColumns() []output.Column[plan] {
	return []output.Column[plan]{
		{Key: "name", Doc: "mirror name", Value: func(p plan) any { return p.name }},
		{Key: "status", Doc: "planned, done or failed", Value: func(p plan) any { return p.status }},
		{Key: "source", Doc: "bootstrap addresses of the source cluster", Value: func(p plan) any { return p.source }},
		{Key: "source_cluster_id", Doc: "ID of the source cluster", Value: func(p plan) any { return p.SourceID }},
		{
			Key: "topics", Value: func(p plan) any { return p.topics() },
			Doc: "for each topic: name, partitions, records (counted as offsets, including gaps), size_bytes (null " +
				"if unknown), action (copy, adopt or refuse) and reason (why the topic cannot be mirrored)",
		},
		{Key: "groups", Doc: "number of groups whose offsets are copied", Value: func(p plan) any { return p.Groups }},
		{Key: "acls", Doc: "number of ACLs that are copied", Value: func(p plan) any { return p.ACLs }},
		{Key: "quotas", Doc: "number of quotas that are copied", Value: func(p plan) any { return p.Quotas }},
		{
			Key: "users_to_create", Doc: "source users that do not exist in this cluster",
			Value: func(p plan) any { return output.EmptyIfNil(p.UsersToCreate) },
		},
		{
			Key: "notes", Doc: "notes about what the mirror does not copy, each with kind (uncopied, warning, " +
				"missing-right, skipped, access or users), topic, group and text",
			Value: func(p plan) any { return output.EmptyIfNil(mirrorops.NotMirroredNotes(p.MirrorMetadata)) },
		},
		missingColumn(func(p plan) []kctlmsg.UnmirroredItem { return p.Missing }),
	}
}

func create(s *ui.Session, c *cli.Context) (*plan, error) {
	name, err := mirrorName(c)
	if err != nil {
		return nil, err
	}
	g, err := inputWithFilters(s, c)
	if err != nil {
		return nil, err
	}
	settings, err := g.SettingsForCreate(s)
	if err != nil {
		return nil, err
	}
	_, m, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	targets := clientauth.SplitBootstrapServers(g.Target)
	if len(targets) > 0 && !slices.ContainsFunc(targets, func(t string) bool { return slices.Contains(m.Seeds, t) }) {
		s.Warn("using %s as the destination cluster, although the configuration file specifies %s as the target; use "+
			"-b to select a different destination",
			strings.Join(m.Seeds, ","), g.Target)
	}
	p := &plan{name: name, source: settings[clientauth.SettingBootstrapServers]}
	p.status, err = cmdline.RunChange(s, c, m.Client, ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		p.MirrorPlan, err = m.Create(ctx, kctlmsg.CreateMirrorRequest{Name: name, Settings: settings, DryRun: dry})
		return err
	}, func(ctx context.Context) error { return m.WaitForTopics(ctx, p.MirrorPlan) }))
	switch {
	case len(p.Topics) > 0:
	case p.status == ops.ChangeFailed:
		return nil, err
	default:
		s.Warn("no source topics match yet; a pattern must match the full topic name, and the mirror's user needs " +
			"the Describe permission on the source topics")
	}
	return p, err
}

func printPlan(s *ui.Session, printer *output.Printer, p plan) error {
	type row = plannedTopic
	if len(p.Topics) > 0 {
		err := output.PrintTable(printer, []output.Column[row]{
			{Key: "topic", Value: func(t row) any { return t.Name }},
			{Key: "partitions", Right: true, Value: func(t row) any { return t.Partitions }},
			{Key: "records", Right: true, Text: func(t row) string { return output.FormatOrUnknown(t.Records, humanize.Number) }},
			{Key: "size", Right: true, Text: func(t row) string { return output.FormatOrUnknown(t.Bytes, humanize.Size) }},
			{Key: "action", Text: row.actionText},
		}, p.topics())
		if err != nil {
			return err
		}
	}
	if err := printNotes(s, otherOmissions(p.MirrorMetadata, p.Missing), printer.Format == "wide"); err != nil {
		return err
	}
	for _, line := range missingLines(p.Missing) {
		fmt.Fprintln(s.Out, line)
	}
	switch p.status {
	case "planned":
		alters := func(m kctlmsg.UnmirroredItem) bool { return strings.HasPrefix(m.Command, "kctl mirror alter") }
		if slices.ContainsFunc(p.Missing, alters) {
			fmt.Fprintln(s.Out, "you can also pass the -c settings suggested above to `kctl mirror create`")
		}
		fmt.Fprintf(s.Out, "mirror %s would copy %s; nothing was changed\n", p.name, p.total())
	case "done":
		fmt.Fprintf(s.Out, "mirror %s is copying %s\nfollow it with: kctl mirror status %[1]s --watch\n",
			humanize.ShellQuote(p.name), p.total())
	}
	return nil
}

func (t plannedTopic) actionText() string {
	switch t.Action {
	case "refuse":
		return "refuse: " + *t.Reason
	case "adopt":
		return "adopt: the topic already exists in this cluster and becomes read-only"
	}
	return t.Action
}

func (p plan) total() string {
	var topics, partitions int
	var bytes int64
	size := humanize.Size
	for _, t := range p.Topics {
		if t.RejectReason != "" {
			continue
		}
		topics, partitions, bytes = topics+1, partitions+t.Partitions, bytes+max(0, t.Bytes)
		if t.Bytes < 0 {
			size = func(int64) string { return "size unknown" }
		}
	}
	return fmt.Sprintf("%s (%s, %s), %s from %s",
		humanize.Count(topics, "topic"), humanize.Count(partitions, "partition"), size(bytes),
		groupsACLsQuotasText(p.MirrorMetadata), ui.EscapeControlChars(p.source))
}

// settingChange is one row of `kctl mirror alter`.
type settingChange struct{ setting, from, to, status string }

func alterCommand(s *ui.Session) *cli.Command {
	type row = settingChange
	columns := []output.Column[row]{
		{Key: "setting", Doc: "setting name", Value: func(r row) any { return r.setting }},
		{
			Key: "previous", Doc: "the previous value; null if it was not set",
			Value: func(r row) any { return output.NilIfEmpty(r.from) },
			Text:  func(r row) string { return settingText(r.from) },
		},
		{
			Key: "value", Doc: "the new value; null if the setting is removed",
			Value: func(r row) any { return output.NilIfEmpty(r.to) },
			Text:  func(r row) string { return settingText(r.to) },
		},
		{Key: "status", Doc: "planned or done", Value: func(r row) any { return r.status }},
	}
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "alter", Usage: "change what a mirror copies, or how it connects to the source cluster", ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Changes a mirror's filters or connection settings. A new list of patterns "+
			"replaces the existing list.\n\n"+
			"An empty list of patterns is rejected if it would make the mirror copy more than before. Use .* to "+
			"match all names, or ^$ to match none.\n\n"+
			"-c KEY= removes a connection setting. If you change the address, TLS settings or credentials, you must "+
			"specify the secrets again. The source must remain the same cluster.",
			`kctl mirror alter old --topics 'shop\..*,clicks,invoices'`,
			"kctl mirror alter old --exclude-groups 'console-consumer-.*' --dry-run",
			"kctl mirror alter old --mirror-config source.properties"),
		Flags:  cmdline.JoinFlags(settingFlags(), nil, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns, alter),
	})
}

func alter(s *ui.Session, c *cli.Context) ([]settingChange, error) {
	g, err := inputWithFilters(s, c)
	if err != nil {
		return nil, err
	}
	if len(g.Connection)+len(g.Filters) == 0 {
		return nil, exit.Usagef("nothing to change; specify --topics, --from, --mirror-config or -c KEY=VALUE")
	}
	name, m, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	ctx, cancel := context.WithTimeout(c.Context, m.Timeout)
	defer cancel()
	before, err := m.Status(ctx, name, false)
	if err != nil {
		return nil, err
	}
	q := kctlmsg.ChangeMirrorRequest{Name: name, Action: kctlmsg.MirrorActionAlter}
	if q.Settings, err = g.SettingsForUpdate(s, before.Settings); err != nil {
		return nil, err
	}
	var changed kctlmsg.ChangeMirrorResponse
	status, err := cmdline.RunChange(s, c, m.Client, m.ActionChange(q, &changed))
	if err != nil {
		return nil, err
	}
	reportNotes(s, changed.Notes)
	var rows []settingChange
	shown := clientauth.Settings(q.Settings).Redacted()
	for _, setting := range slices.Sorted(maps.Keys(shown)) {
		if q.Settings[setting] == "" {
			shown[setting] = ""
		}
		if from := before.Settings[setting]; q.Settings[setting] != from {
			rows = append(rows, settingChange{setting, from, shown[setting], status})
		}
	}
	return rows, nil
}
