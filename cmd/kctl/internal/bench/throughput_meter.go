package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/histogram"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
)

// forever is the duration of a run that is limited by a number of records and not by time.
const forever = time.Duration(math.MaxInt64 / 2)

func windowFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "warm-up", Usage: "`DURATION` to generate load before the measurement starts"},
		&cli.StringSliceFlag{
			Name: "broker-cpu",
			Usage: "report the CPU time of `BROKER`, specified as a process ID (Linux only) or the URL of its " +
				"/metrics; repeat for each broker",
		},
	}
}

// window defines the period during which a run is measured, and the brokers whose CPU time is
// counted.
type window struct {
	warmUp, duration time.Duration
	brokers          []cpuSource
}

func parseWindow(c *cli.Context, duration time.Duration) (w window, err error) {
	w.duration = duration
	if text := c.String("duration"); text != "" {
		if w.duration, err = units.ParseDuration(text); err != nil {
			return w, err
		}
	}
	if text := c.String("warm-up"); text != "" {
		if c.Int("records") > 0 {
			return w, exit.Usagef("--warm-up can be used with --duration, but not with --records")
		}
		if w.warmUp, err = units.ParseDuration(text); err != nil {
			return w, err
		}
	}
	w.duration, w.warmUp = min(w.duration, forever), min(w.warmUp, forever/2)
	w.brokers, err = parseCPUSources(c.Context, c.StringSlice("broker-cpu"))
	return w, err
}

// meter counts the progress of a running workload.
type meter struct {
	records, bytes, transactions, failed atomic.Int64
	firstError                           atomic.Pointer[error]
	latency                              atomic.Pointer[histogram.Histogram]
}

func newMeter() *meter {
	m := &meter{}
	m.restart()
	return m
}

// restart resets all counters except the failure count.
func (m *meter) restart() {
	m.records.Store(0)
	m.bytes.Store(0)
	m.transactions.Store(0)
	m.latency.Store(&histogram.Histogram{})
}

// count adds records and bytes to the totals, and returns the number of records so far.
func (m *meter) count(records, bytes int64) int64 {
	m.bytes.Add(bytes)
	return m.records.Add(records)
}

func (m *meter) addLatency(d time.Duration) { m.latency.Load().Add(d) }

func (m *meter) fail(err error) {
	m.failed.Add(1)
	m.firstError.CompareAndSwap(nil, &err)
}

func (m *meter) result(workload, topic string, elapsed time.Duration) benchResult {
	return benchResult{
		workload: workload, topic: topic, elapsed: elapsed, records: m.records.Load(), bytes: m.bytes.Load(),
		errors: m.failed.Load(), latency: m.latency.Load(), transactions: m.transactions.Load(),
	}
}

// worker runs the load of one client or connection. It starts no new request once its context has
// ended.
type worker func(context.Context) error

// measure runs the workers, and measures from the end of the warm-up until the last worker has
// ended. The first error stops all workers.
func (w window) measure(s *ui.Session, c *cli.Context, m *meter, workers []worker) (benchResult, error) {
	var running sync.WaitGroup
	defer running.Wait()
	run, abort := context.WithCancelCause(c.Context)
	defer abort(nil)
	var working sync.WaitGroup
	load, stop := context.WithCancel(run)
	defer working.Wait()
	defer stop()
	start := func() {
		for _, work := range workers {
			working.Go(func() {
				if err := work(load); err != nil && (load.Err() == nil || !errors.Is(err, context.Canceled)) {
					abort(err)
				}
			})
		}
	}
	if w.warmUp > 0 {
		start()
		select {
		case <-time.After(w.warmUp):
		case <-run.Done():
			return benchResult{}, cmp.Or(c.Context.Err(), context.Cause(run))
		}
	}
	before, err := cpuTime(run, w.brokers)
	if err != nil {
		return benchResult{}, err
	}
	m.restart()
	begin := time.Now()
	if w.warmUp == 0 {
		start()
	}
	defer time.AfterFunc(w.duration, stop).Stop()
	running.Go(func() { printProgress(run, s, m, begin) })
	working.Wait()
	b := m.result(c.Command.Name, c.Args().First(), time.Since(begin))
	if run.Err() != nil {
		return b, cmp.Or(c.Context.Err(), context.Cause(run))
	}
	if e := m.firstError.Load(); e != nil && b.records == 0 {
		return b, *e
	}
	after, err := cpuTime(run, w.brokers)
	if len(w.brokers) > 0 {
		b.brokerCPU = new(after - before)
	}
	return b, err
}

// printProgress prints progress: in place every second on a terminal, otherwise a line every ten
// seconds.
func printProgress(ctx context.Context, s *ui.Session, m *meter, begin time.Time) {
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
