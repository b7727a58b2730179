package topiccmd

import (
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
)

type trimRow struct {
	configops.TrimmedPartition
	clients *topicClients
}

func topicTrimCommand(s *ui.Session) *cli.Command {
	cols := []output.Column[trimRow]{
		{Key: "topic", Doc: "the topic", Value: func(t trimRow) any { return t.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(t trimRow) any { return t.Partition }},
		{Key: "start", Right: true, Doc: "previous log start offset", Value: func(t trimRow) any { return t.Start }},
		{Key: "new_start", Right: true, Doc: "new log start offset", Value: func(t trimRow) any { return t.NewStart }},
		{Key: "end", Right: true, Doc: "log end offset", Value: func(t trimRow) any { return t.End }},
		{
			Key: "offsets", Right: true, Doc: "number of offsets deleted; equals the number of records unless " +
				"compaction or transactions left gaps",
			Value: func(t trimRow) any { return t.NewStart - t.Start },
		},
		{
			Key: "status", Doc: "done, planned (with --dry-run), unchanged or failed",
			Value: func(t trimRow) any { return t.Status },
		},
	}
	cols = append(cols, clientsColumns(func(t trimRow) *topicClients { return t.clients })...)
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "trim",
		Usage:     "delete the oldest records of a topic",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Deletes the oldest records of a topic by advancing the log start offset of "+
			"its partitions (DeleteRecords). Compacted and internal topics cannot be trimmed.\n\n"+
			"Disk space is freed only for whole segments. Trimming a partition to its end frees all of its space.",
			"kctl topic trim orders --before 2026-01-01 --dry-run",
			"kctl topic trim orders --before -7d --yes",
			"kctl topic trim orders --before-offset 0:1000,1:900",
			"kctl topic trim orders --before-offset end --yes"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "before", Usage: "delete records older than `TIME`, such as 2026-01-31, " +
				"2026-01-31T14:00Z or -7d"},
			&cli.StringFlag{
				Name: "before-offset", Usage: "delete records before `OFFSET`: a number or 'end' for all partitions, " +
					"or PARTITION:OFFSET,... for specific partitions",
			},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, cols, topicTrim),
	})
}

func topicTrim(s *ui.Session, c *cli.Context) ([]trimRow, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "topic"); err != nil {
		return nil, err
	}
	where, err := trimPosition(s, c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	topics, err := l.Topics(ctx, c.Args().Slice(), true)
	if err != nil {
		return nil, err
	}
	used := clientsForScripts(ctx, l, c, topics)
	partitions, ch, err := configops.PlanTrim(ctx, l.OpsClient(), c.Args().First(), where)
	if err != nil {
		return nil, err
	}
	_, err = l.Run(c, ch)
	var rows []trimRow
	for _, p := range partitions {
		rows = append(rows, trimRow{p, used[p.Topic]})
	}
	return rows, err
}

// trimPosition parses --before or --before-offset as the position of the new log start offset.
func trimPosition(s *ui.Session, c *cli.Context) (ops.Position, error) {
	before, offset := c.String("before"), c.String("before-offset")
	if (before == "") == (offset == "") {
		return ops.Position{}, exit.Usagef("specify either --before TIME or --before-offset")
	}
	if before != "" {
		t, err := s.ParsePastTime(c, "before")
		if err != nil {
			return ops.Position{}, err
		}
		return ops.ParsePosition(ops.TimePosition(t))
	}
	pos, err := ops.ParsePosition(offset)
	if err == nil && pos.Kind != ops.PositionAtOffset && pos.Kind != ops.PositionAtEnd && pos.Kind != ops.PositionPerPartition {
		err = exit.Usagef("--before-offset %s: expected an offset, 'end', or PARTITION:OFFSET,...", offset)
	}
	return pos, err
}
