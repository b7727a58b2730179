package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func topicDeleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "delete",
		Usage:     "delete topics and their records",
		ArgsUsage: "TOPIC... | --regex REGEX",
		Description: cmdline.BuildDescription("Deletes topics and all their records. The command asks for confirmation; use "+
			"--yes in scripts, or --dry-run to preview.\n\n"+
			"kctl topic undelete can restore a deleted topic for karst.delete.grace (a day by default). --purge erases "+
			"the records from the brokers' disks immediately instead. It also accepts the name or id of a topic that "+
			"is already deleted.\n\n"+
			"--regex matches any part of a topic name, so 'test-' selects both test-1 and latest-orders. Use "+
			"'^test-' to match only at the start.\n\n"+
			"As a safeguard, a pattern that ends in .* or can match an empty string must match the whole name of "+
			"every topic that it selects. Otherwise, the command fails and deletes nothing. For example, 'test-.*' "+
			"is rejected if the topic latest-orders exists.\n\n"+
			"--regex never selects internal topics, _schemas, or the built-in schema registry's topic.",
			"kctl topic delete orders",
			"kctl topic delete --regex '^test-' --dry-run",
			"kctl topic delete orders --purge",
			"kctl topic delete orders --yes --if-exists"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "regex", Usage: "delete all topics whose name contains a match for `REGEX`, except " +
				"internal topics"},
			&cli.BoolFlag{Name: "if-exists", Usage: "do not fail if a topic does not exist"},
			&cli.BoolFlag{Name: "purge", Usage: "erase the records immediately, so that the topics cannot be restored"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, append(changeColumns(
			detailColumn("partitions", "", "number of partitions", output.PlainText),
			detailColumn("size_bytes", "SIZE", "size on disk in bytes, counting only leader replicas", sizeText),
			archivedDetail(),
		), clientsColumns(func(c change) *topicClients { return c.clients })...), topicDelete),
	})
}

// archivedDetail returns the column about a topic's data in the object store. The default table
// leaves it out, since most clusters have no object store.
func archivedDetail() output.Column[change] {
	c := detailColumn("archived_bytes", "ARCHIVED", "size in the object store in bytes, for a tiered topic", sizeText)
	c.Wide = true
	return c
}

func sizeText(v any) string { return humanize.Size(v.(int64)) }

func topicDelete(s *ui.Session, c *cli.Context) ([]change, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if c.Bool("purge") {
		return topicPurge(ctx, l, c)
	}
	topics, missing, err := chosenTopics(ctx, l, c)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 && !c.Bool("if-exists") {
		return nil, exit.ForEach(missing, ops.MissingTopicError)
	}
	if len(topics) == 0 {
		return unchangedRows(missing, "delete"), nil
	}
	rows, err := runDeletion(ctx, l, c, topics, nil, func(onOutcome func(ops.TopicOutcome) error) ops.Change {
		return configops.DeleteTopicsChange(ctx, l.OpsClient(), topics, onOutcome)
	})
	return append(rows, unchangedRows(missing, "delete")...), err
}

// runDeletion runs the change that plan returns, and adds a row for each topic that it deletes.
func runDeletion(ctx context.Context, l *admin.Client, c *cli.Context, topics []kmsg.MetadataResponseTopic,
	rows []change, plan func(onOutcome func(ops.TopicOutcome) error) ops.Change,
) ([]change, error) {
	planned, err := deletionRows(ctx, l, topics)
	if err != nil {
		return nil, err
	}
	used := clientsForScripts(ctx, l, c, topics)
	status, err := l.Run(c, plan(func(t ops.TopicOutcome) error {
		if i := slices.IndexFunc(planned, func(p change) bool { return p.topic == t.Topic }); i >= 0 && t.Err == nil {
			planned[i].clients = used[t.Topic]
			rows = append(rows, planned[i])
		}
		return t.Failure()
	}))
	return withStatus(rows, status), err
}

func unchangedRows(topics []string, action string) []change {
	var out []change
	for _, t := range topics {
		out = append(out, change{topic: t, action: action, status: "unchanged"})
	}
	return out
}

func deletionRows(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic) (plan []change, _ error) {
	if len(topics) == 0 {
		return nil, nil
	}
	rows, err := topicRows(ctx, l, topics, "")
	archived := archiveops.TieredBytes(ctx, l.OpsClient())
	for _, r := range rows {
		details := output.OrderedObject{{Key: "partitions", Value: r.partitions}}
		if r.size >= 0 {
			details = append(details, output.Field{Key: "size_bytes", Value: r.size})
		}
		if n, ok := archived[r.name]; ok {
			details = append(details, output.Field{Key: "archived_bytes", Value: n})
		}
		plan = append(plan, change{topic: r.name, action: "delete", details: details})
	}
	return plan, err
}

// checkWholeNameMatch returns an error if a pattern appears to be written for whole names, as
// Kafka's tool and rpk interpret it, but has selected a topic by only part of its name.
func checkWholeNameMatch(pattern string, topics []kmsg.MetadataResponseTopic) error {
	re, badPattern := regexp.Compile(pattern)
	parsed, badSyntax := syntax.Parse(pattern, syntax.Perl)
	if err := cmp.Or(badPattern, badSyntax); err != nil || !re.MatchString("") && !endsInWildcard(parsed) {
		return err
	}
	re.Longest()
	for _, t := range topics {
		if re.FindString(*t.Topic) != *t.Topic {
			return &exit.Error{
				Status: exit.Usage,
				Text: fmt.Sprintf("--regex %s also selects %s, because the pattern matches part of that topic's "+
					"name; nothing was deleted", pattern, *t.Topic),
				Advice: fmt.Sprintf("use --regex %s to match only whole topic names, or --regex %s to also delete "+
					"topics whose names match in part",
					humanize.ShellQuote("^("+pattern+")$"), humanize.ShellQuote(".*("+pattern+").*")),
			}
		}
	}
	return nil
}

// endsInWildcard reports whether a pattern, or one of its alternatives, ends in .* or .*$.
func endsInWildcard(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpStar:
		return re.Sub[0].Op == syntax.OpAnyCharNotNL || re.Sub[0].Op == syntax.OpAnyChar
	case syntax.OpConcat:
		last := len(re.Sub) - 1
		if re.Sub[last].Op == syntax.OpEndText {
			last--
		}
		return endsInWildcard(re.Sub[last])
	case syntax.OpAlternate, syntax.OpCapture:
		return slices.ContainsFunc(re.Sub, endsInWildcard)
	}
	return false
}
