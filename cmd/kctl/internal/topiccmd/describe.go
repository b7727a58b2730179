package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/configview"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// topicDetail is everything about one topic. The json tags of its parts are the keys that users see.
type topicDetail struct {
	topicRow
	configs    []ops.ConfigRow
	configsErr error // why the settings are unknown
	partitions []partitionDetail
	mirror     *mirrorops.ReadOnlyTopic
	archive    *kctlmsg.ArchivedTopic
	clients    *topicClients
	minISR     string // the effective min.insync.replicas; empty if unknown
	retention  string // see retentionText
}

type partitionDetail struct {
	Partition   int32   `json:"partition"`
	Leader      int32   `json:"leader"`
	LeaderEpoch int32   `json:"leader_epoch"`
	Replicas    []int32 `json:"replicas"`
	ISR         []int32 `json:"isr"`
	ELR         []int32 `json:"elr"`
	Offline     []int32 `json:"offline_replicas"`
	Start       *int64  `json:"start"`
	Stable      *int64  `json:"stable_end"`
	End         *int64  `json:"end"`
	Size        *int64  `json:"size_bytes"`
	LastWrite   *string `json:"last_timestamp"`
	lastMillis  int64
}

func topicDetailColumns() []output.Column[topicDetail] {
	var cols []output.Column[topicDetail]
	for _, c := range topicColumns() {
		cols = append(cols, output.Column[topicDetail]{Key: c.Key, Doc: c.Doc, Value: func(t topicDetail) any { return c.Value(t.topicRow) }})
	}
	cols = append(cols,
		output.Column[topicDetail]{
			Key: "configs", Doc: "settings that are explicitly set, as names and values",
			Value: func(t topicDetail) any {
				o := output.OrderedObject{}
				for _, r := range t.configs {
					o = append(o, output.Field{Key: r.Key, Value: r.Value})
				}
				return o
			},
		},
		output.Column[topicDetail]{
			Key: "partition_details",
			Doc: "for each partition: partition, leader (-1 if there is none), leader_epoch, replicas, isr, elr (eligible " +
				"leader replicas; null if unknown), offline_replicas, start, stable_end (last stable offset), end, " +
				"size_bytes, last_timestamp",
			Value: func(t topicDetail) any { return t.partitions },
		},
		output.Column[topicDetail]{
			Key: "mirror", Doc: "for a read-only mirror topic, the mirror's name and state; null for other topics, " +
				"or if you are not authorized to see the mirror",
			Value: func(t topicDetail) any { return t.mirror },
		},
		archiveColumn(),
	)
	cols = append(cols, clientsColumns(func(t topicDetail) *topicClients { return t.clients })...)
	return append(cols, output.Column[topicDetail]{
		Key: "configs_missing", Doc: "why the settings are unknown; null if they are known",
		Value: func(t topicDetail) any { return output.NilIfEmpty(t.configsMissing()) },
	})
}

func topicDescribeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "describe",
		Usage:     "show topics in detail",
		ArgsUsage: "TOPIC...",
		Description: cmdline.BuildDescription("Shows a summary of each topic, its producers and groups, its non-default "+
			"settings and its partitions. If a topic has more than 12 partitions, only 12 are listed; offline and "+
			"under-replicated partitions are chosen first. Use --partitions to show only the summary and all "+
			"partitions, or --configs to show only the summary and the settings.",
			"kctl topic describe orders",
			"kctl topic describe orders --partitions",
			"kctl topic describe orders -o 'go={{.name}} {{.partitions}}'"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "partitions", Usage: "list each partition"},
			&cli.BoolFlag{Name: "configs", Usage: "list the topic's non-default settings"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: s.BindAction(topicDescribe),
	})
}

func topicDescribe(s *ui.Session, c *cli.Context) error {
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return err
	}
	if p.Format == "schema" {
		return output.PrintJSONKeyDocs(p, topicDetailColumns())
	}
	if err := cmdline.CheckArgCount(c, 1, -1, "topic"); err != nil {
		return err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return err
	}
	defer closeClient()
	details, err := topicDetails(ctx, l, slices.Compact(slices.Sorted(slices.Values(c.Args().Slice()))))
	if err != nil {
		return err
	}
	if p.Format != "table" && p.Format != "wide" {
		p.Single = len(details) == 1 && (p.Format == "json" || p.Format == "yaml")
		return output.PrintRows(p, topicDetailColumns(), details)
	}
	for i, d := range details {
		if i > 0 {
			fmt.Fprintln(s.Out)
		}
		ui.PrintItems(s, d.summary())
		printArchive(s, d.archive)
		columns := append(partitionColumns(s.Now()), archivedPartitionColumns(d.archive)...)
		if c.Bool("configs") {
			if err := d.printConfigs(p); err != nil {
				return err
			}
		}
		if c.Bool("partitions") {
			if err := output.PrintRows(p, columns, d.partitions); err != nil {
				return err
			}
		}
		if !c.Bool("configs") && !c.Bool("partitions") {
			d.clients.print(p, s.Now(), !d.internal && d.mirror == nil)
			d.printConfigLines(p)
			if err := d.printSomePartitions(p, columns); err != nil {
				return err
			}
		}
	}
	return nil
}

func topicDetails(ctx context.Context, l *admin.Client, names []string) ([]topicDetail, error) {
	topics, err := l.Topics(ctx, names, true)
	if err != nil {
		return nil, err
	}
	rows, err := topicRows(ctx, l, topics, "json")
	if err != nil {
		return nil, err
	}
	facts := loadPartitionFacts(ctx, l, topics)
	mirrorTopics := mirrorops.ReadOnlyTopics(ctx, l.OpsClient())
	clients := loadClients(ctx, l, topics)
	var out []topicDetail
	for i, t := range topics {
		d := topicDetail{topicRow: rows[i], clients: clients[*t.Topic]}
		if c, ok := mirrorTopics[*t.Topic]; ok {
			d.mirror = &c
		}
		if d.configs, d.configsErr = l.BestEffort().ConfigRows(ctx, ops.TopicResource(*t.Topic), nil); d.configsErr != nil {
			d.configs = nil
		}
		for _, p := range t.Partitions {
			d.partitions = append(d.partitions, facts.detailOf(*t.Topic, p))
		}
		d.archive = archiveOf(ctx, l, *t.Topic, d.configs)
		settings := map[string]string{}
		for _, r := range d.configs {
			settings[r.Key] = output.StringOrEmpty(r.Value)
		}
		d.minISR = settings[config.MinInsyncReplicas]
		d.retention, d.configs = retentionText(settings), ops.OverriddenConfigRows(d.configs)
		out = append(out, d)
	}
	return out, nil
}

// partitionFacts combines several responses about partitions. Unresponsive brokers leave gaps.
type partitionFacts struct {
	start, stable, end kadm.ListedOffsets
	last               map[ops.TopicPartition]int64
	elr                map[ops.TopicPartition][]int32
	sizes              map[ops.TopicPartition]int64
}

func loadPartitionFacts(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic) partitionFacts {
	var names []string
	for _, t := range topics {
		names = append(names, *t.Topic)
	}
	var f partitionFacts
	if len(names) == 0 {
		return f
	}
	_ = ops.RunUnlessQuorumLost(ctx, l.OpsClient(), "the offsets are", func(ctx context.Context) (err error) {
		f.start, err = ops.RetryIfBrokerUnreachable(ctx, l.OpsClient(), func() (kadm.ListedOffsets, error) {
			return ops.RequestInChunks(ctx, l.Admin.ListStartOffsets, names)
		})
		return err
	})
	f.stable, _ = ops.RequestInChunks(ctx, l.Admin.ListCommittedOffsets, names)
	f.end, _ = ops.RequestInChunks(ctx, l.Admin.ListEndOffsets, names)
	f.last = l.MaxTimestamps(ctx, names...)
	f.elr = l.EligibleLeaders(ctx, names)
	f.sizes = ops.LeaderSizes(ctx, l.OpsClient(), topics).Bytes // topicRows warns of missing sizes
	return f
}

func (f partitionFacts) detailOf(topic string, p kmsg.MetadataResponseTopicPartition) partitionDetail {
	d := partitionDetail{
		Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
		Replicas: output.EmptyIfNil(p.Replicas), ISR: output.EmptyIfNil(p.ISR), Offline: output.EmptyIfNil(p.OfflineReplicas),
		lastMillis: -1,
	}
	offset := func(l kadm.ListedOffsets) *int64 {
		if o, ok := l.Lookup(topic, p.Partition); ok && o.Err == nil {
			return &o.Offset
		}
		return nil
	}
	d.Start, d.Stable, d.End = offset(f.start), offset(f.stable), offset(f.end)
	tp := ops.TopicPartition{Topic: topic, Partition: p.Partition}
	if n, ok := f.sizes[tp]; ok {
		d.Size = &n
	}
	if ms, ok := f.last[tp]; ok {
		text := humanize.Timestamp(ms)
		d.LastWrite, d.lastMillis = &text, ms
	}
	if f.elr != nil {
		d.ELR = output.EmptyIfNil(f.elr[tp])
	}
	return d
}

// summary returns the facts that describe a topic in one line.
func (d topicDetail) summary() []string {
	partitions := strings.ReplaceAll(humanize.Count(d.topicRow.partitions, "partition"), ",", "") // scripts read it
	parts := []string{d.name, "id " + d.id, partitions, fmt.Sprintf("rf %d", d.replication)}
	if d.minISR != "" {
		parts = append(parts, "min.insync "+d.minISR)
	}
	if d.cleanup != nil {
		parts = append(parts, *d.cleanup)
	}
	if d.size >= 0 {
		parts = append(parts, humanize.Size(d.size))
	}
	if d.internal {
		parts = append(parts, "internal")
	}
	if d.mirror != nil {
		parts = append(parts, fmt.Sprintf("read-only (mirror %s, %s)", d.mirror.Mirror, d.mirror.State))
	}
	if d.leaderless < 0 {
		parts = append(parts, "state unknown")
	}
	if d.leaderless > 0 {
		parts = append(parts, fmt.Sprintf("%d WITHOUT LEADER", d.leaderless))
	}
	if d.underReplicated > 0 {
		parts = append(parts, fmt.Sprintf("%d under-replicated", d.underReplicated))
	}
	if d.retention != "" {
		parts = append(parts, d.retention)
	}
	return parts
}

func (d topicDetail) printConfigs(p *output.Printer) error {
	if d.configsErr != nil {
		d.printConfigLines(p)
		return nil
	}
	if len(d.configs) == 0 {
		_, err := fmt.Fprintln(p.W, "all settings have their default values")
		return err
	}
	return output.PrintRows(p, configview.ConfigColumns(), d.configs)
}

// configsMissing returns the reason why the settings are unknown, or "" if they are known.
func (d topicDetail) configsMissing() string {
	switch {
	case d.configsErr == nil:
		return ""
	case operr.IsDenied(d.configsErr):
		return "you do not have the DescribeConfigs permission on this topic"
	}
	return operr.Text(d.configsErr)
}

// printConfigLines prints a line for each non-default setting.
func (d topicDetail) printConfigLines(p *output.Printer) {
	switch {
	case d.configsErr != nil:
		fmt.Fprintln(p.W, "configs: unknown:", ui.EscapeControlChars(d.configsMissing()))
	case len(d.configs) == 0:
		fmt.Fprintln(p.W, "configs: all settings have their default values")
	}
	for _, r := range d.configs {
		fmt.Fprintln(p.W, "config", ui.EscapeControlChars(r.Key+"="+output.StringOrEmpty(r.Value)))
	}
}

// maxListedPartitions is the number of partitions that a topic's overview lists without -o wide.
const maxListedPartitions = 12

func (d topicDetail) printSomePartitions(p *output.Printer, columns []output.Column[partitionDetail]) error {
	shown := d.partitions
	if p.Format != "wide" {
		shown = leastHealthy(shown, maxListedPartitions)
	}
	if err := output.PrintRows(p, columns, shown); err != nil {
		return err
	}
	if more := len(d.partitions) - len(shown); more > 0 {
		fmt.Fprintf(p.W, "partitions: %d more; use --partitions to list all\n", more)
	}
	return nil
}

// leastHealthy selects up to n partitions, and returns them in numerical order. It prefers those
// without a leader, and then those with replicas that are out of sync.
func leastHealthy(all []partitionDetail, n int) []partitionDetail {
	health := func(p partitionDetail) int {
		if p.Leader < 0 {
			return math.MinInt
		}
		return len(p.ISR) - len(p.Replicas)
	}
	byNumber := func(a, b partitionDetail) int { return cmp.Compare(a.Partition, b.Partition) }
	worstFirst := slices.SortedFunc(slices.Values(all), func(a, b partitionDetail) int {
		return cmp.Or(cmp.Compare(health(a), health(b)), byNumber(a, b))
	})
	return slices.SortedFunc(slices.Values(worstFirst[:min(n, len(all))]), byNumber)
}

func partitionColumns(now time.Time) []output.Column[partitionDetail] {
	number := func(n *int64) string {
		if n == nil {
			return ""
		}
		return fmt.Sprint(*n)
	}
	return []output.Column[partitionDetail]{
		{Key: "partition", Head: "P", Right: true, Value: func(p partitionDetail) any { return p.Partition }},
		{Key: "leader", Right: true, Value: func(p partitionDetail) any { return p.Leader }, Text: func(p partitionDetail) string {
			if p.Leader < 0 {
				return "none"
			}
			return fmt.Sprint(p.Leader)
		}},
		{Key: "leader_epoch", Head: "EPOCH", Right: true, Value: func(p partitionDetail) any { return p.LeaderEpoch }},
		{
			Key: "replicas", Value: func(p partitionDetail) any { return p.Replicas },
			Text: func(p partitionDetail) string { return output.JoinInts(p.Replicas) },
		},
		{Key: "isr", Value: func(p partitionDetail) any { return p.ISR }, Text: func(p partitionDetail) string { return output.JoinInts(p.ISR) }},
		{Key: "elr", Value: func(p partitionDetail) any { return p.ELR }, Text: func(p partitionDetail) string { return output.JoinInts(p.ELR) }},
		{
			Key: "start", Right: true, Value: func(p partitionDetail) any { return p.Start },
			Text: func(p partitionDetail) string { return number(p.Start) },
		},
		{
			Key: "stable_end", Head: "LSO", Right: true, Value: func(p partitionDetail) any { return p.Stable },
			Text: func(p partitionDetail) string { return number(p.Stable) },
		},
		{
			Key: "end", Right: true, Value: func(p partitionDetail) any { return p.End },
			Text: func(p partitionDetail) string { return number(p.End) },
		},
		{
			Key: "size_bytes", Head: "SIZE", Right: true, Value: func(p partitionDetail) any { return p.Size },
			Text: func(p partitionDetail) string { return sizeOrNothing(p.Size) },
		},
		{
			Key: "last_timestamp", Head: "LAST RECORD", Value: func(p partitionDetail) any { return p.LastWrite },
			Text: func(p partitionDetail) string {
				if p.lastMillis < 0 {
					return ""
				}
				return units.FormatAgo(time.UnixMilli(p.lastMillis), now)
			},
		},
	}
}

// retentionText describes how long a topic with these settings retains records. It is empty if the
// user is not authorized to see the settings.
func retentionText(settings map[string]string) string {
	policy, known := settings["cleanup.policy"]
	if !known {
		return ""
	}
	text := "keeps records"
	if strings.Contains(policy, "compact") {
		text = "keeps the last record of each key"
	}
	limit := func(name string) string {
		if !strings.Contains(policy, "delete") || strings.HasPrefix(settings[name], "-") {
			return ""
		}
		return ops.TopicResource("").Explain(name, settings[name]).Display
	}
	age, size := limit("retention.ms"), limit("retention.bytes")
	if age != "" {
		text += " for " + age
	}
	if size != "" {
		text += " up to " + size + " per partition"
	} else if age == "" {
		text += " forever"
	}
	return text
}
