package process

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A thousand clients use all the memory that they can: they announce the largest frame and send
// part of it, leave a frame half sent, or keep sending requests without reading a response. The
// broker's memory stays bounded, a well-behaved client is served meanwhile, and the memory is
// released when they disconnect.
func TestMemoryStaysBoundedUnderGreedyClients(t *testing.T) {
	testkit.Slow(t)
	b := proc.New(t, proc.Options{Settings: []string{"queued.max.request.bytes=67108864"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "wide", 300)
	e2ekit.Create(t, cl, "full", 1)
	e2ekit.Produce(t, cl, "full", 0, 4000, 1000)
	e2ekit.Create(t, cl, "healthy", 1)
	before := b.MemoryStat("RssAnon")

	var greedy []*rawConn
	for range 1000 {
		greedy = append(greedy, dial(t, b.Addr))
	}
	var wg sync.WaitGroup
	for i, w := range greedy {
		wg.Go(func() { w.sendGreedily(i) })
	}
	most := int64(0)
	requireService(t, b, &wg, func() { most = max(most, b.MemoryStat("RssAnon")) })
	t.Logf("anonymous memory: %d MiB before, at most %d MiB with 1,000 greedy clients", before>>20, most>>20)
	// The budgets for frames and for conversions are 64 MiB each. The rest is the fixed cost of
	// each connection (stacks, and one chunk of a response) and the lag of the garbage collector,
	// which lets the heap double.
	if limit := before + 512<<20; most > limit {
		t.Errorf("%d MiB are more than the %d MiB that the limits allow for", most>>20, limit>>20)
	}
	if held := b.Metric("karst_protocol_frame_bytes"); held > 64<<20+100<<20 {
		t.Errorf("frames hold %.0f bytes, the budget is 64 MiB and one frame", held)
	}
	for _, w := range greedy {
		wg.Go(func() { w.Close() })
	}
	wg.Wait()
	testkit.Eventually(t, "the end of the greedy connections", func() bool { return b.Metric("karst_connections") < 10 })
	testkit.Eventually(t, "the return of the memory", func() bool {
		e2ekit.Produce(t, cl, "healthy", 0, 500, 5000) // makes the collector run
		return b.Metric("karst_protocol_frame_bytes") < 1<<20 && b.Metric("go_memstats_heap_inuse_bytes") < 128<<20
	})
}

// sendGreedily sends until the broker stops reading for a while, or indefinitely.
func (w *rawConn) sendGreedily(i int) {
	_ = w.SetDeadline(time.Now().Add(time.Second))
	announce := func(bytes, sent int) {
		_, _ = w.Write(binary.BigEndian.AppendUint32(nil, uint32(bytes)))
		_, _ = w.Write(append([]byte{0, 0, 0, 9, 0, 0, 0, 1, 255, 255}, make([]byte, sent)...)) // a Produce request
	}
	var req kmsg.Request
	switch {
	case i < 50:
		old := fetchRequest("full", 0, 0, 1<<20) // is converted
		old.Version = 2
		req = old
	case i < 120:
		metadata := kmsg.NewPtrMetadataRequest()
		metadata.Version = 9
		req = metadata
	case i%3 == 0:
		announce(100<<20, 2<<20)
		return
	case i%3 == 1:
		announce(1<<20, 512<<10)
		return
	case i%3 == 2:
		req = fetchRequest("full", 0, 0, 1<<20)
	}
	for {
		if _, err := w.Write(w.frame(req)); err != nil {
			return
		}
	}
}

// requireService produces and consumes until the greedy clients have finished. Each step has a
// generous timeout.
func requireService(t *testing.T, b *proc.Broker, others *sync.WaitGroup, step func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { others.Wait(); close(done) }()
	w := dial(t, b.Addr)
	var took []time.Duration
	for n := uint64(0); ; n++ {
		began := time.Now()
		if err := w.produce("healthy", oneRecord(e2ekit.Value(n, 100))); err != nil {
			t.Fatalf("a healthy client's record: %v", err)
		}
		got := w.roundTrip(fetchRequest("healthy", int64(n), time.Second, 1<<20)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if got.ErrorCode != 0 || len(got.RecordBatches) == 0 {
			t.Fatalf("a healthy client's fetch at %d: error %d, %d bytes", n, got.ErrorCode, len(got.RecordBatches))
		}
		took = append(took, time.Since(began))
		step()
		if n < 10 {
			continue
		}
		select {
		case <-done:
			slices.Sort(took)
			p99 := took[len(took)*99/100]
			t.Logf("a healthy client wrote and read %d times: p50 %s, p99 %s, at most %s", len(took), took[len(took)/2], p99, took[len(took)-1])
			if p99 > 20*time.Second {
				t.Errorf("p99 of a healthy client's round trip is %s", p99)
			}
			return
		default:
		}
	}
}

// One producer at full speed must not starve the small requests of another client.
func TestProducerAtFullSpeedStarvesNobody(t *testing.T) {
	testkit.Slow(t)
	b := proc.New(t, proc.Options{
		Settings: []string{"log.segment.bytes=16777216", "log.retention.bytes=33554432", "log.retention.check.interval.ms=200", "log.segment.delete.delay.ms=0"},
	})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "bulk", 1)
	e2ekit.Create(t, cl, "healthy", 1)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	bulk := e2ekit.Client(t, b.Addr, kgo.MaxBufferedRecords(2000), kgo.ProducerLinger(0))
	body := make([]byte, 10_000)
	sent := 0
	var load sync.WaitGroup
	load.Go(func() {
		for ctx.Err() == nil {
			bulk.Produce(ctx, &kgo.Record{Topic: "bulk", Value: body}, func(_ *kgo.Record, err error) {
				if err == nil {
					sent++ // the client calls back one at a time
				} else if !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("bulk: %v", err)
				}
			})
		}
		if err := bulk.Flush(e2ekit.Within(t)); err != nil {
			t.Error(err)
		}
	})
	w := dial(t, b.Addr)
	var took []time.Duration
	for ctx.Err() == nil {
		began := time.Now()
		w.roundTrip(kmsg.NewPtrApiVersionsRequest())
		took = append(took, time.Since(began))
	}
	load.Wait()
	slices.Sort(took)
	p99 := took[len(took)*99/100]
	t.Logf("%d MB written; %d small requests: p50 %s, p99 %s, at most %s", sent/100, len(took), took[len(took)/2], p99, took[len(took)-1])
	if sent < 100 {
		t.Errorf("only %d records were written: there was no load", sent)
	}
	if p99 > 5*time.Second {
		t.Errorf("p99 of small requests is %s beside one producer", p99)
	}
}

// Whatever clients do, they leak no goroutine and no file descriptor once they have disconnected.
func TestDisconnectedClientsLeakNothing(t *testing.T) {
	b := proc.New(t, proc.Options{})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "left", 20)
	e2ekit.Produce(t, cl, "left", 0, 1000, 500)
	e2ekit.Read(t, b.Addr, "left")
	cl.Close()
	testkit.Eventually(t, "the end of the first connections", func() bool { return b.Metric("karst_connections") == 0 })
	settled := func() (int, int) { return int(b.Metric("go_goroutines")), b.OpenFDs() }
	goroutines, descriptors := settled()

	for round := range 3 {
		var open []net.Conn
		for i := range 200 {
			w := dial(t, b.Addr)
			open = append(open, w.Conn)
			w.leaveInState(i)
		}
		busy := e2ekit.Client(t, b.Addr, kgo.ConsumeTopics("left"))
		e2ekit.Produce(t, busy, "left", 0, 10, 10)
		busy.PollFetches(e2ekit.Within(t))
		if n, _ := settled(); n < goroutines+100 {
			t.Fatalf("%d goroutines with 200 connections: they were not there at the same time", n)
		}
		for _, c := range open {
			tcp := c.(*net.TCPConn)
			if round == 1 {
				_ = tcp.SetLinger(0) // a reset
			}
			c.Close()
		}
		busy.Close()
	}
	var g, d int
	deadline := time.Now().Add(time.Minute)
	// A few more than before may be in use or cached: an opened file stays open, up to the limit.
	for g, d = settled(); g > goroutines+10 || d > descriptors+30; g, d = settled() {
		if time.Now().After(deadline) {
			t.Fatalf("600 clients came and left: goroutines %d -> %d, descriptors %d -> %d", goroutines, g, descriptors, d)
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Logf("600 clients came and left: goroutines %d -> %d, descriptors %d -> %d", goroutines, g, descriptors, d)
}

// leaveInState puts a connection into one of the states in which a client may disappear.
func (w *rawConn) leaveInState(i int) {
	w.t.Helper()
	switch i % 6 {
	case 0: // has sent nothing
	case 1: // has received a response
		w.roundTrip(kmsg.NewPtrApiVersionsRequest())
	case 2: // half a frame
		_, _ = w.Write([]byte{0, 0, 10, 0, 0, 1})
	case 3: // parked indefinitely
		req := fetchRequest("left", 1<<40, 0, 1<<20)
		req.Topics[0].Partitions[0].FetchOffset = 0
		req.MaxWaitMillis, req.MinBytes = 1<<31-1, 1<<30
		_, _ = w.Write(w.frame(req))
	case 4: // a fetch session
		req := fetchRequest("left", 0, 0, 1<<20)
		req.SessionEpoch = 0
		w.roundTrip(req)
	case 5: // a response that nobody reads
		for range 20 {
			_, _ = w.Write(w.frame(fetchRequest("left", 0, 0, 1<<20)))
		}
	}
}

// More clients connect than there are file descriptors. Some are rejected, and the logs can still
// be written, rolled and synced.
func TestConnectionsLeaveFileDescriptorsForTheLogs(t *testing.T) {
	testkit.Slow(t)
	b := proc.New(t, proc.Options{MaxOpenFiles: 128, Settings: []string{"log.segment.bytes=1048576"}})
	b.Start()
	cl := e2ekit.Client(t, b.Addr)
	e2ekit.Create(t, cl, "crowd", 100, "karst.durability", "fsync")
	cl.Close()
	w := dial(t, b.Addr)
	w.roundTrip(kmsg.NewPtrApiVersionsRequest())
	for range 300 {
		if c, err := net.Dial("tcp", b.Addr); err == nil { // some are reset immediately
			defer c.Close()
		}
	}
	rejected := func() bool { return b.Metric("karst_connection_rejected_total") > 100 }
	testkit.Eventually(t, "the refusal of connections", rejected)
	for n := range uint64(30) {
		if err := w.produce("crowd", oneRecord(e2ekit.Value(n, 100_000))); err != nil {
			t.Fatalf("record %d: %v", n, err)
		}
	}
	for p := range int32(100) {
		req := produceRequest("crowd", oneRecord(e2ekit.Value(30, 1000)))
		req.Topics[0].Partitions[0].Partition = p
		if code := w.roundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
			t.Fatalf("partition %d: %v", p, kerr.ErrorForCode(code))
		}
	}
	if status, body := b.Readyz(); status != 200 {
		t.Errorf("readyz says %d %s", status, body)
	}
	b.Kill()
	b.Start()
	e2ekit.RequireNumbers(t, e2ekit.Read(t, b.Addr, "crowd"), 31)
}
