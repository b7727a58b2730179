package process

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/security/certs/certstest"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	crowdSize    = flag.Int("crowd", 320, "slow and greedy clients of TestMemoryLimitHolds")
	crowdTime    = flag.Duration("crowd-time", 5*time.Second, "how long they go on")
	crowdLatency = flag.Duration("crowd-latency", 10*time.Second, "within which each small request must be answered")
	crowdKinds   = flag.Bool("crowd-kinds", false, "also run each kind of client alone")
)

// Slow and greedy clients of every kind stay within karst.memory.limit, and another client's small
// requests are answered meanwhile. `make memoryload` runs 1,000 of them with a bound of 100 ms.
func TestMemoryLimitHolds(t *testing.T) {
	all := slices.Sorted(maps.Keys(crowdMembers))
	t.Run("mixed", func(t *testing.T) { runCrowd(t, all) })
	if *crowdKinds {
		for _, kind := range all {
			t.Run(kind, func(t *testing.T) { runCrowd(t, []string{kind}) })
		}
	}
}

func runCrowd(t *testing.T, kinds []string) {
	const limit = 512 << 20
	b := proc.New(t, proc.Options{Settings: []string{
		"karst.memory.limit=512MiB", "log.retention.check.interval.ms=200", "log.segment.delete.delay.ms=0",
		"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
	}})
	ca := certstest.NewCA("crowd")
	pair := ca.Issue("broker")
	b.AddSettings("ssl.keystore.location=" + certstest.File(t, pair.KeyPEM+pair.CertPEM))
	host, _, _ := net.SplitHostPort(b.Addr)
	secure := host + ":19094" // the broker has a loopback address of its own
	b.Listeners = "PLAINTEXT://" + b.Addr + ",SSL://" + secure
	b.Start()
	c := newCrowd(t, b.Addr, secure, &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"})
	var members []crowdMember
	for i := range *crowdSize {
		members = append(members, c.connect(crowdMembers[kinds[i%len(kinds)]](c, i)))
	}
	probes := smallRequests(t, dial(t, b.Addr))

	ctx, cancel := context.WithTimeout(t.Context(), *crowdTime)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, m := range members {
		running.Go(func() { m.run(ctx) })
	}
	var peak int64
	running.Go(func() {
		for ticks := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-ticks {
			peak = max(peak, b.Memory("RssAnon"))
		}
	})
	took := map[string][]time.Duration{}
	for ticks := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-ticks {
		for name, probe := range probes {
			began := time.Now()
			probe()
			took[name] = append(took[name], time.Since(began))
		}
	}
	running.Wait()

	t.Logf("%d clients: at most %d MiB; %.0f MiB moved", len(members), peak>>20, b.Metric("karst_request_bytes")/(1<<20))
	if peak > limit {
		t.Errorf("%d MiB of anonymous memory are above the limit of %d MiB", peak>>20, limit>>20)
	}
	for _, name := range slices.Sorted(maps.Keys(took)) {
		times := slices.Sorted(slices.Values(took[name]))
		report := fmt.Sprintf("%s, %d times: median %s, at most %s", name, len(times),
			times[len(times)/2].Round(100*time.Microsecond), times[len(times)-1].Round(time.Millisecond))
		if times[len(times)-1] > *crowdLatency {
			t.Error(report)
		} else {
			t.Log(report)
		}
	}
	b.Await("the return of the memory", func() bool { return b.Metric("karst_memory_used_bytes") < 1<<20 })
}

// smallRequests are what a client that behaves sends. Each has been answered once.
func smallRequests(t *testing.T, w *wire) map[string]func() {
	write := func(records []byte) func() {
		return func() {
			if err := w.produce("healthy", records); err != nil {
				t.Fatalf("a small produce: %v", err)
			}
		}
	}
	probes := map[string]func(){
		"produce 16 KB":      write(logLines(t, batch.None, 16_000)),
		"produce 16 KB zstd": write(logLines(t, batch.Zstd, 16_000)),
		"fetch": func() {
			got := w.ask(fetchRequest("wide", 0, 0, 16_000)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			if got.ErrorCode != 0 || len(got.RecordBatches) == 0 {
				t.Fatalf("a small fetch: error %d, %d bytes", got.ErrorCode, len(got.RecordBatches))
			}
		},
		"heartbeat": func() { w.ask(&kmsg.HeartbeatRequest{Group: "healthy", MemberID: "unknown"}) },
	}
	for _, probe := range probes {
		probe()
	}
	return probes
}
