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

	"github.com/karstlog/karst/ops/health"
)

func demand(t *testing.T, e *Exporter, clearance health.Clearance, want string) {
	t.Helper()
	r := prometheus.NewPedanticRegistry()
	r.MustRegister(e.For(clearance))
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

func TestScrapesGetOnlyCurrentFindingsThatTheyMaySee(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var examined atomic.Int32
		var deposed atomic.Bool
		e := New(func() bool { return !deposed.Load() }, func(context.Context) ([]health.Finding, error) {
			if examined.Add(1) == 3 {
				return nil, errors.New("no answer")
			}
			time.Sleep(time.Second)
			down := health.Finding{ID: "broker-down"}
			return []health.Finding{down, down, {ID: "http-open"}, {ID: "mirror-wide-acls"}}, nil
		})
		go func() { _ = e.Run(t.Context()) }()
		const current = " age_seconds=2 known=1"

		demand(t, e, health.Anybody, "known=0")
		time.Sleep(2 * time.Second)
		demand(t, e, health.Anybody, "broker-down=2"+current)
		demand(t, e, health.DescribesCluster, "broker-down=2 mirror-wide-acls=1"+current)
		demand(t, e, health.DescribesSettings, "broker-down=2 http-open=1 mirror-wide-acls=1"+current)
		time.Sleep(maxAge)
		if n := examined.Load(); n != 1 {
			t.Errorf("%d examinations", n)
		}
		demand(t, e, health.Anybody, "known=0")
		time.Sleep(time.Minute)
		demand(t, e, health.Anybody, "broker-down=2 age_seconds=60 known=1")
		demand(t, e, health.Anybody, "known=0") // the third has failed
		deposed.Store(true)
		demand(t, e, health.Anybody, "")
	})
}
