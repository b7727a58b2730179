package txncmd

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops/txnops"
)

// txnEnded is the result of an abort or a commit.
type txnEnded struct {
	what   string
	status string
}

func txnEndedColumns() []output.Column[txnEnded] {
	return []output.Column[txnEnded]{
		{
			Key: "transaction", Doc: "the transactional id, or the partition and where the transaction begins",
			Value: func(t txnEnded) any { return t.what },
		},
		{Key: "status", Doc: "aborted; planned with --dry-run; failed", Value: func(t txnEnded) any { return t.status }},
	}
}

func txnAbortCommand(s *ui.Session) *cli.Command {
	return cmdline.Asks.Command(&cli.Command{
		Name:  "abort",
		Usage: "abort the open transaction of a transactional id, or one that hangs in a partition",
		Description: cmdline.Describe("With --txn-id and --fence the id gets a new epoch: its producer is refused from then on. A "+
			"transaction that no coordinator "+
			"knows is ended in its partition alone; that is refused if the coordinator has committed it. Asks first; scripts say --yes.",
			"kctl txn abort --txn-id pay-3 --fence",
			"kctl txn abort --topic orders --partition 1 --start-offset 1000"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringFlag{Name: "txn-id", Usage: "abort the open transaction of `ID`"},
			&cli.BoolFlag{Name: "fence", Usage: "with --txn-id: I know that its producer is refused from then on"},
			&cli.StringFlag{Name: "topic", Usage: "the `TOPIC` of a hanging transaction"},
			&cli.IntFlag{Name: "partition", Value: -1, Usage: "its `PARTITION`"},
			&cli.Int64Flag{Name: "start-offset", Value: -1, Usage: "the `OFFSET` at which it begins"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, txnEndedColumns(), txnAbort),
	})
}

func txnAbort(s *ui.Session, c *cli.Context) ([]txnEnded, error) {
	if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
		return nil, err
	}
	id, topic := c.String("txn-id"), c.String("topic")
	switch {
	case (id == "") == (topic == ""):
		return nil, exit.Usagef("give either --txn-id or --topic, --partition and --start-offset")
	case id != "" && !c.Bool("fence"):
		return nil, exit.Usagef("--txn-id needs --fence: the producer of %s will be refused", id)
	case topic != "" && (c.Int("partition") < 0 || c.Int64("start-offset") < 0):
		return nil, exit.Usagef("--topic needs --partition and --start-offset; `kctl txn producers %s` shows them",
			humanize.ShellWord(topic))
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
func fenceTxn(ctx context.Context, c *cli.Context, l *admin.Client, id string) ([]txnEnded, error) {
	found, err := txnops.Describe(ctx, l.Ops(), []string{id})
	if err != nil {
		return nil, err
	}
	status, err := l.Run(c, txnops.Abort(l.Ops(), found[0]))
	if err != nil {
		return nil, err
	}
	return abortMarker.ended(id, status), nil
}
