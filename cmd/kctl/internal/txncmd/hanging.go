package txncmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func txnHangingCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "find-hanging",
		Usage: "find partitions whose readers are held back by a transaction that no coordinator knows",
		Description: cmdline.Describe("Such a transaction never ends by itself. Exit status 10 when there is one; `kctl txn abort` ends it.",
			"kctl txn find-hanging",
			"kctl txn find-hanging --topic orders"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "only in `TOPIC`; repeat it for several"},
			&cli.IntFlag{Name: "broker", Value: -1, Usage: "only partitions that `BROKER` leads"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, txnProducerColumns(), txnHanging),
	}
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
	return found, &exit.Error{
		Status: exit.Unhealthy, Text: fmt.Sprintf("%d hanging transactions", len(found)),
		Advice: "end one with `kctl txn abort --topic T --partition P --start-offset N`",
	}
}

// FindHanging finds producers with an open transaction in a partition that their coordinator has no record of.
func FindHanging(ctx context.Context, l *admin.Client, topics []string) ([]Producer, error) {
	all, err := DescribeProducers(ctx, l, topics, nil)
	if err != nil {
		return nil, err
	}
	open := slices.DeleteFunc(all, func(p Producer) bool { return !p.Open() })
	if len(open) == 0 {
		return nil, nil
	}
	// Query the coordinators second, so that a transaction that has just begun does not seem to hang.
	var ids []string
	for _, p := range open {
		if p.txnID != "" && !slices.Contains(ids, p.txnID) {
			ids = append(ids, p.txnID)
		}
	}
	known := map[string]kadm.DescribedTransaction{}
	if len(ids) > 0 {
		described, err := l.Admin.DescribeTransactions(ctx, ids...)
		if err != nil {
			return nil, err
		}
		for id, t := range described {
			if t.Err != nil && !errors.Is(t.Err, kerr.TransactionalIDNotFound) {
				return nil, exit.About(id, t.Err)
			}
		}
		known = described
	}
	open = slices.DeleteFunc(open, func(p Producer) bool {
		t, ok := known[p.txnID]
		return ok && t.Err == nil && t.Topics.Lookup(p.Topic, p.Partition)
	})
	// Query the partitions again to drop transactions that have ended meanwhile.
	again, err := DescribeProducers(ctx, l, topics, nil)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(open, func(p Producer) bool {
		return !slices.ContainsFunc(again, func(q Producer) bool {
			return q.Topic == p.Topic && q.Partition == p.Partition && q.ProducerID == p.ProducerID &&
				q.CurrentTxnStartOffset == p.CurrentTxnStartOffset
		})
	}), nil
}
