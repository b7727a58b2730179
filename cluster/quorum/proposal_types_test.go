package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
)

// testQuorum is a quorum of several nodes. They are connected over loopback, or over pipes in a
// synctest bubble.
type testQuorum struct {
	latency atomic.Int64 // latency of each request, in nanoseconds
	t       testing.TB
	pipes   bool
	dirs    []string // one for each node; "" in memory
	servers []Server
	mu      struct {
		sync.Mutex
		nodes          map[metadata.BrokerID]*member
		cut            map[direction]bool // blocks both streams and proposals
		lostResponses  map[direction]bool // responses to proposals are lost
		blockedStreams map[direction]bool // blocks only streams
		sent           map[direction]int  // writes to streams
	}
}

// direction is a one-way connection between two nodes, from the one that dials.
type direction struct{ from, to metadata.BrokerID }

// member is a running node and its port.
type member struct {
	*running
	id   metadata.BrokerID
	port net.Listener
}

// quorumConfig configures a testQuorum.
type quorumConfig struct {
	nodes       int
	disk, pipes bool
	tune        func(*Quorum) // called before Run
}

func newTestQuorum(t testing.TB, s quorumConfig) *testQuorum {
	tr := &testQuorum{t: t, pipes: s.pipes}
	tr.mu.nodes = map[metadata.BrokerID]*member{}
	tr.mu.cut, tr.mu.lostResponses, tr.mu.blockedStreams, tr.mu.sent = map[direction]bool{}, map[direction]bool{},
		map[direction]bool{}, map[direction]int{}
	for i := 1; i <= s.nodes; i++ {
		dir := ""
		if s.disk {
			dir = filepath.Join(t.TempDir(), "raft")
		}
		tr.dirs = append(tr.dirs, dir)
		tr.servers = append(tr.servers, serverOf(i))
	}
	return tr
}

func serverOf(n int) Server {
	return Server{ID: ServerID(metadata.BrokerID(n), dirOf(n)), Broker: metadata.BrokerID(n)}
}

func dirOf(n int) uuid.UUID { return uuid.UUID{0: 9, 15: byte(n)} }

// begin starts nodes that form a quorum immediately.
func begin(t testing.TB, s quorumConfig) *testQuorum {
	t.Helper()
	tr := newTestQuorum(t, s)
	for i := s.nodes; i >= 1; i-- { // node 1 campaigns immediately, so the others must be running first
		tr.start(metadata.BrokerID(i), Options{Bootstrap: tr.servers}, s.tune)
	}
	return tr
}

func (tr *testQuorum) start(id metadata.BrokerID, o Options, tune func(*Quorum)) *member {
	tr.t.Helper()
	m := &member{id: id, port: tr.listen()}
	o.LocalID = id
	if o.DirID.IsZero() {
		o.DirID = dirOf(int(id))
	}
	if int(id) <= len(tr.dirs) && o.Dir == "" {
		o.Dir = tr.dirs[id-1]
	}
	o.Network = &Network{Listener: m.port, Dial: tr.dialer(id), Forward: tr.forwarder(id)}
	q, err := Open(o)
	if err != nil {
		tr.t.Fatal(err)
	}
	if tune != nil {
		tune(q)
	}
	m.running = run(tr.t, q)
	tr.mu.Lock()
	tr.mu.nodes[id] = m
	tr.mu.Unlock()
	return m
}

func (tr *testQuorum) listen() net.Listener {
	if tr.pipes {
		return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	}
	return testkit.ListenReserved(tr.t, "127.0.0.1")
}

// pipeListener is a net.Listener for in-memory pipes.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *pipeListener) dial(ctx context.Context) (net.Conn, error) {
	here, there := net.Pipe()
	select {
	case l.conns <- there:
		return here, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return serverAddr("pipe") }

// cut blocks or restores one direction between two nodes.
func (tr *testQuorum) cut(from, to metadata.BrokerID, cut bool) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.mu.cut[direction{from, to}] = cut
}

// isolate blocks or restores all traffic to and from a node.
func (tr *testQuorum) isolate(id metadata.BrokerID, cut bool) {
	for other := metadata.BrokerID(1); other < 9; other++ {
		tr.cut(id, other, cut)
		tr.cut(other, id, cut)
	}
}

func (tr *testQuorum) node(id metadata.BrokerID) *member {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.mu.nodes[id]
}

func (tr *testQuorum) isCut(from, to metadata.BrokerID) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.mu.cut[direction{from, to}]
}

func (tr *testQuorum) streamsBlocked(from, to metadata.BrokerID) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.mu.blockedStreams[direction{from, to}] || tr.mu.cut[direction{from, to}]
}

func (tr *testQuorum) blockStreams(from, to metadata.BrokerID, deaf bool) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.mu.blockedStreams[direction{from, to}] = deaf
}

func (tr *testQuorum) count(from, to metadata.BrokerID) {
	tr.mu.Lock()
	tr.mu.sent[direction{from, to}]++
	tr.mu.Unlock()
	if trip := tr.latency.Load(); trip > 0 {
		time.Sleep(time.Duration(trip))
	}
}

func (tr *testQuorum) dropsResponses(from, to metadata.BrokerID) bool {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.mu.lostResponses[direction{from, to}]
}

func (tr *testQuorum) dialer(from metadata.BrokerID) func(context.Context, metadata.BrokerID) (net.Conn, error) {
	return func(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
		m := tr.node(to)
		if m == nil || tr.streamsBlocked(from, to) {
			return nil, errors.New("no way there")
		}
		var c net.Conn
		var err error
		if l, ok := m.port.(*pipeListener); ok {
			c, err = l.dial(ctx)
		} else {
			c, err = (&net.Dialer{}).DialContext(ctx, "tcp", m.port.Addr().String())
		}
		if err != nil {
			return nil, err
		}
		return &cutConn{Conn: c, cut: func() bool { return tr.streamsBlocked(from, to) }, sent: func() { tr.count(from, to) }}, nil
	}
}

func (tr *testQuorum) forwarder(from metadata.BrokerID) func(context.Context, metadata.BrokerID, Proposal) (ProposalResponse, error) {
	return func(ctx context.Context, to metadata.BrokerID, p Proposal) (ProposalResponse, error) {
		m := tr.node(to)
		if m == nil || tr.isCut(from, to) {
			return ProposalResponse{}, &NotSentError{errors.New("no way there")}
		}
		results := make(chan ProposalResponse, 1)
		m.HandlePropose(p, func(a ProposalResponse) { results <- a })
		select {
		case a := <-results:
			if tr.isCut(to, from) || tr.dropsResponses(to, from) {
				return ProposalResponse{}, errors.New("the connection broke")
			}
			return a, nil
		case <-ctx.Done():
			return ProposalResponse{}, ctx.Err()
		}
	}
}

// cutConn fails once its direction is blocked.
type cutConn struct {
	net.Conn
	cut  func() bool
	sent func()
}

func (c *cutConn) Write(b []byte) (int, error) {
	if c.cut() {
		return 0, errors.New("the way is cut")
	}
	c.sent()
	return c.Conn.Write(b)
}

func (tr *testQuorum) all() []*member {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	var out []*member
	for i := metadata.BrokerID(1); i <= 9; i++ {
		if m := tr.mu.nodes[i]; m != nil {
			out = append(out, m)
		}
	}
	return out
}

// leader waits until one node leads and returns it.
func (tr *testQuorum) leader() *member {
	tr.t.Helper()
	var leader *member
	testkit.Eventually(tr.t, "a node leads", func() bool {
		for _, m := range tr.all() {
			if m.IsLeader() {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// followers returns all nodes except the current leader.
func (tr *testQuorum) followers() []*member {
	leader := tr.leader()
	var out []*member
	for _, m := range tr.all() {
		if m != leader {
			out = append(out, m)
		}
	}
	return out
}

// awaitSameImage waits until all have the same image.
func (tr *testQuorum) awaitSameImage() {
	tr.t.Helper()
	if err := tr.leader().Barrier(context.Background()); err != nil {
		tr.t.Fatal(err)
	}
	// The barrier's entry changes no image, and may still be on its way to a follower.
	want, last := tr.leader().Image(), tr.leader().node.Load().LastIndex()
	for _, m := range tr.all() {
		testkit.Eventually(tr.t, fmt.Sprintf("node %d has the image of %d and entry %d", m.id, want.Index(), last), func() bool {
			node := m.node.Load()
			return m.Image().Index() >= want.Index() && node != nil && node.LastIndex() >= last
		})
		if sum, ok := m.ChecksumAt(want.Index()); !ok || sum != want.Checksum() {
			tr.t.Errorf("node %d has sum %x (%v) at %d, the leader %x", m.id, sum, ok, want.Index(), want.Checksum())
		}
	}
}

// kill stops a node as if its process had exited, and removes it from the test.
func (tr *testQuorum) kill(m *member) {
	tr.t.Helper()
	tr.mu.Lock()
	delete(tr.mu.nodes, m.id)
	tr.mu.Unlock()
	_ = m.stop() // its error is irrelevant
}

// The commands of any node take effect, errors keep their types, and a proposer reads its own
// writes.
func TestEveryNodeCanPropose(t *testing.T) {
	for _, disk := range []bool{false, true} {
		t.Run(fmt.Sprintf("disk=%v", disk), func(t *testing.T) {
			tr := begin(t, quorumConfig{nodes: 3, disk: disk})
			tr.leader()
			for i, m := range tr.all() {
				errs := m.ProposeEach(context.Background(), []metadata.Command{topic(i), topic(i), topic(10 + i)})
				if errs[0] != nil || !errors.As(errs[1], new(*metadata.TopicExistsError)) || errs[2] != nil {
					t.Errorf("node %d: %v", m.id, errs)
				}
				if _, ok := m.Image().Topic(topic(10 + i).Name); !ok {
					t.Errorf("node %d does not read what it wrote", m.id)
				}
				if err := m.Barrier(context.Background()); err != nil {
					t.Errorf("node %d: barrier: %v", m.id, err)
				}
			}
			tr.awaitSameImage()
			if n := tr.leader().Image().TopicCount(); n != 6 {
				t.Errorf("%d topics", n)
			}
		})
	}
}

func TestTwoCommandsShareAnEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		for _, c := range []struct {
			name           string
			first, second  metadata.Command
			both, rejected bool
			topics         int
		}{
			{"both are applied", topic(0), topic(1), true, false, 2},
			{"there is no second", topic(2), nil, false, false, 3},
			{"the second is refused", topic(3), topic(3), false, false, 4},
			{"the first is refused", topic(0), nil, false, true, 4},
		} {
			var expected uint64
			both, err := leader.ProposePair(t.Context(), c.first, func(_ *metadata.Image, index uint64) metadata.Command {
				expected = index
				return c.second
			})
			im := leader.Image()
			if both != c.both || (err != nil) != c.rejected || im.TopicCount() != c.topics || im.Index() != expected {
				t.Errorf("%s: got %v, %v and %d topics at index %d of %d", c.name, both, err, im.TopicCount(), im.Index(), expected)
			}
		}
		_, err := tr.followers()[0].ProposePair(t.Context(), topic(9), func(*metadata.Image, uint64) metadata.Command { return nil })
		if !errors.As(err, new(*NotLeaderError)) {
			t.Errorf("a follower answers %v", err)
		}
		tr.awaitSameImage()
	})
}

// A starting node waits for the log with a barrier, while other nodes may be starting too.
func TestBarrierRetriesAfterBrokenConnection(t *testing.T) {
	testkit.Slow(t)
	var broken atomic.Int32
	tr := begin(t, quorumConfig{nodes: 3, tune: func(q *Quorum) {
		forward := q.o.Network.Forward
		q.o.Network.Forward = func(ctx context.Context, leader metadata.BrokerID, p Proposal) (ProposalResponse, error) {
			if len(p.Commands) == 0 && broken.Add(-1) >= 0 {
				return ProposalResponse{}, errors.New("the connection broke")
			}
			return forward(ctx, leader, p)
		}
	}})
	leader := tr.leader()
	broken.Store(2)
	for _, m := range tr.all() {
		if m.id == leader.id {
			continue
		}
		if err := m.Barrier(context.Background()); err != nil {
			t.Errorf("node %d: %v", m.id, err)
		}
	}
	if n := broken.Load(); n >= 0 {
		t.Errorf("%d connections did not break", n+1)
	}
}

func discard() *slog.Logger { return slog.New(slog.DiscardHandler) }
