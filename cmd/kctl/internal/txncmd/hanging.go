package txncmd

import (
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/txnops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func txnHangingCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "find-hanging",
		Usage: "find hanging transactions that block read_committed consumers",
		Description: cmdline.BuildDescription("Finds open transactions that no coordinator will ever complete, and exits "+
			"with status 10 if there are any. The output shows whether each transaction was committed or aborted, if "+
			"the coordinator still has that information. Resolve a committed transaction with `kctl txn commit`, and "+
			"an aborted transaction with `kctl txn abort`.",
			"kctl txn find-hanging",
			"kctl txn find-hanging --topic orders"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "search only `TOPIC`; repeatable"},
			&cli.IntFlag{Name: "broker", Value: -1, Usage: "search only partitions led by `BROKER`"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, hangingColumns(), txnHanging),
	})
}

func hangingColumns() []output.Column[txnops.Producer] {
	return append(txnProducerColumns(),
		output.Column[txnops.Producer]{
			Key: "outcome", Doc: "committed, aborted, probably committed, probably aborted or unknown",
			Value: func(p txnops.Producer) any { return string(health.TxnOutcomeOf(p.Hanging)) },
		},
		output.Column[txnops.Producer]{
			Key: "fix", Wide: true, Doc: "how to resolve the transaction",
			Value: func(p txnops.Producer) any {
				_, fix := health.ExplainHangingTxn(p.Hanging)
				return fix
			},
		})
}

func txnHanging(s *ui.Session, c *cli.Context) ([]txnops.Producer, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	if broker := c.Int("broker"); broker >= 0 {
		if err := l.RequireBrokers(ctx, int32(broker)); err != nil {
			return nil, err
		}
	}
	topics := c.StringSlice("topic")
	if len(topics) == 0 {
		all, err := l.Admin.ListTopicsWithInternal(ctx)
		if err != nil {
			return nil, err
		}
		topics = all.Names()
	}
	if len(topics) == 0 {
		return nil, nil
	}
	found, err := txnops.FindHanging(ctx, l.OpsClient(), topics)
	if broker := c.Int("broker"); broker >= 0 {
		found = slices.DeleteFunc(found, func(p txnops.Producer) bool { return int(p.Leader) != broker })
	}
	if err != nil || len(found) == 0 {
		return found, err
	}
	explanation, fix := health.ExplainHangingTxn(found[0].Hanging)
	advice := explanation + "; " + fix
	if len(found) > 1 {
		advice = "run `kctl txn commit` or `kctl txn abort` for each transaction, as indicated by the OUTCOME " +
			"column; use -o wide to show the full commands"
	}
	return found, &exit.Error{
		Status: exit.Unhealthy, Text: humanize.Count(len(found), "hanging transaction"), Advice: advice,
	}
}
