// Package bench implements `kctl bench`, which measures produce and consume throughput and latency
// against any Kafka-compatible cluster. A benchmark runs workers that report to a shared meter. The
// workers use franz-go, or with --raw a direct connection to each leader, which minimizes kctl's
// own CPU usage.
package bench

import (
	"fmt"
	"math"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/histogram"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/humanize"
)

func Command(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name:  "bench",
		Usage: "benchmark produce and consume throughput and latency",
		Subcommands: []*cli.Command{
			benchProduceCommand(s),
			benchConsumeCommand(s),
			benchTailCommand(s),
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

	transactions int64
	brokerCPU    *time.Duration // nil without --broker-cpu
}

// cpuPerGiB returns the brokers' CPU seconds per GiB of data. It returns false if CPU time was not
// measured or no data was transferred.
func (b benchResult) cpuPerGiB() (float64, bool) {
	if b.brokerCPU == nil || b.bytes == 0 {
		return 0, false
	}
	return b.brokerCPU.Seconds() / float64(b.bytes) * (1 << 30), true
}

func benchColumns() []output.Column[benchResult] {
	cols := []output.Column[benchResult]{
		{
			Key: "workload", Doc: "kind of benchmark: produce, consume, tail or e2e",
			Value: func(b benchResult) any { return b.workload },
		},
		{Key: "topic", Doc: "topic name", Value: func(b benchResult) any { return b.topic }},
		{Key: "seconds", Doc: "duration of the run", Value: func(b benchResult) any { return round(b.elapsed.Seconds()) }},
		{
			Key: "records", Doc: "number of records acknowledged or consumed",
			Value: func(b benchResult) any { return b.records },
		},
		{
			Key: "bytes", Doc: "size of the keys and values in bytes, or of whole batches when consuming with --raw",
			Value: func(b benchResult) any { return b.bytes },
		},
		{
			Key: "records_per_second", Doc: "records per second",
			Value: func(b benchResult) any { return round(float64(b.records) / b.elapsed.Seconds()) },
		},
		{
			Key: "bytes_per_second", Doc: "bytes per second",
			Value: func(b benchResult) any { return round(float64(b.bytes) / b.elapsed.Seconds()) },
		},
		{Key: "errors", Doc: "number of records that failed", Value: func(b benchResult) any { return b.errors }},
	}
	for _, q := range quantiles {
		cols = append(cols, output.Column[benchResult]{
			Key: "latency_ms_" + q.key,
			Doc: q.meaning + " latency in milliseconds, from send to acknowledgement (for e2e, to receipt by the " +
				"consumer); null if not measured",
			Value: func(b benchResult) any {
				if b.latency == nil || b.latency.Count() == 0 {
					return nil
				}
				return round(float64(b.latency.Quantile(q.q)) / 1e6)
			},
		})
	}
	return append(cols, output.Column[benchResult]{
		Key: "transactions_per_second", Doc: "transaction commits per second",
		Value: func(b benchResult) any { return round(float64(b.transactions) / b.elapsed.Seconds()) },
	}, output.Column[benchResult]{
		Key: "broker_cpu_seconds", Doc: "total user and system CPU time of the brokers specified with --broker-cpu; " +
			"null if that flag was not specified",
		Value: func(b benchResult) any {
			if b.brokerCPU == nil {
				return nil
			}
			return round(b.brokerCPU.Seconds())
		},
	}, output.Column[benchResult]{
		Key: "broker_cpu_seconds_per_gib", Doc: "broker CPU time per GiB of data",
		Value: func(b benchResult) any {
			if seconds, ok := b.cpuPerGiB(); ok {
				return round(seconds)
			}
			return nil
		},
	})
}

var quantiles = []struct {
	key, label, meaning string
	q                   float64
}{
	{"p50", "p50", "median", 0.5},
	{"p95", "p95", "95th percentile", 0.95},
	{"p99", "p99", "99th percentile", 0.99},
	{"p999", "p99.9", "99.9th percentile", 0.999},
	{"max", "max", "maximum", 1},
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
		humanize.Number(int64(float64(b.records)/seconds)))
	if b.transactions > 0 {
		text += "   " + humanize.Number(int64(float64(b.transactions)/seconds)) + " txn/s"
	}
	if perGiB, ok := b.cpuPerGiB(); ok {
		text += "   broker CPU " + threeDigits(perGiB) + " s/GiB"
	}
	if b.latency != nil && b.latency.Count() > 0 {
		text += "   latency ms"
		for _, q := range quantiles {
			text += " " + q.label + " " + threeDigits(float64(b.latency.Quantile(q.q))/1e6)
		}
	}
	return text + fmt.Sprintf("   errors %d", b.errors)
}

// threeDigits formats a number with about three significant digits and without an exponent.
func threeDigits(f float64) string {
	switch {
	case f >= 100:
		return fmt.Sprintf("%.0f", f)
	case f >= 10:
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.2f", f)
}

// benchAction returns an action that runs a workload and prints its result, either as one line of
// text or in the format that -o selects.
func benchAction(s *ui.Session, work func(*ui.Session, *cli.Context) (benchResult, error)) cli.ActionFunc {
	return func(c *cli.Context) error {
		p, err := output.NewPrinter(s, c)
		if err != nil {
			return err
		}
		p.Single = true
		if p.Format == "schema" {
			return output.PrintJSONKeyDocs(p, benchColumns())
		}
		if err := cmdline.CheckArgCount(c, 1, 1, "topic"); err != nil {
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
