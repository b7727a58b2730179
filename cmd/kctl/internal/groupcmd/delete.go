package groupcmd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/groupops"
)

// groupChange is one line of what a command did to a group.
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
		output.Column[groupChange]{Key: "action", Doc: "what is done to it", Value: func(g groupChange) any { return g.action }},
		output.Column[groupChange]{
			Key: "status", Doc: "done; planned with --dry-run; unchanged when there was nothing to do; failed",
			Value: func(g groupChange) any { return g.status },
		})
}

func groupDeleteCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:      "delete",
		Usage:     "delete groups and their offsets",
		ArgsUsage: "GROUP...",
		Description: cmdline.Describe("A group must have no members. Asks first; scripts say --yes.",
			"kctl group delete billing",
			"kctl group delete billing --dry-run",
			"kctl group delete billing --if-exists --yes"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.BoolFlag{Name: "if-exists", Usage: "no error when there is no such group"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, groupChangeColumns(false), groupDelete),
	})
}

func groupDelete(s *ui.Session, c *cli.Context) ([]groupChange, error) {
	if err := cmdline.NeedArgs(c, 1, -1, "group"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	names := slices.Compact(slices.Sorted(slices.Values(c.Args().Slice())))
	var losses []string
	for _, n := range names {
		offsets, err := groupops.CommittedOffsets(ctx, l.Ops(), n)
		if err != nil {
			return nil, err
		}
		losses = append(losses, n+": the offsets of "+humanize.Count(len(offsets), "partition"))
	}
	if c.Bool("dry-run") {
		return planDelete(ctx, l, names, c.Bool("if-exists"))
	}
	if !c.Bool("yes") { // there is nothing to ask about groups that do not exist
		if planned, err := planDelete(ctx, l, names, c.Bool("if-exists")); len(planned) == 0 && exit.IsNotFound(err) {
			return nil, err
		}
	}
	if err := s.Confirm(c, losses, names[0]); err != nil {
		return nil, err
	}
	ctx, cancel := l.WithTimeout(c) // the prompt does not count against the timeout
	defer cancel()
	outcomes := groupops.Delete(ctx, l.Ops(), names...)
	var out []groupChange
	err = exit.Each(names, func(n string) error {
		row := groupChange{group: n, action: "delete", status: "done"}
		switch err := outcomes[n]; {
		case errors.Is(err, kerr.GroupIDNotFound) && c.Bool("if-exists"):
			row.status = "unchanged"
		case errors.Is(err, kerr.GroupIDNotFound):
			return groupops.Missing(n)
		case err != nil:
			return exit.About("group "+n, err)
		}
		out = append(out, row)
		return nil
	})
	return out, err
}

// planDelete previews the deletion of groups, with the errors that a coordinator would return.
func planDelete(ctx context.Context, l *admin.Client, names []string, ifExists bool) ([]groupChange, error) {
	var out []groupChange
	err := exit.Each(names, func(n string) error {
		groups, err := groupops.DescribeGroups(ctx, l.Ops(), []string{n})
		row := groupChange{group: n, action: "delete", status: "planned"}
		switch {
		case ifExists && errors.Is(err, kerr.GroupIDNotFound):
			row.status = "unchanged"
		case err != nil:
			return err
		case len(groups[0].Members) > 0:
			return exit.About("group "+n, kerr.NonEmptyGroup)
		}
		out = append(out, row)
		return nil
	})
	return out, err
}

func groupDeleteOffsetsCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:      "delete-offsets",
		Usage:     "delete a group's offsets of topics",
		ArgsUsage: "GROUP",
		Description: cmdline.Describe("The group may have members, but none that is subscribed to the topic. Asks first; scripts say --yes.",
			"kctl group delete-offsets billing --topic orders",
			"kctl group delete-offsets billing --topic orders:0,1 --yes"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "`TOPIC[:P,P]`; repeatable"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, groupChangeColumns(true), groupDeleteOffsets),
	})
}

func groupDeleteOffsets(s *ui.Session, c *cli.Context) ([]groupChange, error) {
	if err := cmdline.NeedArgs(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	only, err := admin.ParseTopicPartitions(c.StringSlice("topic"))
	if err != nil {
		return nil, err
	}
	if len(only) == 0 {
		return nil, exit.Usagef("missing --topic; `kctl group delete` deletes all of a group")
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	group := c.Args().First()
	have, err := groupops.CommittedOffsets(ctx, l.Ops(), group)
	if err := cmp.Or(err, groupops.CheckWholeTopics(ctx, l.Ops(), group, only)); err != nil {
		return nil, err
	}
	set := kadm.TopicsSet{}
	var out []groupChange
	for tp := range have {
		if wanted, ok := only[tp.Topic]; ok && (len(wanted) == 0 || slices.Contains(wanted, tp.Partition)) {
			set.Add(tp.Topic, tp.Partition)
			out = append(out, groupChange{group, tp.Topic, &tp.Partition, "delete-offset", cmdline.Status(c.Bool("dry-run"))})
		}
	}
	slices.SortFunc(out, func(a, b groupChange) int {
		return ops.TopicPartition{Topic: a.topic, Partition: *a.partition}.Compare(ops.TopicPartition{
			Topic: b.topic, Partition: *b.partition,
		})
	})
	if len(out) == 0 {
		return nil, &exit.Error{Status: exit.NotFound, Text: "group " + group + " has no such offsets"}
	}
	for _, topic := range slices.Sorted(maps.Keys(only)) {
		if set[topic] == nil {
			s.Warn("group %s has no such offsets in topic %s", group, topic)
		}
	}
	if c.Bool("dry-run") {
		return out, nil
	}
	loss := group + ": the offsets of " + humanize.Count(len(out), "partition")
	if err := s.Confirm(c, []string{loss}, group); err != nil {
		return nil, err
	}
	ctx, cancel := l.WithTimeout(c) // the prompt does not count against the timeout
	defer cancel()
	resp, err := groupops.DeleteOffsets(ctx, l.Ops(), group, set)
	if err != nil {
		return nil, exit.About("group "+group, err)
	}
	var errs []error
	for i, row := range out {
		own, ok := resp.Lookup(row.topic, *row.partition)
		err := exit.ItemError(ok, own, nil)
		out[i].status, errs = exit.Outcome(err, "done"), append(errs,
			exit.About(ops.TopicPartition{Topic: row.topic, Partition: *row.partition}.String(), err))
	}
	return out, exit.About("group "+group, exit.AllOf(errs...))
}
