package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var cluster = uuid.UUID{1: 7}

// testNetwork holds the addresses by which the test's transports find each other.
type testNetwork struct {
	mu    sync.Mutex
	addrs map[metadata.BrokerID]string
}

func (w *testNetwork) addr(id metadata.BrokerID) (string, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a, ok := w.addrs[id]
	return a, ok
}

func (w *testNetwork) set(id metadata.BrokerID, addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.addrs == nil {
		w.addrs = map[metadata.BrokerID]string{}
	}
	w.addrs[id] = addr
}

// node is a running Transport with a server for its internal requests.
type node struct {
	*Transport
	hello   BrokerIdentity
	serving *protocol.Server
	end     func()
	blocked chan struct{} // FindCoordinator waits for it
}

type setup struct {
	id          metadata.BrokerID
	incarnation byte
	options     Options
}

func (w *testNetwork) start(t testing.TB, s setup) *node {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{blocked: make(chan struct{})}
	n.hello = BrokerIdentity{ClusterID: cluster, Broker: s.id, Incarnation: uuid.UUID{0: byte(s.id), 1: max(1, s.incarnation)}, Generation: 1}
	s.options.Listener, s.options.Addr = listener, w.addr
	if s.options.Identity == nil {
		s.options.Identity = func() BrokerIdentity { return n.hello }
	}
	w.set(s.id, listener.Addr().String())
	n.Transport = New(s.options)
	n.serve(t)
	return n
}

func (n *node) serve(t testing.TB) {
	t.Helper()
	var err error
	n.serving, err = protocol.NewServer(protocol.ServerOptions{
		Internal: true, NodeID: int32(n.hello.Broker),
		APIs: []protocol.API{
			protocol.NewAPI(0, 0, func(c *protocol.Call, r *kmsg.HeartbeatRequest) {
				resp := kmsg.NewPtrHeartbeatResponse()
				resp.ErrorCode = int16(r.Generation)
				c.Reply(resp)
			}),
			protocol.NewAPI(0, 4, func(c *protocol.Call, r *kmsg.FindCoordinatorRequest) {
				go func() {
					select {
					case <-n.blocked:
						resp := kmsg.NewPtrFindCoordinatorResponse()
						resp.NodeID = int32(n.hello.Broker)
						c.Reply(resp)
					case <-c.Ctx().Done():
						c.NoReply()
					}
				}()
			}),
		},
		Listeners: []protocol.ListenerOptions{
			{Name: "K", Listener: n.Listener(KafkaStream), Unlimited: true},
			{Name: "J", Listener: n.Listener(JoinStream), Unlimited: true},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var parts sync.WaitGroup
	parts.Go(func() {
		if err := n.Run(ctx); err != nil {
			t.Errorf("link: %v", err)
		}
	})
	parts.Go(func() {
		if err := n.serving.Run(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Errorf("server: %v", err)
		}
	})
	var once sync.Once
	n.end = func() { once.Do(func() { cancel(); parts.Wait() }) }
	t.Cleanup(n.end)
}

func beat(n int32) *kmsg.HeartbeatRequest {
	req := kmsg.NewPtrHeartbeatRequest()
	req.Generation = n
	return req
}

func within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func TestCallsShareOneConnection(t *testing.T) {
	w := &testNetwork{}
	registry := prometheus.NewRegistry()
	a := w.start(t, setup{id: 1, options: Options{Registry: registry}})
	w.start(t, setup{id: 2})
	var calls sync.WaitGroup
	for i := range int32(100) {
		calls.Go(func() {
			resp, err := a.Call(within(t), 2, beat(i))
			if err != nil {
				t.Error(err)
			} else if got := resp.(*kmsg.HeartbeatResponse).ErrorCode; got != int16(i) {
				t.Errorf("call %d got the answer to %d", i, got)
			}
		})
	}
	calls.Wait()
	const metric = "karst_link_control_connections_total"
	testkit.Eventually(t, "Run has registered the metrics", func() bool { return counter(t, registry, metric) >= 0 })
	if n := counter(t, registry, metric); n != 1 {
		t.Errorf("%v connections", n)
	}
}

func counter(t testing.TB, g prometheus.Gatherer, name string) float64 {
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	return -1
}

// Cancelled calls leave no state behind, and a Client has its own connection.
func TestPendingResponseDoesNotBlockOtherConnections(t *testing.T) {
	w := &testNetwork{}
	a, b := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	slow := kmsg.NewPtrFindCoordinatorRequest()
	slow.SetVersion(3)
	ctx, cancel := context.WithCancel(within(t))
	waiting := make(chan error, 1)
	go func() {
		_, err := a.Call(ctx, 2, slow)
		waiting <- err
	}()
	client := a.Client(2)
	defer func() { _ = client.Close() }()
	for i := range int32(3) {
		resp, err := client.Call(within(t), beat(i))
		if err != nil || resp.(*kmsg.HeartbeatResponse).ErrorCode != int16(i) {
			t.Errorf("client: %v, %v", resp, err)
		}
	}
	for a.waiting(2) == 0 {
		time.Sleep(time.Millisecond)
	}
	cancel()
	if err := <-waiting; !errors.Is(err, context.Canceled) || IsNotSent(err) {
		t.Errorf("given up: %v", err)
	}
	close(b.blocked)
	resp, err := a.Call(within(t), 2, slow)
	if err != nil || resp.(*kmsg.FindCoordinatorResponse).NodeID != 2 {
		t.Errorf("%v, %v", resp, err)
	}
	if n := a.waiting(2); n != 0 {
		t.Errorf("%d calls are still waited for", n)
	}
}

// waiting returns how many calls to a broker are waiting for a response.
func (l *Transport) waiting(id metadata.BrokerID) int {
	p, _ := l.controlConnTo(id).currentConn()
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.waiting)
}

// An interrupted call closes the connection, but the client remains usable.
func TestClientReconnectsAfterError(t *testing.T) {
	w := &testNetwork{}
	a, b := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	client := a.Client(2)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	slow := kmsg.NewPtrFindCoordinatorRequest()
	if _, err := client.Call(ctx, slow); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("cut off: %v", err)
	}
	if resp, err := client.Call(within(t), beat(5)); err != nil || resp.(*kmsg.HeartbeatResponse).ErrorCode != 5 {
		t.Errorf("afterwards: %v, %v", resp, err)
	}
	b.end()
	var unreachable error
	for range 2 {
		_, unreachable = client.Call(within(t), beat(1))
	}
	if !errors.As(unreachable, new(*ConnRefusedError)) || !IsNotSent(unreachable) {
		t.Errorf("gone: %v", unreachable)
	}
	if err := client.Close(); err != nil {
		t.Error(err)
	}
	if _, err := client.Call(within(t), beat(1)); !errors.As(err, new(*UnreachableError)) {
		t.Errorf("closed: %v", err)
	}
}

func TestCloseFailsPendingClientCall(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	w.start(t, setup{id: 2})
	client := a.Client(2)
	done := make(chan error, 1)
	go func() {
		_, err := client.Call(within(t), kmsg.NewPtrFindCoordinatorRequest())
		done <- err
	}()
	for client.connection() == nil {
		time.Sleep(time.Millisecond)
	}
	_ = client.Close()
	if err := <-done; !errors.As(err, new(*ConnLostError)) {
		t.Errorf("got %v", err)
	}
}

func (c *Client) connection() net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.conn
}

func TestIncompatiblePeersAreRejected(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	var notified []string
	var mu sync.Mutex
	for _, c := range []struct {
		name    string
		hello   BrokerIdentity
		reports string
	}{
		{
			"another cluster",
			BrokerIdentity{ClusterID: uuid.UUID{9}, Broker: 2, Incarnation: uuid.UUID{2}},
			"the two brokers belong to different clusters",
		},
		{"the same id", BrokerIdentity{ClusterID: cluster, Broker: 1, Incarnation: uuid.UUID{2}}, "two processes are running as broker 1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := w.start(t, setup{id: 2, options: Options{Identity: func() BrokerIdentity { return c.hello }}})
			_, err := n.Call(within(t), 1, beat(1))
			if !errors.As(err, new(*IdentityError)) || !IsNotSent(err) || !strings.Contains(err.Error(), c.reports) {
				t.Errorf("got %v", err)
			}
			_, err = a.Dial(within(t), 2, RaftStream)
			if !errors.As(err, new(*IdentityError)) || !strings.Contains(err.Error(), c.reports) {
				t.Errorf("the other way: %v", err)
			}
			// A node that wants to join is accepted.
			if resp, err := n.CallAddr(within(t), mustAddr(t, w, 1), beat(3)); err != nil || resp.(*kmsg.HeartbeatResponse).ErrorCode != 3 {
				t.Errorf("joining: %v, %v", resp, err)
			}
			n.end()
		})
	}
	checked := w.start(t, setup{id: 3, options: Options{Check: func(peer BrokerIdentity, kind byte) error {
		mu.Lock()
		defer mu.Unlock()
		notified = append(notified, string(kind))
		return &IdentityError{Have: peer, Reason: "not today"}
	}}})
	if _, err := a.Call(within(t), 3, beat(1)); err == nil || !strings.Contains(err.Error(), "not today") {
		t.Errorf("refused by Check: %v", err)
	}
	if _, err := checked.Dial(within(t), 1, RaftStream); err == nil || !strings.Contains(err.Error(), "not today") {
		t.Errorf("refused by the dialer's Check: %v", err)
	}
	mu.Lock()
	defer mu.Unlock()
	if strings.Join(notified, "") != "KR" {
		t.Errorf("checked %v", notified)
	}
}

func mustAddr(t testing.TB, w *testNetwork, id metadata.BrokerID) string {
	a, ok := w.addr(id)
	if !ok {
		t.Fatalf("no address of %d", id)
	}
	return a
}

func TestWrongBrokerAtAddressIsDetected(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	w.start(t, setup{id: 2})
	w.set(3, mustAddr(t, w, 2))
	if _, err := a.Call(within(t), 3, beat(1)); !errors.As(err, new(*IdentityError)) || !strings.Contains(err.Error(), "found broker 2") {
		t.Errorf("got %v", err)
	}
	if _, err := a.Call(within(t), 4, beat(1)); !errors.As(err, new(*UnreachableError)) {
		t.Errorf("unknown broker: %v", err)
	}
}

// processExits collects the exits that OnProcessExit reports.
func processExits(n *node) chan BrokerIdentity {
	notified := make(chan BrokerIdentity, 16)
	n.OnProcessExit(func(id metadata.BrokerID, incarnation uuid.UUID) {
		notified <- BrokerIdentity{Broker: id, Incarnation: incarnation}
	})
	return notified
}

// The connection breaks, and the port then refuses connections.
func TestProcessExitIsDetected(t *testing.T) {
	w := &testNetwork{}
	a, b := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	notified := processExits(a)
	a.KeepConnected([]metadata.BrokerID{2})
	if _, err := a.Call(within(t), 2, beat(1)); err != nil {
		t.Fatal(err)
	}
	b.end()
	if got := <-notified; got.Broker != 2 || got.Incarnation != b.hello.Incarnation {
		t.Errorf("told of %+v", got)
	}
	_, err := a.Call(within(t), 2, beat(1))
	if errors.As(err, new(*ConnLostError)) { // the reader reports the break before it closes the connection
		_, err = a.Call(within(t), 2, beat(1))
	}
	if !errors.As(err, new(*ConnRefusedError)) {
		t.Errorf("afterwards: %v", err)
	}
	again := w.start(t, setup{id: 2, incarnation: 2}) // on another port
	for {
		if _, err := a.Call(within(t), 2, beat(1)); err == nil {
			break
		}
	}
	again.end()
	if got := <-notified; got.Incarnation != again.hello.Incarnation {
		t.Errorf("then told of %+v", got)
	}
	select {
	case got := <-notified:
		t.Errorf("told once more: %+v", got)
	default:
	}
}

// An exiting process has closed its connections, but completes one more handshake before its port
// refuses connections. No other connection to it exists at that time.
func TestProcessExitRightAfterHandshakeIsDetected(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	notified := processExits(a)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	w.set(2, port.Addr().String())
	other := BrokerIdentity{ClusterID: cluster, Broker: 2, Incarnation: uuid.UUID{2}, Generation: 1, Level: metadata.MinLevel}
	responded := make(chan net.Conn, 2)
	go func() {
		for range 2 {
			c, err := port.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			_, _ = c.Read(make([]byte, 1)) // the stream kind
			if _, err := readHandshake(c); err != nil {
				t.Error(err)
			}
			if _, err := c.Write(handshakeMessage{identity: other}.append(nil)); err != nil {
				t.Error(err)
			}
			responded <- c
		}
	}()
	if _, err := a.controlConnTo(2).ensureConnected(within(t)); err != nil {
		t.Fatal(err)
	}
	(<-responded).Close()
	again := <-responded
	port.Close()
	again.Close()
	if got := <-notified; got.Broker != 2 || got.Incarnation != other.Incarnation {
		t.Errorf("told of %+v", got)
	}
}

// The broker restarts so quickly that no dial finds its port closed.
func TestNewIncarnationOnPortCountsAsProcessExit(t *testing.T) {
	w := &testNetwork{}
	a, b := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	notified := processExits(a)
	if _, err := a.Call(within(t), 2, beat(1)); err != nil {
		t.Fatal(err)
	}
	old := b.hello.Incarnation
	w.start(t, setup{id: 2, incarnation: 2}) // its address is dialled from now on
	if _, err := a.Client(2).Call(within(t), beat(1)); err != nil {
		t.Fatal(err)
	}
	if got := <-notified; got.Incarnation != old {
		t.Errorf("told of %+v", got)
	}
}

// The connection breaks, but the process still responds.
func TestBrokenConnectionAloneIsNotProcessExit(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	w.start(t, setup{id: 2})
	notified := processExits(a)
	a.KeepConnected([]metadata.BrokerID{2})
	for range 3 {
		if _, err := a.Call(within(t), 2, beat(1)); err != nil && !errors.As(err, new(*ConnLostError)) {
			t.Fatal(err)
		}
		p, _ := a.controlConnTo(2).currentConn()
		if p == nil {
			continue
		}
		_ = p.conn.(*monitoredConn).Conn.Close() // like a network failure, not a local Close
		<-p.done
	}
	for {
		if _, err := a.Call(within(t), 2, beat(1)); err == nil {
			break
		}
	}
	a.KeepConnected(nil)
	a.end()
	select {
	case got := <-notified:
		t.Errorf("told of %+v", got)
	default:
	}
}

// A port that accepts connections but never responds makes the dial time out, which is no evidence
// of an exit.
func TestUnresponsivePortIsNotProcessExit(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	notified := processExits(a)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	w.set(2, silent.Addr().String())
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	_, err = a.Dial(ctx, 2, KafkaStream)
	if !errors.As(err, new(*UnreachableError)) || errors.As(err, new(*ConnRefusedError)) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	select {
	case got := <-notified:
		t.Errorf("told of %+v", got)
	default:
	}
}

// The listener receives all bytes that follow the handshake.
func TestStreamsAreDispatchedByKind(t *testing.T) {
	w := &testNetwork{}
	a, b := w.start(t, setup{id: 1}), w.start(t, setup{id: 2})
	c, err := a.Dial(within(t), 2, RaftStream)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "append"); err != nil {
		t.Fatal(err)
	}
	got, err := b.Listener(RaftStream).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer got.Close()
	if _, ok := got.(*net.TCPConn); !ok {
		t.Errorf("accepted a %T, which cannot send files", got)
	}
	buf := make([]byte, 6)
	if _, err := io.ReadFull(got, buf); err != nil || string(buf) != "append" {
		t.Errorf("%q, %v", buf, err)
	}
}

// A connection is closed if it sends an invalid handshake, or none within the timeout.
func TestConnectionsWithoutValidHandshakeAreClosed(t *testing.T) {
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	for _, input := range []string{"GET / HTTP/1.1\r\n\r\n", "K\xff\xff", "K\x00\x02\x00\x00", "R\x00\x00", "Z"} {
		c, err := net.Dial("tcp", a.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(c, input); err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(c); err == nil && len(b) > 0 {
			t.Errorf("%q was answered with %q", input, b)
		}
		_ = c.Close()
	}
	silent, err := net.Dial("tcp", a.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	if b, err := io.ReadAll(silent); err == nil && len(b) > 0 { // ends by handshakeTimeout
		t.Errorf("silence was answered with %q", b)
	}
}

// The number of calls that wait for a response is bounded.
func TestCallsBeyondInFlightLimitAreRejected(t *testing.T) {
	p := &pipelinedConn{to: 2}
	p.mu.waiting = map[int32]*pendingCall{}
	for range maxWaiting {
		if _, err := p.addPendingCall(&pendingCall{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := p.addPendingCall(&pendingCall{}); !errors.As(err, new(*BusyError)) || !IsNotSent(err) {
		t.Errorf("got %v", err)
	}
}

func TestIdleClientKeepsNoLargeResponse(t *testing.T) {
	w := &testNetwork{}
	client := w.start(t, setup{id: 1}).Client(2)
	w.start(t, setup{id: 2})
	client.in = make([]byte, 1<<20) // as if it had grown for this response
	if _, err := client.Call(within(t), beat(1)); err != nil || cap(client.in) > clientReadBytes {
		t.Errorf("the buffer has %d bytes: %v", cap(client.in), err)
	}
}
