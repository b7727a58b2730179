package txncmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/health"
)

func txnHangingCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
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
	}
}

func hangingColumns() []output.Column[Producer] {
	return append(txnProducerColumns(),
		output.Column[Producer]{
			Key: "outcome", Doc: "committed, aborted, probably committed, probably aborted or unknown",
			Value: func(p Producer) any { return string(health.OutcomeOf(p.hanging)) },
		},
		output.Column[Producer]{Key: "fix", Wide: true, Doc: "how to end it", Value: func(p Producer) any {
			_, fix := health.ExplainHanging(p.hanging)
			return fix
		}})
}

func txnHanging(s *ui.Session, c *cli.Context) ([]Producer, error) {
	if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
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
	found, err := FindHanging(ctx, l, topics)
	if broker := c.Int("broker"); broker >= 0 {
		found = slices.DeleteFunc(found, func(p Producer) bool { return int(p.Leader) != broker })
	}
	if err != nil || len(found) == 0 {
		return found, err
	}
	knows, fix := health.ExplainHanging(found[0].hanging)
	advice := knows + "; " + fix
	if len(found) > 1 {
		advice = "end each as its outcome says, with `kctl txn commit` or `kctl txn abort`; -o wide shows the commands"
	}
	return found, &exit.Error{
		Status: exit.Unhealthy, Text: fmt.Sprintf("%d hanging transactions", len(found)), Advice: advice,
	}
}

// FindHanging finds the producers whose open transaction no coordinator will end.
func FindHanging(ctx context.Context, l *admin.Client, topics []string) ([]Producer, error) {
	details, err := l.Admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, err
	}
	hanging, err := l.Ops().Hanging(ctx, details)
	described := map[string][]Producer{}
	var out []Producer
	for _, t := range hanging {
		if _, ok := described[t.Topic]; !ok { // only for more columns, which need more rights
			described[t.Topic], _ = DescribeProducers(ctx, l, []string{t.Topic}, nil)
		}
		p := Producer{DescribedProducer: kadm.DescribedProducer{
			Leader: details[t.Topic].Partitions[t.Partition].Leader, Topic: t.Topic, Partition: t.Partition,
			ProducerID: t.ProducerID, ProducerEpoch: t.Epoch, CurrentTxnStartOffset: t.Start,
			LastSequence: -1, LastTimestamp: -1, CoordinatorEpoch: -1,
		}}
		for _, d := range described[t.Topic] {
			if d.Partition == t.Partition && d.CurrentTxnStartOffset == t.Start {
				p = d
			}
		}
		p.hanging = t
		out = append(out, p)
	}
	return out, err
}
