// Package txncmd implements `kctl txn`, which lists and describes transactions and producers, and
// finds, aborts and commits hanging transactions. The queries are in package txnops.
package txncmd

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/txnops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "txn",
		Usage: "list and describe transactions; find and resolve hanging transactions",
		Subcommands: []*cli.Command{
			txnListCommand(s),
			txnDescribeCommand(s),
			txnProducersCommand(s),
			txnHangingCommand(s),
			txnAbortCommand(s),
			txnCommitCommand(s),
		},
	}
}

func txnColumns() []output.Column[txnops.Transaction] {
	return []output.Column[txnops.Transaction]{
		{Key: "txn_id", Head: "TXN ID", Doc: "the transactional id", Value: func(t txnops.Transaction) any { return t.ID }},
		{
			Key: "producer_id", Head: "PRODUCER", Right: true, Doc: "the producer id assigned to the transactional id",
			Value: func(t txnops.Transaction) any { return t.Producer },
		},
		{
			Key: "producer_epoch", Head: "EPOCH", Right: true, Doc: "the producer's epoch",
			Value: func(t txnops.Transaction) any { return t.Epoch },
		},
		{
			Key:   "state",
			Doc:   "transaction state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort",
			Value: func(t txnops.Transaction) any { return t.State },
		},
		{
			Key: "age_seconds", Head: "AGE", Right: true, Doc: "how long the transaction has been open; null if none is open",
			Value: func(t txnops.Transaction) any { return secondsOf(t.Open) },
			Text:  func(t txnops.Transaction) string { return output.FormatSeconds(secondsOf(t.Open)) },
		},
		{
			Key: "timeout_seconds", Head: "TIMEOUT", Right: true, Doc: "the transaction timeout, after which an open " +
				"transaction is aborted",
			Value: func(t txnops.Transaction) any { return t.Timeout.Seconds() },
			Text:  func(t txnops.Transaction) string { return humanize.Duration(t.Timeout) },
		},
		{
			Key: "partition_count", Head: "PARTITIONS", Right: true, Doc: "number of partitions in the transaction",
			Value: func(t txnops.Transaction) any { return t.Count },
		},
		{
			Key: "coordinator", Right: true, Doc: "the id of the coordinator broker",
			Value: func(t txnops.Transaction) any { return t.Coordinator },
		},
		{
			Key: "partitions", Head: "-", Doc: "the partitions in the transaction, by topic",
			Value: func(t txnops.Transaction) any { return t.Partitions },
		},
	}
}

func secondsOf(d *time.Duration) *float64 {
	if d == nil {
		return nil
	}
	s := d.Seconds()
	return &s
}

func txnListCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "list",
		Usage: "list transactional ids",
		Description: cmdline.BuildDescription("Lists transactional ids with their state and the age of any open "+
			"transaction.",
			"kctl txn list",
			"kctl txn list --state Ongoing --older-than 5m"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "state", Usage: "list only transactional ids in `STATE`; repeatable"},
			&cli.StringFlag{Name: "older-than", Usage: "list only transactional ids whose transaction has been open " +
				"for longer than `DURATION`"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, txnColumns(), txnList),
	})
}

func txnList(s *ui.Session, c *cli.Context) ([]txnops.Transaction, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return nil, err
	}
	var older time.Duration
	if text := c.String("older-than"); text != "" {
		var err error
		if older, err = units.ParseDuration(text); err != nil {
			return nil, err
		}
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	listed, err := txnops.List(ctx, l.OpsClient(), c.StringSlice("state"))
	if err != nil {
		return nil, err
	}
	ids := listed.TransactionalIDs()
	if len(ids) == 0 {
		return nil, nil
	}
	found, err := txnops.DescribeListed(ctx, l.OpsClient(), ids)
	if older > 0 {
		found = slices.DeleteFunc(found, func(t txnops.Transaction) bool { return t.Open == nil || *t.Open < older })
	}
	return found, err
}

func txnDescribeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "describe",
		Usage:     "describe transactional ids and the partitions of their transactions",
		ArgsUsage: "TXN-ID...",
		Description: cmdline.BuildDescription("Shows the state of each transactional id and the partitions in its current "+
			"transaction.",
			"kctl txn describe pay-3", "kctl txn describe pay-3 -o json"),
		Flags:  cmdline.JoinFlags(nil, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, txnDetailColumns(), txnDescribe),
	})
}

// txnDetailColumns is txnColumns, except that tables also show the partitions of each transaction.
func txnDetailColumns() []output.Column[txnops.Transaction] {
	cols := txnColumns()
	last := &cols[len(cols)-1]
	last.Head, last.Text = "IN IT", func(t txnops.Transaction) string { return partitionsText(t.Partitions) }
	return cols
}

// partitionsText lists partitions as topic-1,2 topic-3.
func partitionsText(partitions map[string][]int32) string {
	var topics []string
	for topic, ps := range partitions {
		var list []string
		for _, p := range ps {
			list = append(list, strconv.Itoa(int(p)))
		}
		topics = append(topics, topic+"-"+strings.Join(list, ","))
	}
	slices.Sort(topics)
	return strings.Join(topics, " ")
}

func txnDescribe(s *ui.Session, c *cli.Context) ([]txnops.Transaction, error) {
	if err := cmdline.CheckArgCount(c, 1, -1, "transactional id"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	return txnops.Describe(ctx, l.OpsClient(), c.Args().Slice())
}

func txnProducerColumns() []output.Column[txnops.Producer] {
	at := func(ms int64) string {
		if ms < 0 {
			return ""
		}
		return time.UnixMilli(ms).UTC().Format(time.RFC3339)
	}
	return []output.Column[txnops.Producer]{
		{Key: "topic", Doc: "the topic", Value: func(p txnops.Producer) any { return p.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "the partition",
			Value: func(p txnops.Producer) any { return p.Partition },
		},
		{
			Key: "producer_id", Head: "PRODUCER", Right: true, Doc: "the producer id",
			Value: func(p txnops.Producer) any { return p.ProducerID },
		},
		{
			Key: "producer_epoch", Head: "EPOCH", Right: true, Doc: "the producer epoch",
			Value: func(p txnops.Producer) any { return p.ProducerEpoch },
		},
		{
			Key: "last_sequence", Head: "SEQUENCE", Right: true, Doc: "sequence number of the producer's last " +
				"record; -1 if unknown",
			Value: func(p txnops.Producer) any { return p.LastSequence },
		},
		{
			Key: "last_timestamp_ms", Head: "LAST WRITE", Doc: "timestamp of the producer's last batch",
			Value: func(p txnops.Producer) any { return p.LastTimestamp },
			Text:  func(p txnops.Producer) string { return at(p.LastTimestamp) },
		},
		{
			Key: "txn_start_offset", Head: "TXN START", Right: true, Doc: "first offset of the producer's open " +
				"transaction; null if none",
			Value: func(p txnops.Producer) any { return p.TxnStartOffset() },
		},
		{
			Key: "txn_id", Head: "TXN ID", Doc: "the producer's transactional id, if a coordinator knows it",
			Value: func(p txnops.Producer) any { return p.TxnID },
		},
		{
			Key: "coordinator_epoch", Wide: true, Right: true, Doc: "coordinator epoch of the last transaction " +
				"marker; -1 if there is none",
			Value: func(p txnops.Producer) any { return p.CoordinatorEpoch },
		},
	}
}

func txnProducersCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:      "producers",
		Usage:     "list the producers that write to a topic, and their open transactions",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Lists the active producers of each partition, with the start offset of any "+
			"open transaction.",
			"kctl txn producers orders", "kctl txn producers orders -p 1"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.IntSliceFlag{Name: "partition", Aliases: []string{"p"}, Usage: "list only the producers of " +
				"`PARTITION`; repeatable"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, txnProducerColumns(), txnProducers),
	})
}

func txnProducers(s *ui.Session, c *cli.Context) ([]txnops.Producer, error) {
	if err := cmdline.CheckArgCount(c, 1, 1, "topic"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	return txnops.DescribeProducers(ctx, l.OpsClient(), []string{c.Args().First()}, c.IntSlice("partition"))
}
