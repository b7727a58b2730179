package clusterview

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/clusterview/telemetry"
)

func TestClientListIsReportedSeparatelyAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(Options{Registry: prometheus.NewRegistry()})
		returns := func(c *cached[report], r *report) {
			c.compute = func(context.Context, time.Time) (*report, time.Time) { return r, time.Now() }
			go c.run(t.Context())
		}
		returns(m.report, &report{Groups: make([]Group, 1)})
		returns(m.localClients, &report{Clients: make([]Client, 2), Telemetry: make([]telemetry.PushedMetrics, 3)})
		m.allClients.compute = func(context.Context, time.Time) (*ClientList, time.Time) {
			return &ClientList{}, time.Now()
		}
		go m.allClients.run(t.Context())
		for range 2 {
			for clients, want := range map[bool][3]int{false: {1, 0, 0}, true: {0, 2, 3}} {
				r, err := m.servePart(t.Context(), partQuery{clients: clients, maxAge: maxReportAge})
				if err != nil || [3]int{len(r.Groups), len(r.Clients), len(r.Telemetry)} != want {
					t.Fatalf("the report is %+v: %v", r, err)
				}
			}
			if list, err := m.Clients(t.Context()); list == nil {
				t.Fatal(err)
			}
			time.Sleep(clientListTTL + time.Second)
			synctest.Wait()
			if m.localClients.last() != nil || m.allClients.last() != nil {
				t.Fatal("clients are still in memory")
			}
		}
	})
}
