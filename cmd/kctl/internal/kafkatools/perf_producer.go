package kafkatools

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/histogram"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
)

const perfAbout = "Compatible with the Apache Kafka tool of the same name. It uses the franz-go client, so compare " +
	"its results only with other runs of this tool."

var printMetrics = toolOption{"print-metrics", switchOption, "accepted without effect"}

func producerPerfTool() Tool {
	const noKeys = "this tool's records have no keys; use `kctl produce --gen` to generate records with keys"
	return Tool{
		name: "kafka-producer-perf-test", usage: "measure producer performance (Kafka-compatible)", about: perfAbout,
		options: commonOptions(
			toolOption{"topic", valueOption, "`TOPIC` to write to"},
			toolOption{"num-records", valueOption, "send `N` records in total"},
			toolOption{"throughput", valueOption, "send at most `N` records per second; -1: no limit"},
			toolOption{"record-size", valueOption, "`BYTES` of random letters in each record"},
			toolOption{"payload-file", valueOption, "`FILE` of values to choose from"},
			toolOption{"payload-delimiter", valueOption, "delimiter `TEXT` between the values in the file (default: " +
				"a line break)"},
			toolOption{"payload-monotonic", switchOption, "use increasing integers (0, 1, 2, ...) as values"},
			toolOption{"command-property", listOption, "producer property as `KEY=VALUE`"},
			toolOption{"producer-props", listOption, "`KEY=VALUE`; same as --command-property"},
			toolOption{"producer.config", valueOption, "`FILE`; same as --command-config"},
			toolOption{"transactional-id", valueOption, "produce in transactions with this transactional `ID`"},
			toolOption{"transaction-duration-ms", valueOption, "commit every `MILLISECONDS` (default: 3000)"},
			toolOption{"warmup-records", valueOption, "print a second summary that excludes the first `N` records"},
			toolOption{"reporting-interval", valueOption, "`MILLISECONDS` between progress lines (default: 5000)"},
			toolOption{"record-key-range", unsupportedOption, noKeys},
			toolOption{"key-distribution", unsupportedOption, noKeys},
			toolOption{"random-seed", valueOption, "`N`, accepted without effect"},
			printMetrics,
		),
		examples: []string{
			"kctl kafka-producer-perf-test --bootstrap-server localhost:9092 --topic orders --num-records 1000 --record-size 100 --throughput -1",
			"kctl kafka-producer-perf-test --topic orders --num-records 100 --record-size 100 --throughput 1000 --producer-props " +
				"bootstrap.servers=localhost:9092 acks=1",
		},
		run: runProducerPerf,
	}
}

// randomLetters returns a generator of record values of one size. The values are slices of a random
// buffer that is larger than a batch, so that they compress no better than newly generated ones.
func randomLetters(size int32) func(int64) []byte {
	const choices = 16 << 20
	pool := make([]byte, choices+int(size))
	_, _ = rand.Read(pool) // never fails
	for i, b := range pool {
		pool[i] = 'A' + b%26
	}
	return func(i int64) []byte { return pool[i*int64(size)%choices:][:size] }
}

// perfValues returns the function that gives the value of each record.
func perfValues(a *toolCall) (func(i int64) []byte, error) {
	source, err := a.exactlyOneOf("record-size", "payload-file", "payload-monotonic")
	switch source {
	case "payload-monotonic":
		return func(i int64) []byte { return strconv.AppendInt(nil, i, 10) }, nil
	case "record-size":
		size, err := requiredNumber[int32](a, source)
		if err != nil || size < 0 || size > 100<<20 {
			return nil, exit.Usagef("--record-size %s: expected 0 to 104857600 bytes", a.value(source))
		}
		return randomLetters(size), nil
	case "payload-file":
		text, err := ui.ReadFile(a.s.Interrupt, a.value(source))
		sep := []byte(cmp.Or(strings.ReplaceAll(a.value("payload-delimiter"), `\n`, "\n"), "\n"))
		if err != nil || len(text) == 0 {
			return nil, cmp.Or(err, exit.Usagef("%s is empty", a.value(source)))
		}
		values := bytes.Split(bytes.TrimSuffix(text, sep), sep)
		return func(int64) []byte { return values[mathrand.IntN(len(values))] }, nil
	}
	return nil, err
}

// producerPerf is one run of the tool.
type producerPerf struct {
	*toolCall
	records, warmup int64
	perSecond       float64 // 0 or less: no limit
	payload         func(i int64) []byte
	report          time.Duration
	txnDuration     time.Duration // 0: no transactions

	// These statistics need no lock: the client runs its callbacks one at a time, and only the
	// callbacks use the statistics before the last flush.
	all, steady, window sendStats
}

func newProducerPerf(a *toolCall) (*producerPerf, error) {
	records, errRecords := requiredNumber[int64](a, "num-records")
	warmup, errWarmup := a.int("warmup-records", 0)
	report, errReport := a.int("reporting-interval", 5000)
	txn, errTxn := a.int("transaction-duration-ms", 0)
	payload, errPayload := perfValues(a)
	if err := cmp.Or(errRecords, errWarmup, errReport, errTxn, errPayload); err != nil {
		return nil, err
	}
	perSecond, err := strconv.ParseFloat(a.value("throughput"), 64)
	if err != nil {
		return nil, exit.Usagef("--throughput %s: expected a number", a.value("throughput"))
	}
	if records <= int64(max(warmup, 0)) {
		return nil, exit.Usagef("--num-records must be greater than 0 and greater than --warmup-records")
	}
	return &producerPerf{
		toolCall: a, records: records, warmup: int64(warmup), perSecond: perSecond, payload: payload,
		report: units.MillisToDuration(int(report)), txnDuration: units.MillisToDuration(int(max(txn, 0))),
	}, nil
}

func runProducerPerf(a *toolCall) error {
	p, err := newProducerPerf(a)
	if err != nil {
		return err
	}
	rest, err := a.clientProperties(admin.ConsumerProperties, properties{"transactional.id": a.value("transactional-id")})
	if err != nil {
		return err
	}
	l, err := a.perfProducer(rest, p.useTransactions(rest.take("transactional.id", ""))...)
	if err != nil {
		return err
	}
	defer l.Close()
	if err := p.send(l.Kafka); err != nil {
		return err
	}
	a.print("%s", p.all.summary(""))
	if p.warmup > 0 {
		a.print("%s", p.steady.summary(" steady state"))
	}
	return nil
}

// perfProducer opens a producer whose client a benchmark uses directly.
func (a *toolCall) perfProducer(rest properties, opts ...kgo.Opt) (*recordio.Producer, error) {
	timeout, _ := deliveryTimeout(rest) // producer reports a bad value
	opts = append(opts, kgo.RecordDeliveryTimeout(timeout),
		kgo.DefaultProduceTopic(a.value("topic")), kgo.MaxBufferedRecords(10_000))
	p, err := a.producer(rest, opts...)
	if err == nil {
		_, _ = p.PrepareTopic(true) // the records fail with the same error
	}
	return p, err
}

// useTransactions decides whether the run uses transactions, and returns the options for them.
func (p *producerPerf) useTransactions(id string) []kgo.Opt {
	if id == "" && p.txnDuration == 0 {
		return nil
	}
	p.txnDuration = cmp.Or(p.txnDuration, 3*time.Second)
	p.setFlag("transaction", p.txnDuration.String())
	return []kgo.Opt{kgo.TransactionalID(cmp.Or(id, "performance-producer-"+rand.Text()))}
}

// send produces all records, and stops at the first that fails.
func (p *producerPerf) send(cl *kgo.Client) error {
	ctx, fail := context.WithCancelCause(p.ctx)
	defer fail(nil)
	check := func(err error) {
		if err != nil {
			fail(err)
		}
	}
	pacer, inTxn := recordio.NewRateLimiter(ops.Rate{RecordsPerSecond: max(p.perSecond, 0)}), p.txnDuration > 0
	for next := int64(0); next < p.records && ctx.Err() == nil; {
		if inTxn {
			check(cl.BeginTransaction())
		}
		for began := time.Now(); next < p.records && ctx.Err() == nil && (!inTxn || time.Since(began) < p.txnDuration); next++ {
			check(pacer.Wait(ctx, 0))
			sent, steady := time.Now(), next >= p.warmup
			cl.Produce(ctx, kgo.SliceRecord(p.payload(next)), func(r *kgo.Record, err error) {
				check(err)
				if ctx.Err() == nil {
					p.acknowledged(sent, len(r.Value), steady)
				}
			})
		}
		check(cl.Flush(ctx))
		if inTxn && ctx.Err() == nil {
			check(cl.EndTransaction(ctx, kgo.TryCommit))
		}
	}
	return context.Cause(ctx)
}

func (p *producerPerf) acknowledged(sent time.Time, size int, steady bool) {
	now := time.Now()
	p.all.add(sent, now, size)
	if steady && p.warmup > 0 {
		p.steady.add(sent, now, size)
	}
	w := &p.window
	w.add(sent, now, size)
	if now.Sub(w.first) >= p.report {
		records, mb := w.rates()
		p.print("%d records sent, %.1f records/sec (%.2f MB/sec), %.1f ms avg latency, %.1f ms max latency.",
			w.latency.Count(), records, mb, w.meanMillis(), w.millis(1))
		_ = p.s.Flush() // the final flush reports any error
		*w = sendStats{first: now}
	}
}

// sendStats sums up acknowledged records.
type sendStats struct {
	first, last time.Time
	bytes       int64
	waited      time.Duration
	latency     histogram.Histogram
}

func (s *sendStats) add(sent, acked time.Time, size int) {
	s.first, s.last = cmp.Or(s.first, sent), acked
	s.bytes += int64(size)
	s.waited += acked.Sub(sent)
	s.latency.Add(acked.Sub(sent))
}

func (s *sendStats) rates() (records, megabytes float64) {
	seconds := s.last.Sub(s.first).Seconds()
	return float64(s.latency.Count()) / seconds, float64(s.bytes) / (1 << 20) / seconds
}

func (s *sendStats) meanMillis() float64 {
	return 1000 * s.waited.Seconds() / float64(s.latency.Count())
}

func (s *sendStats) millis(quantile float64) float64 {
	return 1000 * s.latency.Quantile(quantile).Seconds()
}

func (s *sendStats) summary(kind string) string {
	records, mb := s.rates()
	return fmt.Sprintf("%d%s records sent, %f records/sec (%.2f MB/sec), %.2f ms avg latency, %.2f ms max latency, "+
		"%.0f ms 50th, %.0f ms 95th, %.0f ms 99th, %.0f ms 99.9th.", s.latency.Count(), kind, records, mb, s.meanMillis(), s.millis(1),
		s.millis(0.5), s.millis(0.95), s.millis(0.99), s.millis(0.999))
}
