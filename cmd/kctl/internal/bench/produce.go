package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
)

func loadFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "size", Usage: "`SIZE` of each record value (default: 1KiB)"},
		&cli.StringFlag{Name: "duration", Usage: "`DURATION` of the run (default: 10s)"},
		&cli.StringFlag{Name: "rate", Usage: "maximum total `RATE`, such as 1000/s, 10MiB/s or max"},
		&cli.StringFlag{Name: "acks", Usage: "`ACKS`: all (default), 1 or 0"},
		&cli.StringFlag{Name: "compression", Aliases: []string{"z"}, Usage: "`CODEC`: none (default), gzip, snappy, lz4, zstd"},
		&cli.BoolFlag{Name: "idempotent", Usage: "use an idempotent producer; disable with --idempotent=false"},
		&cli.BoolFlag{Name: "create", Usage: "create the topic before the run, and delete it afterwards"},
		&cli.IntFlag{Name: "partitions", Aliases: []string{"p"}, Usage: "with --create: create the topic with `N` partitions"},
		&cli.IntFlag{Name: "replication-factor", Aliases: []string{"r"}, Usage: "with --create: create the topic " +
			"with a replication factor of `N`"},
	}
}

func recordsFlag() cli.Flag {
	return &cli.IntFlag{Name: "records", Usage: "stop after `N` records, regardless of the duration"}
}

// producerFlags returns the flags that `kctl bench produce` and `kctl bench tail` share.
func producerFlags() []cli.Flag {
	return slices.Concat(loadFlags(), windowFlags(), []cli.Flag{
		&cli.IntFlag{Name: "clients", Value: 1, Usage: "number of producers (`N`), each with its own connections"},
		&cli.BoolFlag{Name: "raw", Usage: "send prebuilt batches, to minimize kctl's own CPU usage"},
		&cli.StringFlag{
			Name: "batch-size", Usage: "maximum batch `SIZE` (default: the topic's limit; 16KiB with --raw)",
		},
	})
}

func benchProduceCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "produce",
		Usage:     "produce generated records as fast as possible or at a fixed rate",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Produces generated records, and reports throughput and latency.\n\n"+
			"Latency is measured from when a record is passed to the client until it is acknowledged, so at full "+
			"speed it consists mostly of time in the client's buffer. With --transaction, latency is measured per "+
			"transaction.\n\n"+
			"With --raw, latency is measured per request. Five requests are in flight, each with one batch for every "+
			"partition and at most 1 MiB in size. --raw is not idempotent, rounds --records up to whole requests, "+
			"and stops if a partition leader changes.",
			"kctl bench produce load --create -p 6",
			"kctl bench produce load --size 100 --clients 4 -z lz4 --duration 30s",
			"kctl bench produce load --rate 5000/s --acks 1 -o json",
			"kctl bench produce load --raw --rate 10MiB/s --warm-up 2s"),
		Flags: cmdline.JoinFlags(append(producerFlags(), recordsFlag(),
			&cli.IntFlag{Name: "transaction", Usage: "commit a transaction every `N` records"},
		), output.Flags(), admin.ConnectionFlags()),
		Action: benchAction(s, benchProduce),
	})
}

// load holds the options of a benchmark that produces, parsed from its flags.
type load struct {
	window
	topic           string
	clients         int
	size, batchSize int64    // batchSize 0: the default
	records         int64    // 0: until the time is over
	transaction     int64    // the records in each transaction; 0: no transactions
	limit           ops.Rate // of each client
	raw             bool
	countAtConsumer bool // the consumers count the records; producers only measure latency
}

func parseLoad(c *cli.Context, clients int) (load, error) {
	q := load{
		topic: c.Args().First(), clients: clients, records: int64(c.Int("records")),
		transaction: int64(c.Int("transaction")), raw: c.Bool("raw"),
	}
	var err error
	if q.size, err = parseSize(c, "size", 1<<10); err != nil {
		return q, err
	}
	if q.batchSize, err = parseSize(c, "batch-size", 0); err != nil {
		return q, err
	}
	if q.limit, err = ops.ParseRate(c.String("rate")); err != nil {
		return q, err
	}
	switch {
	case q.clients < 1 || q.clients > 1000:
		return q, exit.Usagef("--clients must be between 1 and 1000")
	case c.IsSet("transaction") && q.transaction < 1:
		return q, exit.Usagef("--transaction must be at least 1")
	case q.raw && (q.transaction > 0 || c.Bool("idempotent")):
		return q, exit.Usagef("--raw resends the same batches, so it cannot be used with idempotence or transactions")
	}
	n := float64(q.clients)
	q.limit.RecordsPerSecond, q.limit.BytesPerSecond = q.limit.RecordsPerSecond/n, q.limit.BytesPerSecond/n
	duration := 10 * time.Second
	if q.records > 0 {
		duration = forever
	}
	q.window, err = parseWindow(c, duration)
	return q, err
}

func parseSize(c *cli.Context, flag string, otherwise int64) (int64, error) {
	if c.String(flag) == "" {
		return otherwise, nil
	}
	size, err := units.ParseSize(c.String(flag))
	if err == nil && (size < 1 || size > 64<<20) {
		err = exit.Usagef("--%s must be between 1 and 64MiB", flag)
	}
	return size, err
}

// recordsPerClient returns one client's share of the total that --records gives.
func (q load) recordsPerClient(client int) int64 {
	if q.records == 0 {
		return recordio.NoEndOffset
	}
	return (q.records + int64(q.clients-1-client)) / int64(q.clients)
}

func (q load) countAcknowledged(m *meter, records int64, sent time.Time) {
	m.addLatency(time.Since(sent))
	if !q.countAtConsumer {
		m.count(records, records*q.size)
	}
}

func benchProduce(s *ui.Session, c *cli.Context) (benchResult, error) {
	q, err := parseLoad(c, c.Int("clients"))
	if err != nil {
		return benchResult{}, err
	}
	l, remove, err := benchTopic(s, c)
	if err != nil {
		return benchResult{}, err
	}
	defer remove()
	m := newMeter()
	workers, err := producers(c, l, q, m)
	if err != nil {
		return benchResult{}, err
	}
	return q.measure(s, c, m, workers)
}

func producers(c *cli.Context, l *admin.Client, q load, m *meter) (workers []worker, _ error) {
	opts, err := recordio.ProducerOptions(c, l.Props)
	if err != nil {
		return nil, err
	}
	if q.raw {
		return rawProducers(c, l, q, m)
	}
	if q.batchSize == 0 {
		q.batchSize = int64(recordio.TopicMaxBatchBytes(c.Context, l, q.topic, 1<<20))
	}
	opts = append(opts, kgo.ProducerBatchMaxBytes(int32(q.batchSize)), kgo.DefaultProduceTopic(q.topic))
	for i := range q.clients {
		p := &producer{load: q, m: m, left: q.recordsPerClient(i), limiter: recordio.NewRateLimiter(q.limit)}
		if p.values, err = recordio.NewRandomRecordGenerator(fmt.Sprintf("size=%d seed=%d", q.size, i+1)); err != nil {
			return nil, err
		}
		workers = append(workers, func(ctx context.Context) error { return p.run(c.Context, ctx, l, opts) })
	}
	return workers, nil
}

// producer is one benchmark client. It sends until the run's time is over or it has sent its share
// of the records.
type producer struct {
	load
	m       *meter
	left    int64
	limiter *recordio.RateLimiter
	values  *recordio.RandomRecordGenerator
}

// next waits until the next record is due, and returns it. It returns nil when the run is over.
func (p *producer) next(ctx context.Context) *kgo.Record {
	if p.left <= 0 || p.limiter.Wait(ctx, p.size) != nil {
		return nil
	}
	p.left--
	r, _ := p.values.Next() // it never fails
	return r
}

func (p *producer) run(parent, ctx context.Context, l *admin.Client, opts []kgo.Opt) error {
	if p.transaction > 0 {
		opts = slices.Concat(opts, []kgo.Opt{
			kgo.TransactionalID("kctl-bench-" + rand.Text()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		})
	}
	cl, err := l.Derive(opts...)
	if err != nil {
		return exit.Usagef("%s", err)
	}
	defer cl.Close()
	if p.transaction > 0 {
		return p.sendInTransactions(ctx, cl, l.Timeout)
	}
	sending, cancel := sendContext(parent, p.load, l.Timeout)
	defer cancel()
	for r := p.next(ctx); r != nil; r = p.next(ctx) {
		sent := time.Now()
		cl.Produce(sending, r, func(_ *kgo.Record, err error) {
			if err != nil {
				p.m.fail(err)
				return
			}
			p.countAcknowledged(p.m, 1, sent)
		})
	}
	return cl.Flush(sending)
}

// sendInTransactions sends records in transactions. It ends its last transaction also after Ctrl-C,
// because an open one would block read_committed consumers.
func (p *producer) sendInTransactions(ctx context.Context, cl *kgo.Client, timeout time.Duration) error {
	for first := p.next(ctx); first != nil; first = p.next(ctx) {
		began, records := time.Now(), []*kgo.Record{first}
		for int64(len(records)) < p.transaction {
			r := p.next(ctx)
			if r == nil {
				break
			}
			records, began = append(records, r), time.Now()
		}
		if err := commit(context.WithoutCancel(ctx), cl, records, timeout); err != nil {
			return err
		}
		p.m.transactions.Add(1)
		p.countAcknowledged(p.m, int64(len(records)), began)
	}
	return nil
}

func commit(ctx context.Context, cl *kgo.Client, records []*kgo.Record, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(ctx, cl.Close)() // only closing the client cancels an in-flight record
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	err := cl.ProduceSync(ctx, records...).FirstErr()
	return cmp.Or(err, cl.EndTransaction(ctx, kgo.TransactionEndTry(err == nil)))
}

// sendContext limits how long records may stay in flight: the run's duration plus --timeout.
func sendContext(parent context.Context, q load, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(parent, q.warmUp+q.duration+timeout)
}

// benchTopic ensures that the topic exists. remove deletes a topic made by --create and closes the client.
func benchTopic(s *ui.Session, c *cli.Context) (l *admin.Client, remove func(), err error) {
	if l, err = admin.Connect(s, c, admin.WithProfileNotice); err != nil {
		return nil, nil, err
	}
	topic := c.Args().First()
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	if !c.Bool("create") {
		if _, err := l.Topics(ctx, []string{topic}, true); err != nil {
			l.Close()
			if errors.Is(err, kerr.UnknownTopicOrPartition) {
				err = &exit.Error{Err: err, Advice: "add --create to create the topic for the run"}
			}
			return nil, nil, err
		}
		return l, l.Close, nil
	}
	t, err := admin.NewTopicFromFlags(c)
	if err == nil {
		t.Topic = topic
		err = ops.TopicErrors(l.CreateTopics(ctx, false, t))
	}
	if err == nil {
		err = l.WaitForTopics(ctx, []string{topic}, 1)
	}
	if err != nil {
		l.Close()
		return nil, nil, err
	}
	return l, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), l.Timeout)
		defer cancel()
		if err := ops.TopicErrors(l.DeleteTopics(ctx, topic)); err != nil {
			s.Info("%s failed to delete topic %s: %s", s.Colourise("33", "warning:"), topic, err)
		}
		l.Close()
	}, nil
}
