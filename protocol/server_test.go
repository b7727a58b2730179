package protocol

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
)

func TestNewServerRejectsInvalidAPIs(t *testing.T) {
	serve := func(c *Call) {}
	tests := []struct {
		name string
		apis []API
	}{
		{"twice", []API{metadataRoute(), metadataRoute()}},
		{"versions beyond the facts", []API{{Key: 3, Min: 0, Max: 14, Serve: serve}}},
		{"a key of brokers among themselves", []API{{Key: 56, Min: 2, Max: 3, Serve: serve}}},
		{"a key of nobody", []API{{Key: 500, Serve: serve}}},
		{"versions the wrong way round", []API{{Key: 3, Min: 2, Max: 1, Serve: serve}}},
		{"nothing to serve it", []API{{Key: 3, Min: 0, Max: 1}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, err := NewServer(ServerOptions{APIs: tt.apis}); err == nil {
				t.Error("no error")
			}
		})
	}
}

func TestDiffAPISpecs(t *testing.T) {
	var all []API
	for _, f := range APISpecs() {
		if f.Support == "serve" && f.Key != keyAPIVersions {
			all = append(all, API{Key: f.Key, Min: f.Min, Max: f.Max})
		}
	}
	if diff := DiffAPISpecs(all); diff != nil {
		t.Errorf("whole table: %v", diff)
	}
	all[0].Max--
	all[1].Key = 56
	want := []string{"0 Produce: versions 0-12, want 0-13", "1 Fetch: missing, want 0-18", "56 AlterPartition: served, want refused"}
	if diff := cmp.Diff(want, DiffAPISpecs(all)); diff != "" {
		t.Error(diff)
	}
}

// kmsg can encode and decode every version that Karst must serve.
func TestKmsgSupportsEveryServedVersion(t *testing.T) {
	for _, f := range APISpecs() {
		if f.Support != "serve" {
			continue
		}
		if msg := kmsg.RequestForKey(f.Key); msg == nil || msg.MaxVersion() < f.Max {
			t.Errorf("%d %s: no codec for version %d", f.Key, f.Name, f.Max)
		}
	}
}

func TestAddressInUseIsAnError(t *testing.T) {
	_, addr := serve(t, ServerOptions{APIs: []API{metadataRoute()}})
	_, err := NewServer(ServerOptions{APIs: []API{metadataRoute()}, Listeners: []ListenerOptions{{Name: "B", Addr: addr}}})
	if err == nil || !strings.Contains(err.Error(), "listener B") {
		t.Errorf("error %v", err)
	}
}

func TestMetricsCountRequestsAndConnections(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	p := newParked()
	park := NewAPI(0, 4, func(c *Call, _ *kmsg.HeartbeatRequest) { p.park(c) })
	_, addr := serve(t, ServerOptions{APIs: []API{metadataRoute(), park}, Registry: reg, MaxConnectionsPerIP: 1})
	c := dial(t, addr)
	c.send(request(1, metadata()), request(2, metadata()))
	c.readResponse()
	c.readResponse()
	c.send(request(3, kmsg.NewPtrHeartbeatRequest()))
	call := p.wait(t, 1)[0]
	if n := value(t, reg, "karst_requests_inflight"); n != 1 {
		t.Errorf("%v in flight", n)
	}
	call.Reply(kmsg.NewPtrHeartbeatResponse())
	c.readResponse()
	testkit.Eventually(t, "three requests are counted", func() bool {
		return value(t, reg, "karst_requests_total", "Heartbeat", "0") == 1
	})
	if n := value(t, reg, "karst_requests_total", "Metadata", "1"); n != 2 {
		t.Errorf("%v metadata requests", n)
	}
	if n := value(t, reg, "karst_traffic_bytes_total", "Metadata", "in"); n != float64(2*len(request(1, metadata()))) {
		t.Errorf("%v bytes came in", n)
	}
	if n := value(t, reg, "karst_connections", "PLAINTEXT"); n != 1 {
		t.Errorf("%v connections", n)
	}
	testkit.Eventually(t, "none is in flight", func() bool { return value(t, reg, "karst_requests_inflight") == 0 })
	c.Close()
	testkit.Eventually(t, "the connection has ended", func() bool { return value(t, reg, "karst_protocol_connections_ended_total", "closed_by_peer") == 1 })
}

// value is a counter or gauge with these label values, in the order of the labels' names.
func value(t *testing.T, reg *prometheus.Registry, name string, labels ...string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var have []string
			for _, l := range m.GetLabel() {
				have = append(have, l.GetValue())
			}
			if f.GetName() == name && slices.Equal(have, labels) {
				return m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

func TestIdleAndStallTimeouts(t *testing.T) {
	const s = time.Second
	allow := timeouts{idle: 100 * s, stall: 10 * s, unread: 10 * s}
	lowMemory := timeouts{idle: 100 * s, stall: 10 * s, unread: 10 * s, lowMemory: true}
	tests := []struct {
		name     string
		set      func(p *activity)
		now      time.Duration
		inFlight bool
		allow    timeouts
		want     error
		ask      bool
	}{
		{
			"quiet", func(p *activity) { p.recordFrameComplete(1 * s); p.recordWait(2*s, waitingForRequest, 0) }, 100 * s,
			false, allow, nil, false,
		},
		{
			"idle", func(p *activity) { p.recordFrameComplete(1 * s); p.recordWait(2*s, waitingForRequest, 0) },
			102 * s, false, allow, ErrConnIdle, false,
		},
		{
			"a request is parked", func(p *activity) { p.recordFrameComplete(1 * s); p.recordWait(2*s, waitingForRequest, 0) },
			102 * s, true, allow, nil, false,
		},
		{
			"idle since the last answer", func(p *activity) {
				p.recordWait(2*s, waitingForRequest, 0)
				p.recordWrite(50*s, 9)
				p.recordWrite(51*s, 0)
			},
			102 * s, false, allow, nil, false,
		},
		{"works for long", func(p *activity) {
			p.recordFrameComplete(1 * s)
			p.recordWait(2*s, waitingForRequest, 0)
			p.recordReaderResumed()
		}, 500 * s, false, allow, nil, false},
		{"half a frame", func(p *activity) { p.recordWait(2*s, waitingForRestOfFrame, 100) }, 12 * s, false, allow, nil, false},
		{
			"half a frame for too long", func(p *activity) { p.recordWait(2*s, waitingForRestOfFrame, 100) }, 13 * s, false, allow,
			ErrPeerStalled, false,
		},
		{
			"half a frame drop by drop", func(p *activity) {
				p.recordWait(2*s, waitingForRestOfFrame, 100)
				p.recordReaderResumed()
				p.recordWait(11*s, waitingForRestOfFrame, 101)
			},
			13 * s, false, allow, ErrPeerStalled, false,
		},
		{"much of a frame", func(p *activity) {
			p.recordWait(2*s, waitingForRestOfFrame, 100)
			p.recordWait(11*s, waitingForRestOfFrame, 5*minRate)
		}, 16 * s, false, allow, nil, false},
		{
			"much of a frame for too long", func(p *activity) { p.recordWait(2*s, waitingForRestOfFrame, 5*minRate) }, 18 * s, false,
			allow, ErrPeerStalled, false,
		},
		{
			"a new frame", func(p *activity) {
				p.recordWait(2*s, waitingForRestOfFrame, 1)
				p.recordFrameComplete(9 * s)
				p.recordWait(10*s, waitingForRestOfFrame, 1)
			},
			19 * s, false, allow, nil, false,
		},
		{
			"holds memory that others want", func(p *activity) { p.recordWait(2*s, waitingForRestOfFrame, smallBytes+1) },
			5 * s, false, lowMemory, ErrPeerStalled, false,
		},
		{
			"holds next to nothing", func(p *activity) { p.recordWait(2*s, waitingForRestOfFrame, 100) }, 5 * s, false, lowMemory, nil,
			false,
		},
		{"an answer is not taken", func(p *activity) { p.recordWrite(2*s, 100) }, 13 * s, true, allow, ErrPeerStalled, false},
		{
			"a large answer is taken slowly", func(p *activity) { p.recordWrite(2*s, 10*minRate) }, 21 * s, true, allow, nil,
			false,
		},
		{"full", func(p *activity) { p.recordWait(2*s, waitingOffSocket, 0) }, 500 * s, true, allow, nil, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var p activity
			tt.set(&p)
			got, asks := p.check(tt.now, tt.inFlight, tt.allow)
			if !errors.Is(got, tt.want) || asks != tt.ask {
				t.Errorf("got %v, ask %v; want %v, %v", got, asks, tt.want, tt.ask)
			}
		})
	}
}

func TestBufferReleasedTwicePanics(t *testing.T) {
	p := newBuffers(memory.New(memory.Options{}).Clients.Requests, false)
	b := p.tryAllocate(p.Small, 10)
	b.release()
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	b.release()
}

func TestInternerIsBounded(t *testing.T) {
	var in interner
	for i := range 10 * maxInterned {
		in.intern([]byte{byte(i), byte(i >> 8), 1})
	}
	if len(in.names) > maxInterned {
		t.Errorf("%d names", len(in.names))
	}
	long := make([]byte, maxInternedBytes+1)
	in.intern(long)
	if len(in.names) > maxInterned || in.names[string(long)] != "" {
		t.Error("a long name is kept")
	}
}
