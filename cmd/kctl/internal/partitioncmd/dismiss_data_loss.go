package partitioncmd

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

type lossRow struct {
	partitionops.DataLossReport
	status string
}

func lossColumns() []output.Column[lossRow] {
	offset := func(n int64) any {
		if n < 0 {
			return nil
		}
		return n
	}
	return []output.Column[lossRow]{
		{Key: "topic", Doc: "the topic", Value: func(r lossRow) any { return r.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(r lossRow) any { return r.Partition },
		},
		{
			Key: "broker", Right: true, Doc: "the broker that reports the loss",
			Value: func(r lossRow) any { return r.Broker },
		},
		{
			Key: "first", Right: true, Doc: "first lost offset; null if unknown",
			Value: func(r lossRow) any { return offset(r.From) },
		},
		{
			Key: "last", Right: true, Doc: "last lost offset; null if unknown",
			Value: func(r lossRow) any { return offset(r.To - 1) },
		},
		{
			Key: "certain", Doc: "false if the loss is only suspected",
			Value: func(r lossRow) any { return r.Certain },
		},
		{
			Key: "noticed", Doc: "when the broker detected the loss",
			Value: func(r lossRow) any { return time.UnixMilli(r.AtMs).UTC().Format(time.RFC3339) },
		},
		{
			Key: "status", Doc: "done, planned (with --dry-run) or failed",
			Value: func(r lossRow) any { return r.status },
		},
		{Key: "reason", Wide: true, Doc: "the cause of the loss", Value: func(r lossRow) any { return r.Reason }},
		{
			Key: "path", Wide: true, Doc: "path of the stray log that contains the records; empty if there is none",
			Value: func(r lossRow) any { return r.Path },
		},
	}
}

func partitionDismissLossCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "dismiss-loss",
		Usage:     "dismiss a partition's data loss finding",
		ArgsUsage: "TOPIC[:P,P]... | --all",
		Description: cmdline.BuildDescription("When a partition loses records, the brokers keep reporting the loss until you "+
			"dismiss it. Dismissing it does not delete any records. If a broker has kept the records in a stray log "+
			"(a log that it no longer serves), that log remains until you run `kctl broker prune --kept`.",
			"kctl partition dismiss-loss --all --dry-run",
			"kctl partition dismiss-loss orders:0"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "select all partitions of all topics"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, lossColumns(), dismissLosses),
	})
}

// selectedPartitions returns the partitions of the arguments, or none for --all.
func selectedPartitions(c *cli.Context) (map[string][]int32, error) {
	if c.Bool("all") == (c.Args().Len() > 0) {
		return nil, exit.Usagef("specify partitions as TOPIC or TOPIC:P,P, or use --all")
	}
	return admin.ParseTopicPartitions(c.Args().Slice())
}

func dismissLosses(s *ui.Session, c *cli.Context) (rows []lossRow, _ error) {
	only, err := selectedPartitions(c)
	if err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c, admin.WithoutPing)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	sn, err := admin.CollectClusterStatus(ctx, l)
	if err != nil {
		return nil, err
	}
	losses, err := partitionops.ListDataLossReports(ctx, l.OpsClient(), sn, only)
	if err != nil {
		return nil, err
	}
	status, err := l.Run(c, partitionops.DismissDataLossChange(l.OpsClient(), losses))
	if status == ops.ChangeUnchanged {
		s.Info("no broker reports data loss for these partitions")
	}
	for _, loss := range losses {
		row := lossRow{loss, status}
		if loss.Dismissed {
			row.status = ops.ChangeDone
		}
		rows = append(rows, row)
	}
	return rows, err
}
