package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

func benchE2ECommand(s *ui.Session) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "e2e",
		Usage:     "measure end-to-end latency from producer to consumer",
		ArgsUsage: "TOPIC",
		Description: cmdline.BuildDescription("Produces records at --rate (1000/s by default) while a consumer tails the "+
			"topic. Records from other producers are not counted.",
			"kctl bench e2e ping --create",
			"kctl bench e2e ping --create --rate 100/s --size 100 --acks all -o json"),
		Flags:  cmdline.JoinFlags(append(loadFlags(), recordsFlag()), output.Flags(), admin.ConnectionFlags()),
		Action: benchAction(s, benchE2E),
	})
}

// e2eHeader is the record header that marks the records of one run. Its value is the time at which
// the record was sent, on this process's clock.
const e2eHeader = "kctl-bench-e2e"

func benchE2E(s *ui.Session, c *cli.Context) (benchResult, error) {
	q, err := parseLoad(c, 1)
	if err != nil {
		return benchResult{}, err
	}
	if c.String("rate") == "" {
		q.limit = ops.Rate{RecordsPerSecond: 1000}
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
	ranges, err := futureRanges(c.Context, l, q.topic)
	if err != nil {
		return benchResult{}, err
	}
	r := &e2e{l: l, q: q, begin: time.Now(), m: newMeter()}
	reporting, stop := context.WithCancel(c.Context)
	defer stop()
	go printProgress(reporting, s, r.m, r.begin)
	readOpts, cancel := context.WithCancel(c.Context)
	received := make(chan error, 1)
	go func() { received <- r.receive(readOpts, ranges) }()
	elapsed, err := r.send(c.Context, l, slices.Concat(opts, []kgo.Opt{kgo.ProducerLinger(0)}))
	if err == nil {
		r.awaitLastRecords(c.Context)
	}
	cancel()
	if e := <-received; !errors.Is(e, context.Canceled) {
		err = errors.Join(err, e)
	}
	if lost := r.sent - r.m.records.Load(); lost > 0 && err == nil {
		err = &exit.Error{Status: exit.Failed, Text: humanize.Number(lost) + " records were acknowledged but not " +
			"received by the consumer"}
	}
	return r.m.result("e2e", q.topic, elapsed), errors.Join(c.Context.Err(), err)
}

// e2e is a run with one producer and one consumer.
type e2e struct {
	l     *admin.Client
	q     load
	begin time.Time
	m     *meter
	sent  int64 // acknowledged; written by send only
}

func (r *e2e) receive(ctx context.Context, ranges []recordio.OffsetRange) error {
	readOpts := recordio.ReadOptions{Ranges: ranges}
	return recordio.Read(ctx, r.l, readOpts, func(_ *kgo.FetchPartition, rec *kgo.Record) (bool, error) {
		if h := len(rec.Headers); h != 1 || rec.Headers[0].Key != e2eHeader || len(rec.Headers[0].Value) != 8 {
			return true, nil
		}
		sent := time.Duration(binary.BigEndian.Uint64(rec.Headers[0].Value))
		r.m.addLatency(time.Since(r.begin) - sent)
		r.m.count(1, int64(len(rec.Value)))
		return true, nil
	}, func() error { return nil })
}

func (r *e2e) send(parent context.Context, l *admin.Client, opts []kgo.Opt) (time.Duration, error) {
	cl, err := l.Derive(opts...)
	if err != nil {
		return 0, exit.Usagef("%s", err)
	}
	defer cl.Close()
	g, err := recordio.NewRandomRecordGenerator("size=" + output.PlainText(r.q.size))
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(parent, r.q.duration)
	defer cancel()
	sending, stop := sendContext(parent, r.q, r.l.Timeout)
	defer stop()
	begin := time.Now()
	limiter := recordio.NewRateLimiter(r.q.limit)
	handed := int64(0)
	for ; r.q.records == 0 || handed < r.q.records; handed++ {
		if limiter.Wait(ctx, r.q.size) != nil {
			break
		}
		rec, _ := g.Next()
		rec.Topic = r.q.topic
		rec.Headers = []kgo.RecordHeader{{Key: e2eHeader, Value: binary.BigEndian.AppendUint64(nil, uint64(time.Since(r.begin)))}}
		cl.Produce(sending, rec, func(_ *kgo.Record, err error) {
			if err != nil {
				r.m.fail(err)
			}
		})
	}
	elapsed := time.Since(begin)
	err = cl.Flush(sending)
	r.sent = handed - r.m.failed.Load()
	return elapsed, err
}

// awaitLastRecords gives the last records time to arrive.
func (r *e2e) awaitLastRecords(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.l.Timeout)
	defer cancel()
	for r.m.records.Load() < r.sent && ctx.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
}
