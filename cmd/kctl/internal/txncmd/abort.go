package txncmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/txnops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// txnResult is the result of an abort or a commit.
type txnResult struct {
	what   string
	status string
}

func txnResultColumns() []output.Column[txnResult] {
	return []output.Column[txnResult]{
		{
			Key: "transaction", Doc: "the transactional id, or the partition and start offset of the transaction",
			Value: func(t txnResult) any { return t.what },
		},
		{
			Key: "status", Doc: "aborted, planned (with --dry-run) or failed",
			Value: func(t txnResult) any { return t.status },
		},
	}
}

func txnAbortCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:  "abort",
		Usage: "abort a transactional id's open transaction, or a hanging transaction",
		Description: cmdline.BuildDescription("Aborts the open transaction of a transactional id (--txn-id), or a hanging "+
			"transaction in one partition (--topic, --partition and --start-offset). The command asks for "+
			"confirmation; use --yes in scripts.\n\n"+
			"With --txn-id and --fence, the transactional id gets a new epoch, which fences its current producer.\n\n"+
			"A hanging transaction is an open transaction that no coordinator is tracking. It is aborted only in the "+
			"specified partition. The request is rejected if the coordinator has committed the transaction.",
			"kctl txn abort --txn-id pay-3 --fence",
			"kctl txn abort --topic orders --partition 1 --start-offset 1000"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "txn-id", Usage: "abort the open transaction of the transactional `ID`"},
			&cli.BoolFlag{Name: "fence", Usage: "confirm that the current producer will be fenced; required with --txn-id"},
			&cli.StringFlag{Name: "topic", Usage: "`TOPIC`: topic of the hanging transaction"},
			&cli.IntFlag{Name: "partition", Value: -1, Usage: "`PARTITION`: partition of the hanging transaction"},
			&cli.Int64Flag{Name: "start-offset", Value: -1, Usage: "`OFFSET`: start offset of the hanging transaction"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, txnResultColumns(), txnAbort),
	})
}

func txnAbort(s *ui.Session, c *cli.Context) ([]txnResult, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return nil, err
	}
	id, topic := c.String("txn-id"), c.String("topic")
	switch {
	case (id == "") == (topic == ""):
		return nil, exit.Usagef("specify either --txn-id, or --topic with --partition and --start-offset")
	case id != "" && !c.Bool("fence"):
		return nil, exit.Usagef("--txn-id requires --fence, because aborting the transaction also fences the "+
			"producer with transactional id %s", id)
	case topic != "" && (c.Int("partition") < 0 || c.Int64("start-offset") < 0):
		return nil, exit.Usagef("--topic requires --partition and --start-offset; find them with `kctl txn producers %s`",
			humanize.ShellQuote(topic))
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if id != "" {
		return fenceTxn(ctx, c, l, id)
	}
	return endInPartition(ctx, c, l, abortMarker)
}

// fenceTxn fences the producer of a transactional id.
func fenceTxn(ctx context.Context, c *cli.Context, l *admin.Client, id string) ([]txnResult, error) {
	found, err := txnops.Describe(ctx, l.OpsClient(), []string{id})
	if err != nil {
		return nil, err
	}
	status, err := l.Run(c, txnops.AbortChange(l.OpsClient(), found[0]))
	if err != nil {
		return nil, err
	}
	return abortMarker.result(id, status), nil
}
