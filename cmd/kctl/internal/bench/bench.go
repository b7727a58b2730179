// Package bench implements `kctl bench`.
package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/histogram"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/ops"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "bench",
		Usage: "measure how fast records are written, read, or both",
		Subcommands: []*cli.Command{
			benchProduceCommand(s),
			benchConsumeCommand(s),
			benchE2ECommand(s),
		},
	}
}

// benchResult is what a run measured.
type benchResult struct {
	workload string
	topic    string
	elapsed  time.Duration
	records  int64
	bytes    int64
	errors   int64
	latency  *histogram.Histogram // nil: none was measured
}

func benchColumns() []output.Column[benchResult] {
	cols := []output.Column[benchResult]{
		{Key: "workload", Doc: "produce, consume or e2e", Value: func(b benchResult) any { return b.workload }},
		{Key: "topic", Doc: "the topic used", Value: func(b benchResult) any { return b.topic }},
		{Key: "seconds", Doc: "how long it ran", Value: func(b benchResult) any { return round(b.elapsed.Seconds()) }},
		{Key: "records", Doc: "records acknowledged or read", Value: func(b benchResult) any { return b.records }},
		{Key: "bytes", Doc: "bytes of their keys and values", Value: func(b benchResult) any { return b.bytes }},
		{
			Key: "records_per_second", Doc: "records by seconds",
			Value: func(b benchResult) any { return round(float64(b.records) / b.elapsed.Seconds()) },
		},
		{
			Key: "bytes_per_second", Doc: "bytes by seconds",
			Value: func(b benchResult) any { return round(float64(b.bytes) / b.elapsed.Seconds()) },
		},
		{Key: "errors", Doc: "records that failed", Value: func(b benchResult) any { return b.errors }},
	}
	for _, q := range quantiles {
		cols = append(cols, output.Column[benchResult]{
			Key: "latency_ms_" + q.key,
			Doc: "latency that " + q.meaning + " do not exceed: from send to acknowledgement, with e2e to the consumer; null when not measured",
			Value: func(b benchResult) any {
				if b.latency == nil || b.latency.Count() == 0 {
					return nil
				}
				return round(float64(b.latency.Quantile(q.q)) / 1e6)
			},
		})
	}
	return cols
}

var quantiles = []struct {
	key, label, meaning string
	q                   float64
}{
	{"p50", "p50", "half of the records", 0.5},
	{"p95", "p95", "95 %", 0.95},
	{"p99", "p99", "99 %", 0.99},
	{"p999", "p99.9", "99.9 %", 0.999},
	{"max", "max", "all", 1},
}

func round(f float64) float64 {
	if f >= 1000 {
		return math.Round(f)
	}
	return math.Round(f*1000) / 1000
}

func (b benchResult) String() string {
	seconds := b.elapsed.Seconds()
	text := fmt.Sprintf("%.1f s   %.1f MB/s   %s rec/s", seconds, float64(b.bytes)/seconds/1e6,
		units.FormatCount(int64(float64(b.records)/seconds)))
	if b.latency != nil && b.latency.Count() > 0 {
		text += "   latency ms"
		for _, q := range quantiles {
			text += " " + q.label + " " + threeDigits(float64(b.latency.Quantile(q.q))/1e6)
		}
	}
	return text + fmt.Sprintf("   errors %d", b.errors)
}

// threeDigits writes a number with the digits that matter and without an exponent.
func threeDigits(f float64) string {
	switch {
	case f >= 100:
		return fmt.Sprintf("%.0f", f)
	case f >= 10:
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.2f", f)
}

// benchAction runs a workload and prints its result: a line for people, or -o.
func benchAction(s *ui.Session, work func(*ui.Session, *cli.Context) (benchResult, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := output.NewPrinter(s, c)
		if err != nil {
			return err
		}
		p.Single = true
		if p.Format == "schema" {
			return output.PrintSchema(p, benchColumns())
		}
		if err := cmdline.NeedArgs(c, 1, 1, "topic"); err != nil {
			return err
		}
		b, err := work(s, c)
		if err != nil {
			return err
		}
		if p.Format == "table" {
			_, err = fmt.Fprintln(s.Out, b)
		} else {
			err = output.PrintRows(p, benchColumns(), []benchResult{b})
		}
		if err == nil && b.errors > 0 {
			err = &exit.Error{Status: exit.Failed, Text: humanize.Count(b.errors, "record") + " failed"}
		}
		return err
	}
}

func loadFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "size", Usage: "`SIZE` of each value (default: 1KiB)"},
		&cli.StringFlag{Name: "duration", Usage: "`DURATION` of the run (default: 10s)"},
		&cli.IntFlag{Name: "records", Usage: "stop after `N` records, whatever the time"},
		&cli.StringFlag{Name: "rate", Usage: "at most `RATE` in all: 1000/s, 10MiB/s, max"},
		&cli.StringFlag{Name: "acks", Usage: "`ACKS`: all (default), 1 or 0"},
		&cli.StringFlag{Name: "compression", Aliases: []string{"z"}, Usage: "`CODEC`: none (default), gzip, snappy, lz4, zstd"},
		&cli.BoolFlag{Name: "idempotent", Usage: "--idempotent=false switches idempotence off"},
		&cli.BoolFlag{Name: "create", Usage: "create the topic first, and delete it at the end"},
		&cli.IntFlag{Name: "partitions", Aliases: []string{"p"}, Usage: "`N` partitions with --create"},
		&cli.IntFlag{Name: "replication-factor", Aliases: []string{"r"}, Usage: "`N` replicas with --create"},
	}
}

func benchProduceCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:      "produce",
		Usage:     "write generated records as fast as possible, or at a rate",
		ArgsUsage: "TOPIC",
		Description: cmdline.Describe("Latency counts from handing a record to the client to its acknowledgement, so at full speed it is "+
			"mostly waiting in the client's buffer.",
			"kctl bench produce load --create -p 6",
			"kctl bench produce load --size 100 --clients 4 -z lz4 --duration 30s",
			"kctl bench produce load --rate 5000/s --acks 1 -o json"),
		Flags: cmdline.FlagSet(append(loadFlags(),
			&cli.IntFlag{Name: "clients", Value: 1, Usage: "`N` producers with connections of their own"},
		), output.Flags(), admin.Flags()),
		Action: benchAction(s, benchProduce),
	}
}

// load is what the flags of a producing workload ask for.
type load struct {
	topic    string
	clients  int
	size     int64
	duration time.Duration
	records  int64 // 0: until the time is over
	limit    units.Rate
}

func parseLoad(c *cli.Context, clients int) (load, error) {
	q := load{topic: c.Args().First(), clients: clients, records: int64(c.Int("records"))}
	var err error
	if q.size, err = units.ParseSize(cmp.Or(c.String("size"), "1KiB")); err != nil {
		return q, err
	}
	if q.size < 1 || q.size > 64<<20 {
		return q, exit.Usagef("--size is between 1 and 64MiB")
	}
	if q.duration, err = units.ParseDuration(cmp.Or(c.String("duration"), "10s")); err != nil {
		return q, err
	}
	if q.limit, err = units.ParseRate(c.String("rate")); err != nil {
		return q, err
	}
	if q.clients < 1 || q.clients > 1000 {
		return q, exit.Usagef("--clients is between 1 and 1000")
	}
	n := float64(q.clients)
	q.limit.RecordsPerSecond, q.limit.BytesPerSecond = q.limit.RecordsPerSecond/n, q.limit.BytesPerSecond/n
	if q.records > 0 && !c.IsSet("duration") {
		q.duration = math.MaxInt64 / 2
	}
	return q, nil
}

// meter counts the progress of a running workload.
type meter struct {
	records, bytes, failed atomic.Int64
	firstError             atomic.Pointer[error]
	latency                *histogram.Histogram
}

func (m *meter) fail(err error) {
	m.failed.Add(1)
	m.firstError.CompareAndSwap(nil, &err)
}

func (m *meter) result(workload, topic string, elapsed time.Duration) benchResult {
	return benchResult{workload, topic, elapsed, m.records.Load(), m.bytes.Load(), m.failed.Load(), m.latency}
}

// report prints progress: in place every second on a terminal, otherwise a line every ten seconds.
func report(ctx context.Context, s *ui.Session, m *meter, begin time.Time) {
	every, end := 10*time.Second, "\n"
	if s.ErrTTY {
		every, end = time.Second, "\r"
	}
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			if s.ErrTTY {
				fmt.Fprint(s.Stderr, "\x1b[K")
			}
			return
		case <-t.C:
			b := m.result("", "", time.Since(begin))
			b.latency = nil
			fmt.Fprintf(s.Stderr, "%s%s", b, end)
		}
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
	opts, err := recordio.ProducerOptions(c, l.Props)
	if err != nil {
		return benchResult{}, err
	}
	m := &meter{latency: &histogram.Histogram{}}
	begin := time.Now()
	ctx, cancel := context.WithTimeout(c.Context, q.duration)
	defer cancel()
	reporting, stop := context.WithCancel(c.Context)
	defer stop()
	go report(reporting, s, m, begin)
	results := make(chan error, q.clients)
	for i := range q.clients {
		go func() { results <- benchProducer(c.Context, ctx, l, q, i, opts, m) }()
	}
	for range q.clients {
		err = errors.Join(err, <-results)
	}
	elapsed := time.Since(begin)
	if c.Context.Err() != nil {
		return benchResult{}, c.Context.Err()
	}
	if e := m.firstError.Load(); e != nil && m.records.Load() == 0 {
		err = *e
	}
	return m.result("produce", q.topic, elapsed), err
}

// benchProducer is one client that sends until the time is over or its share is sent.
func benchProducer(parent, ctx context.Context, l *admin.Client, q load, number int, opts []kgo.Opt, m *meter) error {
	cl, err := l.Derive(slices.Concat(opts, []kgo.Opt{
		kgo.ProducerBatchMaxBytes(recordio.BatchLimit(ctx, l, q.topic, 1<<20)),
	})...)
	if err != nil {
		return exit.Usagef("%s", err)
	}
	defer cl.Close()
	g, err := recordio.NewGenerator(fmt.Sprintf("size=%d seed=%d", q.size, number+1))
	if err != nil {
		return err
	}
	share := q.records / int64(q.clients)
	if int64(number) < q.records%int64(q.clients) {
		share++
	}
	sending, cancel := sendingTime(parent, q, l.Timeout)
	defer cancel()
	pace := recordio.NewPacer(q.limit)
	for n := int64(0); q.records == 0 || n < share; n++ {
		if pace.Wait(ctx, q.size) != nil {
			break
		}
		r, _ := g.Next()
		r.Topic = q.topic
		sent := time.Now()
		cl.Produce(sending, r, func(_ *kgo.Record, err error) {
			if err != nil {
				m.fail(err)
				return
			}
			m.latency.Add(time.Since(sent))
			m.records.Add(1)
			m.bytes.Add(q.size)
		})
	}
	return cl.Flush(sending)
}

// sendingTime limits how long records may stay in flight: the run's duration plus --timeout.
func sendingTime(parent context.Context, q load, timeout time.Duration) (context.Context, context.CancelFunc) {
	if q.duration > math.MaxInt64/2-timeout {
		return context.WithCancel(parent)
	}
	return context.WithTimeout(parent, q.duration+timeout)
}

// benchTopic ensures that the topic exists. remove deletes a topic made by --create and closes the client.
func benchTopic(s *ui.Session, c *cli.Context) (l *admin.Client, remove func(), err error) {
	if l, err = admin.Connect(s, c); err != nil {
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
	t, err := admin.NewTopic(c)
	if err == nil {
		t.Topic = topic
		err = ops.AllTopics(l.CreateTopics(ctx, false, t))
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
		if err := ops.AllTopics(l.DeleteTopics(ctx, topic)); err != nil {
			s.Say("%s topic %s is still there: %s", s.Paint("33", "warning:"), topic, err)
		}
		l.Close()
	}, nil
}
