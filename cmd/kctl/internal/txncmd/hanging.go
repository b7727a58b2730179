package txncmd

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/ops/txnops"
)

func txnHangingCommand(s *ui.Session) *cli.Command {
	return cmdline.Reports.Command(&cli.Command{
		Name:  "find-hanging",
		Usage: "find partitions whose readers are held back by a transaction that no coordinator will end",
		Description: cmdline.Describe("Such a transaction never ends by itself. Exit status 10 when there is one. "+
			"Its outcome is what the coordinator still knows; "+
			"`kctl txn commit` or `kctl txn abort` ends it accordingly.",
			"kctl txn find-hanging",
			"kctl txn find-hanging --topic orders"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "only in `TOPIC`; repeat it for several"},
			&cli.IntFlag{Name: "broker", Value: -1, Usage: "only partitions that `BROKER` leads"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, hangingColumns(), txnHanging),
	})
}

func hangingColumns() []output.Column[txnops.Producer] {
	return append(txnProducerColumns(),
		output.Column[txnops.Producer]{
			Key: "outcome", Doc: "committed, aborted, probably committed, probably aborted or unknown",
			Value: func(p txnops.Producer) any { return string(health.OutcomeOf(p.Hanging)) },
		},
		output.Column[txnops.Producer]{Key: "fix", Wide: true, Doc: "how to end it", Value: func(p txnops.Producer) any {
			_, fix := health.ExplainHanging(p.Hanging)
			return fix
		}})
}

func txnHanging(s *ui.Session, c *cli.Context) ([]txnops.Producer, error) {
	if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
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
	found, err := txnops.FindHanging(ctx, l.Ops(), topics)
	if broker := c.Int("broker"); broker >= 0 {
		found = slices.DeleteFunc(found, func(p txnops.Producer) bool { return int(p.Leader) != broker })
	}
	if err != nil || len(found) == 0 {
		return found, err
	}
	knows, fix := health.ExplainHanging(found[0].Hanging)
	advice := knows + "; " + fix
	if len(found) > 1 {
		advice = "end each as its outcome says, with `kctl txn commit` or `kctl txn abort`; -o wide shows the commands"
	}
	return found, &exit.Error{
		Status: exit.Unhealthy, Text: fmt.Sprintf("%d hanging transactions", len(found)), Advice: advice,
	}
}
