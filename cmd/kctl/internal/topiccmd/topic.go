// Package topiccmd implements `kctl topic`, which lists, describes, creates, alters, trims, deletes
// and restores topics. Besides a topic's metadata and settings, it reports the topic's size, its
// upload status, and the producers and groups that use it.
package topiccmd

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "topic",
		Usage: "list, create, describe, alter, delete and undelete topics; add partitions; delete records",
		Subcommands: []*cli.Command{
			topicListCommand(s),
			topicCreateCommand(s),
			topicDescribeCommand(s),
			topicAlterCommand(s),
			topicDeleteCommand(s),
			topicUndeleteCommand(s),
			topicAddPartitionsCommand(s),
			topicTrimCommand(s),
		},
	}
}

// topicRow is a topic in a list.
type topicRow struct {
	name            string
	id              string
	internal        bool
	partitions      int
	replication     int
	size            int64 // -1: unknown
	leaderless      int
	underReplicated int
	stale           bool // the two counts above may be out of date
	cleanup         *string
	usage           *ops.TopicUsage // set only by `topic list`, when the output needs it
}

func topicColumns() []output.Column[topicRow] {
	return []output.Column[topicRow]{
		{Key: "name", Doc: "the topic", Value: func(t topicRow) any { return t.name }},
		{
			Key: "id", Wide: true, Doc: "the topic id, which changes if the topic is deleted and recreated",
			Value: func(t topicRow) any { return t.id },
		},
		{Key: "partitions", Right: true, Doc: "number of partitions", Value: func(t topicRow) any { return t.partitions }},
		{
			Key: "replication_factor", Head: "RF", Right: true, Doc: "number of replicas of partition 0",
			Value: func(t topicRow) any { return t.replication },
		},
		output.SizeColumn("size_bytes", "SIZE", "size on disk in bytes, counting only leader replicas; null if the "+
			"size of any partition is unknown",
			func(t topicRow) int64 { return t.size }),
		stateColumn("leaderless", "", "without a leader", func(t topicRow) int { return t.leaderless }),
		stateColumn("under_replicated", "UNDER-REPL", "with out-of-sync replicas",
			func(t topicRow) int { return t.underReplicated }),
		{
			Key: "cleanup_policy", Head: "CLEANUP", Wide: true,
			Doc: "cleanup policy: delete, compact or both; null if the brokers " +
				"do not report it",
			Value: func(t topicRow) any { return t.cleanup },
		},
		{
			Key: "internal", Wide: true, Doc: "whether this is an internal topic",
			Value: func(t topicRow) any { return t.internal },
		},
	}
}

func stateColumn(key, head, which string, count func(topicRow) int) output.Column[topicRow] {
	doc := "number of partitions " + which + "; null if the count is 0 but may be out of date, because there is no " +
		"controller or a broker with a replica does not respond"
	return output.StaleCountColumn(key, head, doc, func(t topicRow) (int, bool) { return count(t), t.stale })
}

func sizeOrNothing(n *int64) string {
	if n == nil {
		return ""
	}
	return humanize.Size(*n)
}

func topicListCommand(s *ui.Session) *cli.Command {
	now := func() time.Time { return s.Now() }
	cols := append(topicColumns(), columnsOf(usageColumns(now), func(t topicRow) *ops.TopicUsage { return t.usage })...)
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "list",
		Usage:     "list topics",
		ArgsUsage: "[TOPIC...]",
		Description: cmdline.BuildDescription("Lists topics with their partition count, replication factor and size. To find "+
			"unused topics, use -o wide, which adds the number of groups and the time of the last write.",
			"kctl topic list -o wide --sort last_write",
			"kctl topic list --regex '^orders' -o wide",
			"kctl topic list --deleted",
			"kctl topic list -o name"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "internal", Usage: "include internal topics"},
			&cli.BoolFlag{Name: "deleted", Usage: "list the deleted topics that can be restored"},
			&cli.StringFlag{Name: "regex", Usage: "list only topics whose name contains a match for `REGEX`"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: func(c *cli.Context) error {
			if c.Bool("deleted") {
				return output.PrintListAction(s, deletedColumns(now), listDeleted)(c)
			}
			return output.PrintListAction(s, cols, listTopics)(c)
		},
	})
}

func listTopics(s *ui.Session, c *cli.Context) ([]topicRow, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, err := l.MatchingTopics(ctx, c.Args().Slice(), c.String("regex"), c.Bool("internal"))
	if err != nil {
		return nil, err
	}
	return listRows(ctx, l, c, topics)
}

// runningReassignments returns the running reassignments, which may explain why a replica is out of
// sync. If the user is not authorized to list them, or if there is no controller, every out-of-sync
// replica counts as under-replicated.
func runningReassignments(ctx context.Context, l *admin.Client,
) map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse {
	ctx, cancel := context.WithTimeout(ctx, min(l.Timeout/4, time.Second))
	defer cancel()
	moving, _ := partitionops.ListReassignments(ctx, l.BestEffort())
	return moving
}

// topicRows adds sizes and configs to the metadata. They are omitted if the user may not read them.
func topicRows(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic, format string) ([]topicRow, error) {
	var rows []topicRow
	sizes := ops.LeaderSizes(ctx, l.OpsClient(), topics)
	if sizes.Denied {
		l.Warn("sizes are not available: Apache Kafka and older versions of Karst require the Describe permission on " +
			"the cluster")
	}
	unresponsive := sizes.Unresponsive
	if len(unresponsive) > 0 {
		l.Warn("%s did not respond; the state of the affected partitions is unknown", health.FormatBrokerIDs(unresponsive))
	}
	hasUnderReplicated := slices.ContainsFunc(partitionops.RowsFromMetadata(topics), partitionops.PartitionRow.UnderReplicated)
	outdated := (hasUnderReplicated || len(unresponsive) > 0) && l.StaleMetadataWarning(ctx) != ""
	var moving map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse
	if hasUnderReplicated && !outdated {
		moving = runningReassignments(ctx, l)
	}
	cleanup := map[string]*string{}
	if hasWideColumns(format) {
		cleanup = cleanupPolicies(ctx, l, topics)
	}
	isUnresponsive := func(id int32) bool { return slices.Contains(unresponsive, id) }
	for _, t := range topics {
		row := topicRow{
			name: *t.Topic, id: ops.TopicID(t.TopicID), internal: t.IsInternal,
			partitions: len(t.Partitions), cleanup: cleanup[*t.Topic],
		}
		row.stale = outdated // also stale if a replica's broker is unresponsive
		for _, p := range partitionops.WithReassignments(partitionops.RowsFromMetadata([]kmsg.MetadataResponseTopic{t}), moving) {
			row.stale = row.stale || slices.ContainsFunc(p.Replicas, isUnresponsive)
			if p.Leader < 0 {
				row.leaderless++
			}
			if p.UnderReplicated() {
				row.underReplicated++
			}
			if p.Partition == 0 {
				row.replication = len(p.OriginalReplicas())
			}
			if n, ok := sizes.Bytes[ops.TopicPartition{Topic: *t.Topic, Partition: p.Partition}]; ok && row.size >= 0 {
				row.size += n
			} else {
				row.size = -1
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func cleanupPolicies(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic) map[string]*string {
	out := map[string]*string{}
	if len(topics) == 0 {
		return out
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, t := range topics {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName, r.ConfigNames = kmsg.ConfigResourceTypeTopic, *t.Topic, []string{"cleanup.policy"}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, ops.BestEffortRequestor(ops.ChunkingRequestor(l.Kafka)))
	if err != nil {
		return out
	}
	for _, r := range resp.Resources {
		for _, c := range r.Configs {
			out[r.ResourceName] = c.Value
		}
	}
	return out
}

// chosenTopics returns the topics that a command is to change: those that are named or match
// --regex. Giving neither does not select all topics.
func chosenTopics(ctx context.Context, l *admin.Client, c *cli.Context) ([]kmsg.MetadataResponseTopic, []string, error) {
	names := slices.Compact(slices.Sorted(slices.Values(c.Args().Slice())))
	regex := c.String("regex")
	switch {
	case len(names) > 0 && regex != "":
		return nil, nil, exit.Usagef("specify topics or --regex, not both")
	case len(names) == 0 && regex == "":
		return nil, nil, exit.Usagef("missing topic")
	case regex != "":
		topics, err := l.MatchingTopics(ctx, nil, regex, false)
		if err == nil {
			topics, err = ops.WithoutInternalTopics(ctx, l.OpsClient(), topics)
		}
		if err == nil && len(topics) == 0 {
			err = &exit.Error{Status: exit.NotFound, Text: "no topic matches " + regex}
		}
		return topics, nil, cmp.Or(err, checkWholeNameMatch(regex, topics))
	}
	resp, err := l.Metadata(ctx, names)
	if err != nil {
		return nil, nil, err
	}
	var missing []string
	var found []kmsg.MetadataResponseTopic
	for _, t := range resp.Topics {
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code:
			missing = append(missing, *t.Topic)
		case t.ErrorCode != 0 && t.ErrorCode != kerr.LeaderNotAvailable.Code:
			return nil, nil, exit.Wrap("topic "+*t.Topic, exit.KafkaError(t.ErrorCode, nil))
		default:
			found = append(found, t)
		}
	}
	slices.Sort(missing)
	slices.SortFunc(found, func(a, b kmsg.MetadataResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
	return found, missing, nil
}

// change is one output row of a command that changes topics, or that would change them without
// --dry-run.
type change struct {
	topic   string
	action  string               // create, delete, ...
	status  string               // done, planned, unchanged
	details output.OrderedObject // keys specific to the action
	clients *topicClients        // of a topic that is deleted
}

func changeColumns(details ...output.Column[change]) []output.Column[change] {
	return slices.Concat([]output.Column[change]{
		{Key: "topic", Doc: "the topic", Value: func(c change) any { return c.topic }},
		{Key: "action", Doc: "the action performed", Value: func(c change) any { return c.action }},
	}, details, []output.Column[change]{
		{
			Key: "status",
			Doc: "done, planned (with --dry-run), unchanged (there was nothing to do) or unconfirmed (the change was " +
				"made, but is not yet visible on every broker)",
			Value: func(c change) any { return c.status },
		},
	})
}

// detailColumn is a column for one key of change.details.
func detailColumn(key, head, doc string, format func(any) string) output.Column[change] {
	get := func(c change) any {
		for _, m := range c.details {
			if m.Key == key {
				return m.Value
			}
		}
		return nil
	}
	col := output.Column[change]{Key: key, Head: head, Doc: doc, Value: get}
	if format != nil {
		col.Right = true
		col.Text = func(c change) string {
			if v := get(c); v != nil {
				return format(v)
			}
			return ""
		}
	}
	return col
}
