// Package txncmd implements `kctl txn`.
package txncmd

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/protocol/private"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "txn",
		Usage: "list and describe transactions, find and end those that block readers",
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

// transaction is a transactional id as its coordinator shows it.
type transaction struct {
	id          string
	producer    int64
	epoch       int16
	state       string
	open        *time.Duration // age of the open transaction; nil if there is none
	timeout     time.Duration
	partitions  map[string][]int32
	count       int
	coordinator int32
}

func txnColumns() []output.Column[transaction] {
	return []output.Column[transaction]{
		{Key: "txn_id", Head: "TXN ID", Doc: "the transactional id", Value: func(t transaction) any { return t.id }},
		{
			Key: "producer_id", Head: "PRODUCER", Right: true, Doc: "the producer id it stands for",
			Value: func(t transaction) any { return t.producer },
		},
		{Key: "producer_epoch", Head: "EPOCH", Right: true, Doc: "the producer's epoch", Value: func(t transaction) any { return t.epoch }},
		{
			Key: "state", Doc: "Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort",
			Value: func(t transaction) any { return t.state },
		},
		{
			Key: "age_seconds", Head: "AGE", Right: true, Doc: "how long its transaction is open; null: none is",
			Value: func(t transaction) any { return secondsOf(t.open) },
			Text:  func(t transaction) string { return output.SecondsOrNothing(secondsOf(t.open)) },
		},
		{
			Key: "timeout_seconds", Head: "TIMEOUT", Right: true, Doc: "after which it is aborted",
			Value: func(t transaction) any { return t.timeout.Seconds() },
			Text:  func(t transaction) string { return units.ShortDuration(t.timeout) },
		},
		{
			Key: "partition_count", Head: "PARTITIONS", Right: true, Doc: "how many partitions are in it",
			Value: func(t transaction) any { return t.count },
		},
		{Key: "coordinator", Right: true, Doc: "the broker that coordinates it", Value: func(t transaction) any { return t.coordinator }},
		{Key: "partitions", Head: "-", Doc: "the partitions in it, by topic", Value: func(t transaction) any { return t.partitions }},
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
	return &cli.Command{
		Name:  "list",
		Usage: "list transactional ids",
		Description: cmdline.Describe("",
			"kctl txn list",
			"kctl txn list --state Ongoing --older-than 5m"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.StringSliceFlag{Name: "state", Usage: "only those in `STATE`; repeat it for several"},
			&cli.StringFlag{Name: "older-than", Usage: "only those whose transaction is open for longer than `DURATION`"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, txnColumns(), txnList),
	}
}

func txnList(s *ui.Session, c *cli.Context) ([]transaction, error) {
	if err := cmdline.NeedArgs(c, 0, 0, ""); err != nil {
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
	listed, err := l.Admin.ListTransactions(ctx, nil, c.StringSlice("state"))
	if err != nil {
		return nil, err
	}
	ids := listed.TransactionalIDs()
	if len(ids) == 0 {
		return nil, nil
	}
	found, err := listTransactions(ctx, l, ids)
	if older > 0 {
		found = slices.DeleteFunc(found, func(t transaction) bool { return t.open == nil || *t.open < older })
	}
	return found, err
}

// listTransactions describes transactional ids, sorted.
func listTransactions(ctx context.Context, l *admin.Client, ids []string) ([]transaction, error) {
	described, requestErr := l.Admin.DescribeTransactions(ctx, ids...)
	var out []transaction
	err := exit.Each(slices.Compact(slices.Sorted(slices.Values(ids))), func(id string) error {
		d, ok := described[id]
		if err := exit.ItemError(ok, d.Err, requestErr); err != nil {
			return exit.About(id, err)
		}
		out = append(out, newTransaction(d))
		return nil
	})
	return out, err
}

func newTransaction(d kadm.DescribedTransaction) transaction {
	t := transaction{
		id: d.TxnID, producer: d.ProducerID, epoch: d.ProducerEpoch, state: d.State, coordinator: d.Coordinator,
		timeout: time.Duration(d.TimeoutMillis) * time.Millisecond, partitions: map[string][]int32{},
	}
	for _, ts := range d.Topics.Sorted() {
		t.partitions[ts.Topic] = slices.Sorted(slices.Values(ts.Partitions))
		t.count += len(ts.Partitions)
	}
	if d.StartTimestamp > 0 {
		open := max(0, time.Since(time.UnixMilli(d.StartTimestamp)))
		t.open = &open
	}
	return t
}

func txnDescribeCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "describe",
		Usage:       "describe transactional ids and the partitions of their transactions",
		ArgsUsage:   "TXN-ID...",
		Description: cmdline.Describe("", "kctl txn describe pay-3", "kctl txn describe pay-3 -o json"),
		Flags:       cmdline.FlagSet(nil, output.Flags(), admin.Flags()),
		Action:      output.Listing(s, txnDetailColumns(), txnDescribe),
	}
}

// txnDetailColumns show the partitions in tables too.
func txnDetailColumns() []output.Column[transaction] {
	cols := txnColumns()
	last := &cols[len(cols)-1]
	last.Head, last.Text = "IN IT", func(t transaction) string { return textOf(t.partitions) }
	return cols
}

// textOf lists partitions as topic-1,2 topic-3.
func textOf(partitions map[string][]int32) string {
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

func txnDescribe(s *ui.Session, c *cli.Context) ([]transaction, error) {
	if err := cmdline.NeedArgs(c, 1, -1, "transactional id"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	return listTransactions(ctx, l, c.Args().Slice())
}

// Producer is a producer that the leader of a partition remembers.
type Producer struct {
	kadm.DescribedProducer
	txnID   string
	hanging private.OpenTxn // set by FindHanging
}

func (p *Producer) Open() bool { return p.CurrentTxnStartOffset >= 0 }

func txnProducerColumns() []output.Column[Producer] {
	at := func(ms int64) string {
		if ms < 0 {
			return ""
		}
		return time.UnixMilli(ms).UTC().Format(time.RFC3339)
	}
	return []output.Column[Producer]{
		{Key: "topic", Doc: "the topic", Value: func(p Producer) any { return p.Topic }},
		{Key: "partition", Head: "P", Right: true, Doc: "the partition", Value: func(p Producer) any { return p.Partition }},
		{Key: "producer_id", Head: "PRODUCER", Right: true, Doc: "the producer id", Value: func(p Producer) any { return p.ProducerID }},
		{Key: "producer_epoch", Head: "EPOCH", Right: true, Doc: "its epoch", Value: func(p Producer) any { return p.ProducerEpoch }},
		{
			Key: "last_sequence", Head: "SEQUENCE", Right: true, Doc: "of its last record, -1 when none is remembered",
			Value: func(p Producer) any { return p.LastSequence },
		},
		{
			Key: "last_timestamp_ms", Head: "LAST WRITE", Doc: "timestamp of its last batch",
			Value: func(p Producer) any { return p.LastTimestamp }, Text: func(p Producer) string { return at(p.LastTimestamp) },
		},
		{
			Key: "txn_start_offset", Head: "TXN START", Right: true, Doc: "first offset of its open transaction, null for none",
			Value: func(p Producer) any { return p.start() },
		},
		{
			Key: "txn_id", Head: "TXN ID", Doc: "the transactional id whose producer it is, as far as a coordinator knows",
			Value: func(p Producer) any { return p.txnID },
		},
		{
			Key: "coordinator_epoch", Wide: true, Right: true, Doc: "of the last marker, -1 before any",
			Value: func(p Producer) any { return p.CoordinatorEpoch },
		},
	}
}

func (p Producer) start() *int64 {
	if !p.Open() {
		return nil
	}
	return &p.CurrentTxnStartOffset
}

func txnProducersCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:        "producers",
		Usage:       "list the producers that write to a topic, and their open transactions",
		ArgsUsage:   "TOPIC",
		Description: cmdline.Describe("", "kctl txn producers orders", "kctl txn producers orders -p 1"),
		Flags: cmdline.FlagSet([]cli.Flag{
			&cli.IntSliceFlag{Name: "partition", Aliases: []string{"p"}, Usage: "only `PARTITION`; repeat it for several"},
		}, output.Flags(), admin.Flags()),
		Action: output.Listing(s, txnProducerColumns(), txnProducers),
	}
}

func txnProducers(s *ui.Session, c *cli.Context) ([]Producer, error) {
	if err := cmdline.NeedArgs(c, 1, 1, "topic"); err != nil {
		return nil, err
	}
	l, ctx, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	return DescribeProducers(ctx, l, []string{c.Args().First()}, c.IntSlice("partition"))
}

// DescribeProducers lists the producers of topics, sorted; partitions empty: all.
func DescribeProducers(ctx context.Context, l *admin.Client, topics []string, partitions []int) ([]Producer, error) {
	found, err := l.Admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, err
	}
	set := kadm.TopicsSet{}
	for _, t := range found.Sorted() {
		if t.Err != nil {
			return nil, exit.About(t.Topic, t.Err)
		}
		for _, p := range t.Partitions.Numbers() {
			if len(partitions) == 0 || slices.Contains(partitions, int(p)) {
				set.Add(t.Topic, p)
			}
		}
	}
	if len(set) == 0 {
		return nil, exit.About(topics[0], kerr.UnknownTopicOrPartition)
	}
	described, err := l.Admin.DescribeProducers(ctx, set)
	owners, ownersErr := producerOwners(ctx, l)
	errs := []error{err, ownersErr}
	var out []Producer
	described.EachPartition(func(p kadm.DescribedProducersPartition) {
		errs = append(errs, exit.About(admin.TopicPartition{Topic: p.Topic, Partition: p.Partition}.String(), p.Err))
		p.ActiveProducers.Each(func(d kadm.DescribedProducer) {
			out = append(out, Producer{DescribedProducer: d, txnID: owners[d.ProducerID]})
		})
	})
	slices.SortFunc(out, func(a, b Producer) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.ProducerID, b.ProducerID))
	})
	return out, exit.AllOf(errs...)
}

// producerOwners finds the transactional ids of producer ids. If one were missing, its open transaction would seem to hang.
func producerOwners(ctx context.Context, l *admin.Client) (map[int64]string, error) {
	out := map[int64]string{}
	listed, err := l.Admin.ListTransactions(ctx, nil, nil)
	listed.Each(func(t kadm.ListedTransaction) { out[t.ProducerID] = t.TxnID })
	return out, exit.About("list transactions", err)
}
