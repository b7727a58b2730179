package process

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	memoryLoadSize    = flag.Int("memory-clients", 320, "slow and greedy clients of TestMemoryLimitHolds")
	memoryLoadTime    = flag.Duration("memory-time", 5*time.Second, "how long those clients run")
	memoryLoadLatency = flag.Duration("memory-latency", 10*time.Second, "the maximum latency of a small request")
	memoryLoadKinds   = flag.Bool("memory-each-kind", false, "also run each kind of client alone")
	memoryProbeAddr   = flag.String("memory-probe", "", "set by TestMemoryLimitHolds for its own child: the address to send small requests to")
)

// With slow and greedy clients of every kind, the broker stays within karst.memory.limit, and still
// responds to another client's small requests. `make memory-load` runs 1,000 of them with a latency
// bound of 100 ms.
func TestMemoryLimitHolds(t *testing.T) {
	testkit.Slow(t)
	if *memoryProbeAddr != "" {
		probe(t, *memoryProbeAddr)
		return
	}
	all := slices.Sorted(maps.Keys(loadClients))
	t.Run("mixed", func(t *testing.T) { runMemoryLoad(t, all) })
	if *memoryLoadKinds {
		for _, kind := range all {
			t.Run(kind, func(t *testing.T) { runMemoryLoad(t, []string{kind}) })
		}
	}
}

func runMemoryLoad(t *testing.T, kinds []string) {
	const limit = 512 << 20
	b := proc.New(t, proc.Options{Settings: []string{
		"karst.memory.limit=512MiB", "log.retention.check.interval.ms=200", "log.segment.delete.delay.ms=0",
		"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
	}})
	ca := certstest.NewCA("memory-clients")
	pair := ca.Issue("broker")
	b.AddSettings("ssl.keystore.location=" + certstest.WriteTempFile(t, pair.KeyPEM+pair.CertPEM))
	host, _, _ := net.SplitHostPort(b.Addr)
	secure := host + ":19094" // the broker has a loopback address of its own
	b.Listeners = "PLAINTEXT://" + b.Addr + ",SSL://" + secure
	b.Start()
	c := newMemoryLoad(t, b.Addr, secure, &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"})
	var members []loadClient
	for i := range *memoryLoadSize {
		members = append(members, c.connect(loadClients[kinds[i%len(kinds)]](c, i)))
	}
	endProbe := startProbe(t, b.Addr)

	ctx, cancel := context.WithTimeout(t.Context(), *memoryLoadTime)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for i, m := range members {
		running.Go(func() {
			time.Sleep(time.Second * time.Duration(i) / time.Duration(len(members))) // they begin within a second
			m.run(ctx)
		})
	}
	var peak int64
	for ticks := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-ticks {
		peak = max(peak, b.MemoryStat("RssAnon"))
	}
	endProbe()
	running.Wait()

	t.Logf("%d clients: at most %d MiB; %.0f MiB moved", len(members), peak>>20,
		b.Metric("karst_traffic_bytes_total")/(1<<20))
	if peak > limit {
		t.Errorf("%d MiB of anonymous memory are above the limit of %d MiB", peak>>20, limit>>20)
	}
	b.Await("give the memory back", func() bool { return b.Metric("karst_memory_used_bytes") < 1<<20 })
}

// startProbe runs probe in its own process, where it does not queue behind the goroutines of the
// load clients.
func startProbe(t *testing.T, addr string) (end func()) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMemoryLimitHolds$", "-test.v",
		"-memory-probe="+addr, "-memory-latency="+memoryLoadLatency.String())
	stdin, stdout := certstest.Must(cmd.StdinPipe()), bufio.NewReader(certstest.Must(cmd.StdoutPipe()))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	warmUp, _ := stdout.ReadString(probeReady) // Wait reports a failure
	return func() {
		_ = stdin.Close()
		report, _ := io.ReadAll(stdout)
		if err := cmd.Wait(); err != nil {
			t.Errorf("small requests: %v\n%s%s", err, warmUp, report)
			return
		}
		report, _, _ = bytes.Cut(report, []byte("--- PASS"))
		t.Logf("small requests:\n%s", report)
	}
}

const probeReady = '\f'

// probe sends small requests until its input ends.
func probe(t *testing.T, addr string) {
	requests := smallRequests(t, dial(t, addr))
	fmt.Printf("%c", probeReady)
	var ended atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		ended.Store(true)
	}()
	took := map[string][]time.Duration{}
	for ticks := time.Tick(20 * time.Millisecond); !ended.Load(); <-ticks {
		for name, ask := range requests {
			began := time.Now()
			ask()
			took[name] = append(took[name], time.Since(began))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(took)) {
		times := slices.Sorted(slices.Values(took[name]))
		report := fmt.Sprintf("%s, %d times: median %s, at most %s", name, len(times),
			times[len(times)/2].Round(100*time.Microsecond), times[len(times)-1].Round(time.Millisecond))
		if times[len(times)-1] > *memoryLoadLatency {
			t.Error(report)
		} else {
			t.Log(report)
		}
	}
}

// smallRequests returns the requests of a well-behaved client. Each has already succeeded once.
func smallRequests(t *testing.T, w *rawConn) map[string]func() {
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
			got := w.roundTrip(fetchRequest("wide", 0, 0, 16_000)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
			if got.ErrorCode != 0 || len(got.RecordBatches) == 0 {
				t.Fatalf("a small fetch: error %d, %d bytes", got.ErrorCode, len(got.RecordBatches))
			}
		},
		"heartbeat": func() { w.roundTrip(&kmsg.HeartbeatRequest{Group: "healthy", MemberID: "unknown"}) },
	}
	for _, ask := range probes {
		ask()
	}
	return probes
}
