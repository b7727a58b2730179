package protocol

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"runtime"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
)

func produceRoute() API {
	return NewProduceAPI(3, 13, func(c *Call, _ *ProduceRequest) { c.ReplyProduce(&ProduceResponse{}) })
}

// smallBudget has 12 MiB for large requests, 4 MiB for calls and 6.4 MiB for responses.
func smallBudget() *memory.Budget { return memory.New(memory.Options{Limit: 128 << 20}) }

// exhaust reserves all of a pool until the test ends. Call it after serve.
func exhaust(t *testing.T, p *memory.Pool) *memory.Reservation {
	reservation := p.ForceReserve(int(p.Size()))
	t.Cleanup(reservation.Release)
	return &reservation
}

// The test holds the pool in place of slow clients, whom the server would disconnect in the end.
func TestCompleteRequestsOvertakeSlowlyArrivingOnes(t *testing.T) {
	s, addr := serve(t, ServerOptions{APIs: []API{produceRoute()}, Memory: smallBudget()})
	slow := exhaust(t, s.buffers.Large)
	huge := request(1, produce(7, 1, "t", make([]byte, 20<<20))) // more than the pool
	const waiters = 300                                          // a chunk each would be more than the pool for small requests
	for range waiters {
		dial(t, addr).send(huge[:chunkBytes])
	}
	testkit.Eventually(t, "the large requests wait", func() bool { return s.buffers.Waiting() == waiters })
	if small := s.buffers.Small; small.Used() > small.Size()/4*3 {
		t.Fatalf("waiting requests hold %d of the %d bytes for small ones", small.Used(), small.Size())
	}
	sizes := []int{100, 16 << 10, 60 << 10}
	if runtime.GOOS == "linux" {
		sizes = append(sizes, 100<<10, 1<<20)
	}
	for _, n := range sizes {
		c := dial(t, addr)
		c.send(request(1, produce(7, 1, "t", make([]byte, n))))
		c.readResponse()
	}
	for _, c := range s.connections() {
		c.end(ErrPeerStalled)
	}
	slow.Release()
	c := dial(t, addr)
	c.send(huge)
	c.readResponse()
}

// The context has ended, so any wait is an error.
func TestArrivedRequestDoesNotWait(t *testing.T) {
	l := certstest.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	const total, missing = 100 << 10, 1000
	dial(t, l.Addr().String()).send(make([]byte, missing))
	nc := certstest.Must(l.Accept())
	defer nc.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f := frameReader{ctx: ctx, buffers: newBuffers(smallBudget().Clients.Requests, false), idle: func(readerWait, int) error { return nil }}
	f.open(nc)
	exhaust(t, f.buffers.Large)
	testkit.Eventually(t, "the bytes have arrived", func() bool { return f.hasArrived(missing) })
	if _, err := f.awaitLargeFrameMemory(total, total-missing-1); err == nil {
		t.Error("a request that lacks a byte got memory")
	}
	if _, err := f.awaitLargeFrameMemory(total, total-missing); err != nil || f.buffers.Arrived.Used() == 0 {
		t.Errorf("a complete request: %v, %d bytes claimed", err, f.buffers.Arrived.Used())
	}
}

func TestCompleteLargeRequestSurvivesACloseWhileItWaits(t *testing.T) {
	p := newParked()
	route := NewProduceAPI(3, 13, func(c *Call, _ *ProduceRequest) { c.NoReply(); p.park(c) })
	s, addr := serve(t, ServerOptions{APIs: []API{route}, Memory: smallBudget()})
	exhaust(t, s.buffers.Large)
	arrived := exhaust(t, s.buffers.Arrived)
	c := dial(t, addr)
	c.send(request(1, produce(7, 0, "t", make([]byte, 70<<10))))
	c.Close()
	testkit.Eventually(t, "the request waits", func() bool { return s.buffers.Arrived.Waiting() == 1 })
	arrived.Release()
	p.wait(t, 1)
}

func TestUnreadResponsesAreBounded(t *testing.T) {
	const bodyBytes = 8 << 20 // more than the pool, and than a socket takes
	route := NewAPI(0, 4, func(c *Call, _ *kmsg.HeartbeatRequest) {
		p := NewResponseBody()
		p.AppendBytes(make([]byte, bodyBytes))
		c.respond(nil, p)
	})
	s, addr := serve(t, ServerOptions{APIs: []API{route, metadataRoute()}, Memory: smallBudget(), SendBufferBytes: 64 << 10})
	healthy := dial(t, addr)
	for i := range 10 {
		c := dial(t, addr)
		c.send(request(1, kmsg.NewPtrHeartbeatRequest()))
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		if n := len(s.connections()); n > 2 {
			t.Fatalf("after %d unread responses, %d connections are open", i+1, n)
		}
		healthy.send(request(1, metadata()))
		healthy.readResponse()
	}
	healthy.send(request(1, kmsg.NewPtrHeartbeatRequest()))
	if _, body := healthy.readResponse(); len(body) != bodyBytes {
		t.Errorf("a client that reads got %d bytes", len(body))
	}
}

func TestParkedRequestsStopAConnectionWhileMemoryIsShort(t *testing.T) {
	p := newParked()
	route := NewAPI(0, 4, func(c *Call, _ *kmsg.HeartbeatRequest) { p.park(c) })
	s, addr := serve(t, ServerOptions{APIs: []API{route}, Memory: smallBudget()})
	others := exhaust(t, s.memory.Calls)
	c := dial(t, addr)
	c.send(bytes.Repeat(request(1, kmsg.NewPtrHeartbeatRequest()), 100))
	conn := p.wait(t, 5)[0].conn
	testkit.Eventually(t, "the connection is not read", func() bool {
		conn.activity.mu.Lock()
		defer conn.activity.mu.Unlock()
		return conn.activity.mu.reading == waitingOffSocket
	})
	calls := p.wait(t, 5)
	if len(calls) > 10 {
		t.Errorf("%d requests are parked", len(calls))
	}
	others.Release()
	calls[0].Reply(kmsg.NewPtrHeartbeatResponse())
	p.wait(t, 100)
}

// readerRange is a FileRange that can be read in chunks, like commitlog.Slice.
type readerRange struct{ *bytes.Reader }

func rangeOf(b []byte) FileRange { return readerRange{bytes.NewReader(b)} }

func (readerRange) Release() {}

func (m readerRange) Len() int { return int(m.Size()) }

func (m readerRange) Append(dst []byte) ([]byte, error) {
	b, err := io.ReadAll(m.Reader)
	return append(dst, b...), err
}

func TestResponsesAreCompleteWithoutWriteBuffers(t *testing.T) {
	var chunks [][]byte
	for i, n := range []int{1, 5000, 5000, smallWriteBytes - 1, smallWriteBytes, 3 * smallWriteBytes, 20_000, 100_001} {
		chunks = append(chunks, bytes.Repeat([]byte{byte(i), 1, 2}, n)[:n])
	}
	route := NewAPI(0, 4, func(c *Call, _ *kmsg.HeartbeatRequest) {
		p := NewResponseBody()
		for _, b := range chunks {
			p.AppendFileRange(rangeOf(b))
			p.AppendBytes(b)
		}
		c.respond(nil, p)
	})
	var want []byte
	for _, b := range chunks {
		want = slices.Concat(want, b, b)
	}
	security, client := testTLS()
	for _, listeners := range [][]ListenerOptions{nil, secured(security)} {
		s, addr := serve(t, ServerOptions{APIs: []API{route}, Listeners: listeners})
		exhaust(t, s.memory.Buffers)
		c := dial(t, addr)
		if listeners != nil {
			c = &peer{t, tls.Client(c, client)}
		}
		c.send(request(1, kmsg.NewPtrHeartbeatRequest()))
		if _, got := c.readResponse(); !bytes.Equal(got, want) {
			t.Errorf("TLS %v: %d bytes differ from the %d sent", listeners != nil, len(got), len(want))
		}
	}
}

func TestInternedNamesAreChargedToMemoryBudget(t *testing.T) {
	pool := memory.NewPool("", 20<<10)
	in := interner{account: memory.Account{Pool: pool, Free: unchargedNameBytes}}
	for i := range maxInterned {
		in.intern(append(make([]byte, 200), byte(i), byte(i>>8)))
		if len(in.names) > 100 {
			t.Fatalf("%d long names are kept, and %d bytes charged", len(in.names), pool.Used())
		}
	}
}

func TestRequestWithManyPartitionsWaitsForBigBodySlot(t *testing.T) {
	got := make(chan int, 1)
	route := NewProduceAPI(3, 13, func(c *Call, r *ProduceRequest) {
		if c.hasBigBodySlot {
			got <- len(r.Topics[0].Partitions)
		}
		c.ReplyProduce(&ProduceResponse{})
	})
	_, addr := serve(t, ServerOptions{APIs: []API{route}})
	c := dial(t, addr)
	for _, n := range []int{maxPooledEntries, maxPooledEntries + 1} {
		req := produce(7, 1, "t", nil)
		req.Topics[0].Partitions = make([]kmsg.ProduceRequestTopicPartition, n)
		c.send(request(1, req))
		c.readResponse()
	}
	if len(got) != 1 || <-got != maxPooledEntries+1 {
		t.Error("the larger request alone must have had the turn, with all its partitions")
	}
}

func TestShareFetchIsEncodedLikeKmsg(t *testing.T) {
	full := kmsg.ShareFetchResponseTopicPartition{
		Partition: 1, ErrorCode: 2, ErrorMessage: new("a"), AcknowledgeErrorCode: 3, AcknowledgeErrorMessage: new(""),
		Records:         []byte("first second"),
		AcquiredRecords: []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{{FirstOffset: 4, LastOffset: 5, DeliveryCount: 6}},
	}
	full.CurrentLeader.LeaderID, full.CurrentLeader.LeaderEpoch = 7, 8
	empty := kmsg.ShareFetchResponseTopicPartition{Records: []byte{}}
	resp := &kmsg.ShareFetchResponse{
		ThrottleMillis: 9, ErrorCode: 10, ErrorMessage: new("b"), AcquisitionLockTimeoutMillis: 11,
		Topics: []kmsg.ShareFetchResponseTopic{
			{TopicID: [16]byte{1}, Partitions: []kmsg.ShareFetchResponseTopicPartition{empty}},
			{TopicID: [16]byte{2}, Partitions: []kmsg.ShareFetchResponseTopicPartition{full, empty}},
		},
		NodeEndpoints: []kmsg.ShareFetchResponseNodeEndpoint{{NodeID: 12, Host: "h", Port: 13, Rack: new("r")}, {}},
	}
	_, addr := serve(t, ServerOptions{APIs: []API{NewAPI(1, 2, func(c *Call, _ *kmsg.ShareFetchRequest) {
		c.ReplyShareFetch(resp, [][]FileRange{nil, {rangeOf([]byte("first ")), rangeOf([]byte("second"))}, nil})
	})}})
	c := dial(t, addr)
	for version := int16(1); version <= 2; version++ {
		want := *resp
		want.Version = version
		c.send(request(1, &kmsg.ShareFetchRequest{Version: version}))
		if _, got := c.readResponse(); !bytes.Equal(got, want.AppendTo([]byte{0})) {
			t.Errorf("version %d:\n got %x\nwant %x", version, got, want.AppendTo([]byte{0}))
		}
	}
}
