package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/archiveops"
	"github.com/karstlog/karst/ops/mirrorops"
)

func topicDeleteCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:      "delete",
		Usage:     "delete topics with their records",
		ArgsUsage: "TOPIC... | --regex REGEX",
		Description: cmdline.Describe("",
			"kctl topic delete orders",
			"kctl topic delete --regex '^test-' --dry-run",
			"kctl topic delete orders --yes --if-exists"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "regex", Usage: "all topics with a match of `REGEX` in their name (never the internal ones)"},
			&cli.BoolFlag{Name: "if-exists", Usage: "no error for a topic that is not there"},
			cmdline.NoWaitFlag(),
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, changeColumns(
			detailColumn("partitions", "", "number of partitions", output.PlainText),
			detailColumn("size_bytes", "SIZE", "bytes on the leaders' disks", sizeText),
			archivedDetail(),
		), topicDelete),
	})
}

// archivedDetail returns the column about a topic's data in the object store. The default table
// leaves it out, since most clusters have no object store.
func archivedDetail() output.Column[change] {
	c := detailColumn("archived_bytes", "ARCHIVED", "bytes of a tiered topic in the object store", sizeText)
	c.Wide = true
	return c
}

func sizeText(v any) string { return units.FormatSize(v.(int64)) }

func topicDelete(s *ui.Session, c *cli.Context) ([]change, error) {
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, missing, err := chosenTopics(ctx, l, c)
	if err != nil {
		return nil, err
	}
	if len(missing) > 0 && !c.Bool("if-exists") {
		return nil, exit.Each(missing, ops.MissingTopic)
	}
	plan, losses, err := deletionPlan(ctx, l, topics, c.Bool("dry-run"))
	if err != nil || len(plan) == 0 {
		return unchangedRows(missing, "delete"), err
	}
	if c.Bool("dry-run") {
		refused, err := ops.Undeletable(ctx, l.Ops(), topics)
		if err != nil {
			return nil, err
		}
		for _, t := range refused {
			plan = slices.DeleteFunc(plan, func(p change) bool { return p.topic == t.Topic })
		}
		return slices.Concat(plan, unchangedRows(missing, "delete")), exit.Each(refused, ops.TopicOutcome.Failure)
	}
	name := plan[0].topic
	if len(plan) > 1 {
		name = fmt.Sprintf("%d topics", len(plan))
	}
	if err := s.Confirm(c, losses, name); err != nil {
		return nil, err
	}
	ctx, cancel := l.WithTimeout(c) // the prompt does not count against the timeout
	defer cancel()
	done, err := deleteTopics(ctx, l, topics, plan, !c.Bool("no-wait"))
	return append(done, unchangedRows(missing, "delete")...), err
}

func unchangedRows(topics []string, action string) []change {
	var out []change
	for _, t := range topics {
		out = append(out, change{topic: t, action: action, status: "unchanged"})
	}
	return out
}

func deletionPlan(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic, dryRun bool) (plan []change, losses []string,
	err error,
) {
	rows, err := topicRows(ctx, l, topics, "")
	archived := archiveops.TieredBytes(ctx, l.Ops())
	var names []string
	for _, r := range rows {
		names = append(names, r.name)
		details := output.Object{{Key: "partitions", Value: r.partitions}}
		loss := r.name + ": " + humanize.Count(r.partitions, "partition")
		if r.size >= 0 {
			details = append(details, output.Member{Key: "size_bytes", Value: r.size})
			loss += ", " + units.FormatSize(r.size)
		}
		if n, ok := archived[r.name]; ok {
			details = append(details, output.Member{Key: "archived_bytes", Value: n})
			loss += ", and " + units.FormatSize(n) + " in the object store"
		}
		plan = append(plan, change{r.name, "delete", cmdline.Status(dryRun), details})
		losses = append(losses, loss)
	}
	mirrorops.WarnOfNewCopies(ctx, l.Ops(), names)
	return plan, losses, err
}

func deleteTopics(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic, plan []change, wait bool) ([]change, error) {
	ids := map[string][16]byte{}
	for _, t := range topics {
		ids[*t.Topic] = t.TopicID
	}
	outcomes, err := l.DeleteTopics(ctx, slices.Sorted(maps.Keys(ids))...)
	if err != nil {
		return nil, err
	}
	var done []change
	err = exit.Each(outcomes, func(t ops.TopicOutcome) error {
		name := t.Topic
		if t.Err != nil {
			delete(ids, name)
			return t.Failure()
		}
		for _, p := range plan {
			if p.topic == name {
				done = append(done, p)
			}
		}
		return nil
	})
	if wait && len(ids) > 0 {
		err = cmp.Or(err, markUnconfirmed(done, l.WaitForAbsence(ctx, ids)))
	}
	return done, err
}
