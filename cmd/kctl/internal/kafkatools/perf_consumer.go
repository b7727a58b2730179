package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/util/startoffsets"
)

func consumerPerfTool() Tool {
	return Tool{
		name: "kafka-consumer-perf-test", usage: "measure consumer performance (Kafka-compatible)", about: perfAbout,
		options: commonOptions(
			toolOption{"broker-list", valueOption, "`HOST:PORT`; same as --bootstrap-server"},
			toolOption{"topic", valueOption, "`TOPIC` to read"},
			toolOption{"include", valueOption, "read the topics that match `REGEX`"},
			toolOption{"num-records", valueOption, "stop after `N` records"},
			toolOption{"messages", valueOption, "`N`; same as --num-records"},
			toolOption{"group", valueOption, "`GROUP` to join (default: a new one)"},
			toolOption{"from-latest", switchOption, "start at the latest offset if the group has no committed offset"},
			toolOption{"fetch-size", valueOption, "maximum `BYTES` per partition in one fetch"},
			toolOption{"timeout", valueOption, "stop after `MILLISECONDS` without a record (default: 10000)"},
			toolOption{"show-detailed-stats", switchOption, "print one line per reporting interval instead of the summary"},
			toolOption{"reporting-interval", valueOption, "reporting interval in `MILLISECONDS` (default: 5000)"},
			toolOption{"hide-header", switchOption, "do not print the header"},
			toolOption{"command-property", listOption, "consumer property as `KEY=VALUE`"},
			toolOption{"consumer.config", valueOption, "`FILE`; same as --command-config"},
			toolOption{"threads", valueOption, "`N`, accepted without effect"},
			toolOption{"socket-buffer-size", valueOption, "`BYTES`, accepted without effect"},
			toolOption{"date-format", unsupportedOption, "times are always printed as yyyy-MM-dd HH:mm:ss:SSS"},
			printMetrics,
		),
		examples: []string{
			"kctl kafka-consumer-perf-test --bootstrap-server localhost:9092 --topic orders --num-records 1",
			"kctl kafka-consumer-perf-test --bootstrap-server localhost:9092 --topic orders --num-records 100000 --timeout 1000",
		},
		run: runConsumerPerf,
	}
}

// consumerPerf is one run of the tool.
type consumerPerf struct {
	*toolCall
	joined atomic.Pointer[time.Time] // when the first assignment arrived
}

// consumerSample holds the totals that a consumer had read at one moment.
type consumerSample struct {
	at             time.Time
	records, bytes int64
}

func runConsumerPerf(a *toolCall) error {
	a.setDefault("num-records", a.value("messages"))
	p := &consumerPerf{toolCall: a}
	records, errRecords := requiredNumber[int64](a, "num-records")
	timeout, errTimeout := a.int("timeout", 10_000)
	report, errReport := a.int("reporting-interval", 5000)
	rest, err := a.clientProperties(admin.ProducerProperties, properties{"max.partition.fetch.bytes": a.value("fetch-size")})
	if err := cmp.Or(errRecords, errTimeout, errReport, err); err != nil {
		return err
	}
	a.warnOfUnusedProperties(rest)
	var q recordio.Subscription
	l, err := a.connectConsumer(&q)
	if err != nil {
		return err
	}
	defer l.Close()
	cl, err := l.Derive(p.clientOptions(q)...)
	if err != nil {
		return err
	}
	defer cl.Close()
	head := "start.time, end.time"
	if !a.has("hide-header") {
		if a.has("show-detailed-stats") {
			head = "time, threadId"
		}
		a.print("%s, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, "+
			"fetch.MB.sec, fetch.nMsg.sec", head)
	}
	if err := p.read(cl, records, units.MillisToDuration(timeout), units.MillisToDuration(report)); err != nil {
		return err
	}
	return cl.CommitUncommittedOffsets(a.ctx)
}

func (p *consumerPerf) clientOptions(q recordio.Subscription) []kgo.Opt {
	reset := kgo.NewOffset().AtStart()
	if p.has("from-latest") {
		reset = kgo.NewOffset().AtEnd()
	}
	opts := []kgo.Opt{
		kgo.FetchIsolationLevel(q.Isolation), kgo.AllowAutoTopicCreation(), kgo.ConsumeResetOffset(reset),
		kgo.ConsumerGroup(cmp.Or(p.value("group"), fmt.Sprint("perf-consumer-", rand.Int32()))),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { p.joined.CompareAndSwap(nil, new(time.Now())) }),
	}
	commitStarts := func(ctx context.Context, cl *kgo.Client, starts startoffsets.Offsets, err error) {
		recordio.CommitStartOffsets(ctx, p.s, cl, starts, err)
	}
	return slices.Concat(opts, q.Options, startoffsets.ResolveOnAssignment(commitStarts))
}

func (p *consumerPerf) read(cl *kgo.Client, want int64, timeout, report time.Duration) error {
	now := consumerSample{at: time.Now()}
	reported := now
	for now.records < want {
		ctx, cancel := context.WithTimeout(p.ctx, timeout)
		fetches := cl.PollRecords(ctx, int(min(want-now.records, 1<<20)))
		cancel()
		if err := fetches.Err(); errors.Is(err, context.DeadlineExceeded) {
			p.print("WARNING: Exiting before consuming the expected number of records: timeout (%d ms) exceeded. "+
				"You can use the --timeout option to increase the timeout.", timeout.Milliseconds())
			break
		} else if err := cmp.Or(p.ctx.Err(), recordio.FatalPollError(p.s, fetches)); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			now.records++
			now.bytes += int64(len(r.Key) + len(r.Value))
		})
		if now.at = time.Now(); p.has("show-detailed-stats") && now.at.Sub(reported.at) >= report && now.records < want {
			p.printStats(reported, now)
			reported = now
		}
	}
	p.printStats(reported, now)
	return nil
}

// printStats prints one line of statistics: the totals at the later sample, and the rates between
// the two samples.
func (p *consumerPerf) printStats(from, to consumerSample) {
	stamp := func(t time.Time) string { return strings.Replace(t.Format("2006-01-02 15:04:05.000"), ".", ":", 1) }
	head := stamp(from.at) + ", " + stamp(to.at)
	if p.has("show-detailed-stats") {
		head = stamp(to.at) + ", 0"
	}
	all := max(to.at.Sub(from.at), time.Millisecond)
	joining := max(cmp.Or(p.joined.Load(), &to.at).Sub(from.at), 0)
	fetching := max(all-joining, time.Millisecond)
	mb, n := float64(to.bytes-from.bytes)/(1<<20), float64(to.records-from.records)
	p.print("%s, %.4f, %.4f, %d, %.4f, %d, %d, %.4f, %.4f", head, float64(to.bytes)/(1<<20), mb/all.Seconds(), to.records, n/all.Seconds(),
		joining.Milliseconds(), fetching.Milliseconds(), mb/fetching.Seconds(), n/fetching.Seconds())
	_ = p.s.Flush() // the final flush reports any error
}
