package groupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/offsetsfile"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func offsetChangeColumns() []output.Column[groupops.OffsetChange] {
	return []output.Column[groupops.OffsetChange]{
		{Key: "topic", Doc: "the topic", Value: func(m groupops.OffsetChange) any { return m.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(m groupops.OffsetChange) any { return m.Partition },
		},
		{
			Key: "from", Right: true, Doc: "the previous offset; null if none",
			Value: func(m groupops.OffsetChange) any { return m.From },
			Text: func(m groupops.OffsetChange) string {
				if m.From == nil {
					return ""
				}
				return fmt.Sprint(*m.From)
			},
		},
		{Key: "to", Right: true, Doc: "the new offset", Value: func(m groupops.OffsetChange) any { return m.To }},
		{
			Key: "delta", Right: true, Doc: "the new offset minus the previous offset; null if there was no previous offset",
			Value: func(m groupops.OffsetChange) any { return m.Delta() },
			Text: func(m groupops.OffsetChange) string {
				if d := m.Delta(); d != nil {
					return fmt.Sprintf("%+d", *d)
				}
				return ""
			},
		},
		{
			Key: "records_again", Head: "READ AGAIN", Right: true, Doc: "number of records that will be consumed again",
			Value: func(m groupops.OffsetChange) any { return m.ReplayedRecords() },
		},
		{
			Key: "records_skipped", Head: "SKIPPED", Right: true, Doc: "number of records that will be skipped",
			Value: func(m groupops.OffsetChange) any { return m.SkippedRecords() },
		},
		{
			Key: "note", Doc: "how the offset was adjusted, or why the reset failed; otherwise empty",
			Value: func(m groupops.OffsetChange) any { return m.Note },
		},
		{
			Key: "status", Doc: "planned, done, unchanged, failed or skipped (if an error for another partition " +
				"stopped the command)",
			Value: func(m groupops.OffsetChange) any { return m.Status },
		},
	}
}

func groupResetCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDryRunByDefault.Command(&cli.Command{
		Name:      "reset",
		Usage:     "reset a group's offsets (dry run unless --yes is specified)",
		ArgsUsage: "GROUP",
		Description: cmdline.BuildDescription("Resets a group's committed offsets, to reprocess or skip records. Stop the "+
			"group's consumers first, or add --live. Without --topic, all partitions for which the group has a "+
			"committed offset are reset.\n\n"+
			"Targets (--to): "+groupops.ResetTargetSyntax+".\n\n"+
			"With --live, the command waits up to 15 seconds for the members to rejoin, and warns if any do not.\n\n"+
			"An offset outside a partition's log is adjusted to the log start or end offset, and the output notes "+
			"the adjustment.",
			"kctl group reset billing --to start",
			"kctl group reset billing --to @-1h --topic orders:0,1 --yes",
			"kctl group reset billing --to -100 --live --yes",
			"kctl group reset billing-copy --to group:billing --allow-new-topics --yes"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "`TARGET`: position to reset to, such as start, end, an offset or " +
				"-1h (see Details)"},
			&cli.StringSliceFlag{Name: "topic", Usage: "reset only `TOPIC[:P,P]`; repeatable"},
			&cli.BoolFlag{Name: "all-topics", Usage: "reset all partitions for which the group has a committed " +
				"offset (the default)"},
			&cli.BoolFlag{Name: "allow-new-topics", Usage: "also reset partitions for which the group has no committed offset"},
			&cli.BoolFlag{Name: "live", Usage: "reset while the consumers are running; they rejoin the group, and " +
				"in-flight records may be processed again"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, offsetChangeColumns(), groupReset),
	})
}

func groupReset(s *ui.Session, c *cli.Context) ([]groupops.OffsetChange, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "group"); err != nil {
		return nil, err
	}
	if c.String("to") == "" {
		return nil, exit.Usagef("missing --to; valid targets are %s", groupops.ResetTargetSyntax)
	}
	if c.Bool("all-topics") && c.IsSet("topic") {
		s.Warn("--all-topics has no effect when --topic is specified")
	}
	only, err := admin.ParseTopicPartitions(c.StringSlice("topic"))
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	r := groupops.ResetRequest{Group: c.Args().First(), Target: c.String("to"), Only: only, AllowNew: c.Bool("allow-new-topics")}
	if r.Copied, err = offsetsToCopy(ctx, l, r); err != nil {
		return nil, err
	}
	changes, err := r.Plan(ctx, l.OpsClient())
	if errors.Is(err, groupops.ErrInvalidResetTarget) {
		return nil, exit.Usagef("--to %s: %s", r.Target, err)
	} else if err != nil {
		return nil, err
	}
	if isShareGroupCommand(c) {
		groupops.MarkAsShareGroup(changes)
	}
	if c.Bool("live") {
		return changes, resetLive(c, l, changes)
	}
	_, err = l.Run(c, groupops.CommitOffsetsChange(l.OpsClient(), changes))
	return changes, err
}

func resetLive(c *cli.Context, l *admin.Client, changes []groupops.OffsetChange) error {
	group := c.Args().First()
	_, err := l.Run(c, groupops.WithRejoinWait(c.Context, l.OpsClient(), group, groupops.LiveResetChange(l.OpsClient(), group, changes)))
	if err == nil {
		l.Warn("%s", groupops.LiveResetWarning)
	}
	return err
}

// offsetsToCopy returns the offsets for the reset targets group:OTHER and file:FILE. It returns nil
// for all other targets.
func offsetsToCopy(ctx context.Context, l *admin.Client, r groupops.ResetRequest) (map[ops.TopicPartition]int64, error) {
	switch kind, name, _ := strings.Cut(r.Target, ":"); {
	case kind == "group" && name != "":
		to, err := groupops.CommittedOffsets(ctx, l.OpsClient(), name)
		if err == nil && len(to) == 0 {
			err = groupops.GroupNotFoundError(name)
		}
		return to, err
	case kind == "file" && name != "":
		file, err := offsetsfile.Read(l.Session, name)
		if err != nil {
			return nil, err
		}
		file.WarnOfOtherGroups(l.OpsClient(), []string{r.Group})
		rows, err := file.ForGroup(r.Group)
		to := map[ops.TopicPartition]int64{}
		for tp, row := range rows {
			to[tp] = row.Offset
		}
		return to, err
	}
	return nil, nil
}
