package findings

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/timeutil"
)

func expectMetrics(t *testing.T, e *Checker, clearance health.AccessLevel, want string) {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(e.Collector(clearance))
	began := time.Now()
	families, err := r.Gather()
	var got []string
	for _, f := range families {
		for _, m := range f.Metric {
			name := strings.TrimPrefix(f.GetName(), "karst_findings_")
			if len(m.Label) > 0 {
				name = m.Label[0].GetValue()
			}
			got = append(got, fmt.Sprint(name, "=", m.Gauge.GetValue()))
		}
	}
	if err != nil || strings.Join(got, " ") != want || time.Since(began) > 0 {
		t.Errorf("%q after %v, want %q at once (%v)", got, time.Since(began), want, err)
	}
	synctest.Wait()
}

// `karst_findings` has the findings of `kctl doctor`, never delays a scrape, is unknown when stale,
// and shows security findings only to an authorized user.
func TestScrapeReturnsOnlyCurrentAndAuthorizedFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var examined atomic.Int32
		var deposed atomic.Bool
		examine := func(context.Context) Result {
			if examined.Add(1) == 3 {
				return Result{Err: errors.New("no answer")}
			}
			time.Sleep(time.Second)
			down := health.Finding{ID: "broker-down"}
			found := []health.Finding{down, down, {ID: "http-open"}, {ID: "mirror-wide-acls"}}
			return Result{Findings: found, Partitions: 10_000}
		}
		e := New(Options{Check: examine, ExportsMetrics: func() bool { return !deposed.Load() }, Interval: 10 * time.Second})
		go func() { _ = e.Run(t.Context()) }()
		const current = " age_seconds=2 known=1"

		expectMetrics(t, e, health.AccessAnonymous, "known=0")
		time.Sleep(2 * time.Second)
		expectMetrics(t, e, health.AccessAnonymous, "broker-down=2"+current)
		expectMetrics(t, e, health.AccessDescribe, "broker-down=2 mirror-wide-acls=1"+current)
		expectMetrics(t, e, health.AccessDescribeConfigs, "broker-down=2 http-open=1 mirror-wide-acls=1"+current)
		time.Sleep(maxAge)
		if n := examined.Load(); n != 1 {
			t.Errorf("%d examinations", n)
		}
		expectMetrics(t, e, health.AccessAnonymous, "known=0")
		time.Sleep(time.Minute)
		expectMetrics(t, e, health.AccessAnonymous, "broker-down=2 age_seconds=60 known=1")
		expectMetrics(t, e, health.AccessAnonymous, "known=0") // the third has failed
		deposed.Store(true)
		expectMetrics(t, e, health.AccessAnonymous, "")
	})
}

func TestTimerChecksOnlyWhileActiveAndBacksOffByCost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var onDuty atomic.Bool
		var takes, observed atomic.Int64
		e := New(Options{
			Interval: 10 * time.Second, TimerActive: onDuty.Load, Observe: func(Result) { observed.Add(1) },
			Check: func(ctx context.Context) Result {
				timeutil.Sleep(ctx.Done(), time.Duration(takes.Load()))
				return Result{}
			},
		})
		go func() { _ = e.Run(t.Context()) }()
		expect := func(what string, each, within time.Duration, least, most int64) {
			takes.Store(int64(each))
			time.Sleep(within)
			if n := observed.Swap(0); n < least || n > most {
				t.Errorf("%s: %d examinations, want %d to %d", what, n, least, most)
			}
		}
		expect("off duty", time.Millisecond, time.Minute, 0, 0)
		onDuty.Store(true)
		expect("a new controller", time.Millisecond, 3*time.Second, 1, 1)
		expect("cheap", time.Millisecond, 100*time.Second, 10, 10)
		expect("slow for a while", 3*time.Second, time.Minute, 4, 6)
		expect("costly", time.Second, 50*time.Minute, 100, 104)
	})
}

func TestTimedOutHealthCheckReportsNoFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New(Options{Interval: time.Second, Check: func(ctx context.Context) Result {
			<-ctx.Done()
			return Result{}
		}})
		go func() { _ = e.Run(t.Context()) }()
		if r := e.AwaitResult(t.Context()); r.Err == nil || r.WasChecked(health.Finding{ID: "broker-down"}) {
			t.Errorf("%+v", r)
		}
	})
}
