package bench

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func benchConsumeCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "consume",
		Usage:     "consume a topic as fast as possible",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Measures consumer throughput by reading the records that are currently in the "+
			"topic, either once or repeatedly with --repeat.",
			"kctl bench consume load",
			"kctl bench consume load --clients 4 --duration 10s -o json",
			"kctl bench consume load --raw"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.IntFlag{Name: "clients", Value: 1, Usage: "number of consumers (`N`) that share the partitions"},
			&cli.StringFlag{Name: "duration", Usage: "stop after `DURATION` (default: at the end of the topic)"},
			&cli.IntFlag{Name: "records", Usage: "stop after `N` records"},
			&cli.StringFlag{Name: "isolation", Usage: "`LEVEL`: read_uncommitted (default) or read_committed"},
			&cli.BoolFlag{Name: "raw", Usage: "parse only batch headers, to reduce kctl's own CPU usage"},
			&cli.BoolFlag{Name: "repeat", Usage: "read the topic repeatedly until --duration has elapsed"},
		}, windowFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: benchAction(s, benchConsume),
	})
}

// consumerOptions holds the options of a benchmark that reads, parsed from its flags.
type consumerOptions struct {
	clients     int
	records     int64 // 0: all
	isolation   kgo.IsolationLevel
	raw, repeat bool
}

func benchConsume(s *ui.Session, c *cli.Context) (benchResult, error) {
	q := consumerOptions{
		clients: c.Int("clients"), records: int64(c.Int("records")), raw: c.Bool("raw"), repeat: c.Bool("repeat"),
	}
	switch {
	case q.clients < 1 || q.clients > 1000:
		return benchResult{}, exit.Usagef("--clients must be between 1 and 1000")
	case q.repeat && c.String("duration") == "":
		return benchResult{}, exit.Usagef("--repeat requires --duration")
	case !q.repeat && c.String("warm-up") != "":
		return benchResult{}, exit.Usagef("--warm-up requires --repeat")
	}
	w, err := parseWindow(c, forever)
	if err != nil {
		return benchResult{}, err
	}
	l, err := admin.Connect(s, c)
	if err != nil {
		return benchResult{}, err
	}
	defer l.Close()
	if q.isolation, err = recordio.IsolationLevel(c, l.Props, kgo.ReadUncommitted()); err != nil {
		return benchResult{}, err
	}
	if q.raw && q.isolation == kgo.ReadCommitted() {
		return benchResult{}, exit.Usagef("--raw cannot be used with read_committed, because it also counts aborted records")
	}
	logs, err := l.LogRanges(c.Context, []string{c.Args().First()}, q.isolation)
	if err != nil {
		return benchResult{}, err
	}
	var ranges []recordio.OffsetRange
	for _, g := range logs {
		if g.Start < g.End {
			ranges = append(ranges, recordio.OffsetRange{Log: g, From: g.Start, End: g.End})
		}
	}
	m := newMeter()
	workers, err := q.workers(c.Context, l, ranges, m)
	if err != nil {
		return benchResult{}, err
	}
	return w.measure(s, c, m, workers)
}

func (q consumerOptions) workers(ctx context.Context, l *admin.Client, ranges []recordio.OffsetRange, m *meter) ([]worker, error) {
	shares := make([][]recordio.OffsetRange, min(q.clients, len(ranges)))
	for i, offsetRange := range ranges {
		shares[i%q.clients] = append(shares[i%q.clients], offsetRange)
	}
	if q.raw && len(ranges) > 0 {
		return q.rawWorkers(ctx, l, shares, m)
	}
	var workers []worker
	for _, share := range shares {
		readOpts := recordio.ReadOptions{Ranges: share, Isolation: q.isolation}
		workers = append(workers, func(ctx context.Context) error {
			return q.repeatRead(ctx, m, func() error {
				return recordio.Read(ctx, l, readOpts, func(_ *kgo.FetchPartition, r *kgo.Record) (bool, error) {
					return q.wantsMore(m.count(1, int64(len(r.Key)+len(r.Value)))), nil
				}, func() error { return nil })
			})
		})
	}
	return workers, nil
}

func (q consumerOptions) wantsMore(read int64) bool { return q.records == 0 || read < q.records }

// repeatRead calls the function read once. With --repeat it calls it again until the run ends.
func (q consumerOptions) repeatRead(ctx context.Context, m *meter, read func() error) error {
	for {
		if err := read(); err != nil || !q.repeat || ctx.Err() != nil || !q.wantsMore(m.records.Load()) {
			return err
		}
	}
}

func benchTailCommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "tail",
		Usage:     "produce as fast as possible while a consumer tails the topic",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Produces records like `kctl bench produce`, and reports the produce latency. "+
			"During the run, one consumer tails the topic. The reported record and byte counts are measured at that "+
			"consumer.",
			"kctl bench tail ping --create -p 6 --rate 10MiB/s",
			"kctl bench tail ping --create --raw --rate 10MiB/s -o json"),
		Flags:  cmdline.JoinFlags(producerFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: benchAction(s, benchTail),
	})
}

func benchTail(s *ui.Session, c *cli.Context) (benchResult, error) {
	q, err := parseLoad(c, c.Int("clients"))
	if err != nil {
		return benchResult{}, err
	}
	q.countAtConsumer = true
	l, remove, err := benchTopic(s, c)
	if err != nil {
		return benchResult{}, err
	}
	defer remove()
	ranges, err := futureRanges(c.Context, l, q.topic)
	if err != nil {
		return benchResult{}, err
	}
	m := newMeter()
	readers, err := consumerOptions{clients: 1, raw: q.raw}.workers(c.Context, l, ranges, m)
	if err != nil {
		return benchResult{}, err
	}
	writers, err := producers(c, l, q, m)
	if err != nil {
		return benchResult{}, err
	}
	return q.measure(s, c, m, slices.Concat(readers, writers))
}

// futureRanges returns, for each partition of a topic, an offset range that covers the records which
// are yet to be written.
func futureRanges(ctx context.Context, l *admin.Client, topic string) (ranges []recordio.OffsetRange, _ error) {
	logs, err := l.LogRanges(ctx, []string{topic}, kgo.ReadUncommitted())
	for _, g := range logs {
		ranges = append(ranges, recordio.OffsetRange{Log: g, From: g.End, End: recordio.NoEndOffset})
	}
	return ranges, err
}
