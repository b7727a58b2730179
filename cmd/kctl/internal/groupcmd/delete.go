package groupcmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// groupChange is one output row of a command that changes a group.
type groupChange struct {
	group, topic string
	partition    *int32
	action       string
	status       string
}

func groupChangeColumns(partitions bool) []output.Column[groupChange] {
	cols := []output.Column[groupChange]{{Key: "group", Doc: "the group", Value: func(g groupChange) any { return g.group }}}
	if partitions {
		cols = append(cols,
			output.Column[groupChange]{Key: "topic", Doc: "the topic", Value: func(g groupChange) any { return g.topic }},
			output.Column[groupChange]{
				Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(g groupChange) any { return g.partition },
			})
	}
	return append(cols,
		output.Column[groupChange]{
			Key: "action", Doc: "the action performed",
			Value: func(g groupChange) any { return g.action },
		},
		output.Column[groupChange]{
			Key: "status", Doc: "done, failed, planned (with --dry-run) or unchanged (if there was nothing to do)",
			Value: func(g groupChange) any { return g.status },
		})
}

func groupDeleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "delete",
		Usage:     "delete groups and their offsets",
		ArgsUsage: "GROUP...",
		Description: cmdline.BuildDescription("Deletes groups and their committed offsets. A group must have no members. The "+
			"command asks for confirmation; use --yes in scripts.",
			"kctl group delete billing",
			"kctl group delete billing --dry-run",
			"kctl group delete billing --if-exists --yes"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "if-exists", Usage: "do not fail if a group does not exist"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, groupChangeColumns(false), groupDelete),
	})
}

func groupDelete(s *ui.Session, c *cli.Context) ([]groupChange, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "group"); err != nil {
		return nil, err
	}
	l, _, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	names := slices.Compact(slices.Sorted(slices.Values(c.Args().Slice())))
	var rows []groupChange
	status, err := l.Run(c, groupops.DeleteGroupsChange(l.OpsClient(), names, c.Bool("if-exists"), func(name string, exists bool) {
		rows = append(rows, groupChange{group: name, action: "delete"})
		if !exists {
			rows[len(rows)-1].status = ops.ChangeUnchanged
		}
	}))
	return withStatus(rows, status), err
}

// withStatus sets the status of the rows that do not have one yet.
func withStatus(rows []groupChange, status string) []groupChange {
	for i := range rows {
		rows[i].status = cmp.Or(rows[i].status, status)
	}
	return rows
}

func groupDeleteOffsetsCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "delete-offsets",
		Usage:     "delete a group's committed offsets for specific topics",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("Deletes a group's committed offsets for the specified topics or partitions. "+
			"The group may have members, as long as none is subscribed to those topics. The command asks for "+
			"confirmation; use --yes in scripts.",
			"kctl group delete-offsets billing --topic orders",
			"kctl group delete-offsets billing --topic orders:0,1 --yes"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "`TOPIC[:P,P]`: topic or partitions whose offsets to delete; " +
				"repeatable"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, groupChangeColumns(true), groupDeleteOffsets),
	})
}

func groupDeleteOffsets(s *ui.Session, c *cli.Context) ([]groupChange, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	only, err := admin.ParseTopicPartitions(c.StringSlice("topic"))
	if err != nil {
		return nil, err
	}
	if len(only) == 0 {
		return nil, exit.Usagef("missing --topic; to delete the whole group, use `kctl group delete`")
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	group := c.Args().First()
	have, err := groupops.CommittedOffsets(ctx, l.OpsClient(), group)
	if err := cmp.Or(err, groupops.CheckShareOffsetDeletion(ctx, l.OpsClient(), group, only)); err != nil {
		return nil, err
	}
	set := kadm.TopicsSet{}
	var out []groupChange
	for tp := range have {
		if wanted, ok := only[tp.Topic]; ok && (len(wanted) == 0 || slices.Contains(wanted, tp.Partition)) {
			set.Add(tp.Topic, tp.Partition)
			out = append(out, groupChange{group, tp.Topic, &tp.Partition, "delete-offset", ""})
		}
	}
	slices.SortFunc(out, func(a, b groupChange) int {
		return ops.TopicPartition{Topic: a.topic, Partition: *a.partition}.Compare(ops.TopicPartition{
			Topic: b.topic, Partition: *b.partition,
		})
	})
	if len(out) == 0 {
		return nil, &exit.Error{Status: exit.NotFound, Text: "group " + group + " has no committed offsets for the " +
			"specified partitions"}
	}
	for _, topic := range slices.Sorted(maps.Keys(only)) {
		if set[topic] == nil {
			s.Warn("group %s has no matching committed offsets for topic %s", group, topic)
		}
	}
	var rejections []error
	status, err := l.Run(c, ops.Change{
		Losses: ops.KnownLosses(group + ": the committed offsets for " + humanize.Count(len(out), "partition") +
			" will be deleted"), ApprovalWord: group,
		Apply: func(ctx context.Context) error {
			resp, err := groupops.DeleteOffsets(ctx, l.OpsClient(), group, set)
			for i, row := range out {
				own, ok := resp.Lookup(row.topic, *row.partition)
				own = exit.Wrap(fmt.Sprint(row.topic, "-", *row.partition), exit.ItemError(ok, own, nil))
				out[i].status, rejections = exit.ChangeStatus(own, ""), append(rejections, own)
			}
			return exit.Wrap("group "+group, err)
		},
	})
	if err != nil {
		return nil, err
	}
	return withStatus(out, status), exit.Wrap("group "+group, exit.Join(rejections...))
}
