package quorum

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// rpcTimeout bounds one exchange between servers; Raft gives a snapshot this long for every 256 KiB.
	rpcTimeout = 2 * time.Second
	// maxAppendBytes bounds the size of the entries in one AppendEntries request.
	maxAppendBytes = maxBatchBytes
	// streamPool is how many idle streams to a server are kept.
	streamPool       = 3
	maxServerIDBytes = 64
)

// Network connects the servers of a quorum. Its connections carry Raft's own protocol.
type Network struct {
	Listener net.Listener // accepted streams; Run closes it
	Dial     func(ctx context.Context, to metadata.BrokerID) (net.Conn, error)
	// Forward sends a proposal to the leader; see HandlePropose. After any error but *NotSentError it may have arrived.
	Forward func(ctx context.Context, leader metadata.BrokerID, p Proposal) (ProposalResponse, error)
}

// streamLayer implements raft.StreamLayer over a Network. A server's address is its id, which is
// resolved at dial time. A stream begins with the target's id, so a broker that lost its directory
// cannot respond as its former server.
type streamLayer struct {
	self     raft.ServerID
	dial     func(ctx context.Context, to metadata.BrokerID) (net.Conn, error)
	incoming chan net.Conn
	closed   chan struct{}

	mu struct {
		sync.Mutex
		open   map[net.Conn]struct{}
		closed bool
	}
}

func newStreamLayer(self raft.ServerID, n *Network) *streamLayer {
	s := &streamLayer{self: self, dial: n.Dial, incoming: make(chan net.Conn), closed: make(chan struct{})}
	s.mu.open = map[net.Conn]struct{}{}
	return s
}

// stream is an open Raft connection, which streamLayer closes when it shuts down.
type stream struct {
	net.Conn
	of      *streamLayer
	checked bool // the target id was verified; only the reader uses this
	accept  bool
}

func (s *streamLayer) add(c net.Conn, accepted bool) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		_ = c.Close() // nobody has written to it
		return nil, net.ErrClosed
	}
	s.mu.open[c] = struct{}{}
	return &stream{Conn: c, of: s, accept: accepted}, nil
}

// Close closes the connection and removes it from its streamLayer.
func (c *stream) Close() error {
	c.of.mu.Lock()
	delete(c.of.mu.open, c.Conn)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// Read reads from the stream. The first call checks that the dialer has named this server's id.
func (c *stream) Read(b []byte) (int, error) {
	if c.accept && !c.checked {
		if err := c.checkTargetID(); err != nil {
			return 0, err
		}
		c.checked = true
	}
	return c.Conn.Read(b)
}

func (c *stream) checkTargetID() error {
	_ = c.SetReadDeadline(time.Now().Add(rpcTimeout)) // it fails only without deadline support
	var n [1]byte
	if _, err := io.ReadFull(c.Conn, n[:]); err != nil {
		return err
	}
	if n[0] > maxServerIDBytes {
		return fmt.Errorf("the Raft peer sent a server id of %d bytes, which is too long", n[0])
	}
	id := make([]byte, n[0])
	if _, err := io.ReadFull(c.Conn, id); err != nil {
		return err
	}
	if raft.ServerID(id) != c.of.self {
		return fmt.Errorf("a Raft connection meant for server %s has reached server %s", id, c.of.self)
	}
	return c.SetReadDeadline(time.Time{})
}

// queueAccepted passes an accepted connection to Accept, or closes it if the streams are closed.
func (s *streamLayer) queueAccepted(c net.Conn) {
	c, err := s.add(c, true)
	if err != nil {
		return
	}
	select {
	case s.incoming <- c:
	case <-s.closed:
		_ = c.Close() // nobody has read from it
	}
}

// Accept implements raft.StreamLayer.
func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.incoming:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Dial implements raft.StreamLayer.
func (s *streamLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := s.connect(ctx, raft.ServerID(addr))
	if err != nil {
		return nil, err
	}
	if c, err = s.add(c, false); err != nil {
		return nil, err
	}
	_ = c.SetWriteDeadline(time.Now().Add(timeout)) // Raft sets its own before each exchange
	if _, err := c.Write(append(binary.AppendUvarint(nil, uint64(len(addr))), addr...)); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (s *streamLayer) connect(ctx context.Context, id raft.ServerID) (net.Conn, error) {
	if id == s.self {
		return s.dialSelf()
	}
	broker, ok := nodeOf(id)
	if !ok {
		return nil, fmt.Errorf("invalid Raft server id %q", id)
	}
	return s.dial(ctx, broker)
}

// dialSelf returns a connection from this server to itself.
func (s *streamLayer) dialSelf() (net.Conn, error) {
	here, there := net.Pipe()
	there, err := s.add(there, true)
	if err != nil {
		return nil, errors.Join(err, here.Close())
	}
	select {
	case s.incoming <- there:
		return here, nil
	case <-s.closed:
		return nil, errors.Join(net.ErrClosed, here.Close(), there.Close())
	}
}

// Close implements raft.StreamLayer: it ends all streams, so that no goroutine of Raft waits for a peer.
func (s *streamLayer) Close() error {
	s.mu.Lock()
	list := slices.Collect(maps.Keys(s.mu.open))
	clear(s.mu.open)
	first := !s.mu.closed
	s.mu.closed = true
	s.mu.Unlock()
	if first {
		close(s.closed)
	}
	for _, c := range list {
		_ = c.Close() // reads on both ends then fail
	}
	return nil
}

// Addr implements raft.StreamLayer.
func (s *streamLayer) Addr() net.Addr { return serverAddr(s.self) }

// serverAddr is a server's id as an address.
type serverAddr raft.ServerID

// Network implements net.Addr.
func (serverAddr) Network() string { return "karst" }

func (a serverAddr) String() string { return string(a) }

// transport returns the Raft transport: over the network, or in memory for a single broker.
func (q *Quorum) transport(storedTerm uint64) raft.Transport {
	if q.o.Network == nil {
		return loopback(q.serverID)
	}
	s := newStreamLayer(q.serverID, q.o.Network)
	q.streams.Store(s)
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: s, Logger: raftLogger(q.o.Logger), MaxPool: streamPool, Timeout: rpcTimeout,
		// Pipelined replication does not recover after an append was rejected once (hashicorp/raft
		// issue 612).
		MaxRPCsInFlight: 1,
	})
	idle := newCoalescer(s.closed)
	idle.last, idle.committed = q.log.tail.last, q.commitIndex
	t := &transport{
		NetworkTransport: trans, log: q.log, coalescer: idle, leads: q.leadsServer,
		detector: &rollbackDetector{q: q, startTerm: storedTerm},
	}
	t.requests = q.filterVotes(trans.Consumer(), t.detector, s.closed)
	idle.announce = t.announce
	q.coalescer.Store(idle)
	return t
}

// commitIndex is the index of the last entry that this node knows to be committed.
func (q *Quorum) commitIndex() uint64 {
	if node := q.node.Load(); node != nil {
		return node.CommitIndex()
	}
	return 0
}

// flushAppends releases the AppendEntries requests that the coalescer delays.
func (q *Quorum) flushAppends() {
	if idle := q.coalescer.Load(); idle != nil {
		idle.flush()
	}
}

// announceCommit sends the commit index to the followers, if this server is the leader.
func (q *Quorum) announceCommit() {
	if idle := q.coalescer.Load(); idle != nil {
		idle.announce()
	}
}

// transport wraps Raft's network transport. It requests no votes while this server's disk hangs,
// because the server could win the election but not append. Incoming requests pass through
// filterVotes.
type transport struct {
	*raft.NetworkTransport
	log       *logStore
	coalescer *coalescer
	detector  *rollbackDetector
	requests  <-chan raft.RPC
	leads     func(follower raft.ServerID, term uint64) bool

	announcers sync.WaitGroup
}

// AppendEntries implements raft.Transport. Raft limits a request by its number of entries, so it can
// have 32 MiB, which a slow link or disk would never manage within rpcTimeout. Such a request is sent
// in parts, and each has the whole timeout.
func (t *transport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse,
) error {
	skip := t.coalescer.delayEmpty(id, q)
	defer t.announce()
	if skip {
		*a = raft.AppendEntriesResponse{Term: q.Term, LastLog: q.PrevLogEntry, Success: true}
		return nil
	}
	for {
		part, rest := splitAppend(q)
		err := t.deliver(id, to, part, a)
		q = rest
		if err != nil || !a.Success || rest == nil {
			return err
		}
	}
}

// splitAppend divides a request after maxAppendBytes, or after a first entry that is larger. rest is
// nil if it fits.
func splitAppend(q *raft.AppendEntriesRequest) (part, rest *raft.AppendEntriesRequest) {
	bytes := 0
	for n, e := range q.Entries {
		if bytes += len(e.Data); n > 0 && bytes > maxAppendBytes {
			head, tail, last := *q, *q, q.Entries[n-1]
			// Cap the commit index at this part's last entry. The follower would commit up to its
			// own last entry, and its entries after this part may be wrong.
			head.Entries, head.LeaderCommitIndex = q.Entries[:n], min(q.LeaderCommitIndex, last.Index)
			tail.Entries, tail.PrevLogEntry, tail.PrevLogTerm = q.Entries[n:], last.Index, last.Term
			return &head, &tail
		}
	}
	return q, nil
}

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// RequestVote implements raft.Transport.
func (t *transport) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest, a *raft.RequestVoteResponse) error {
	if t.log.watch.stalled() {
		return &StallError{Path: t.log.path, After: t.log.watch.timeout}
	}
	return t.NetworkTransport.RequestVote(id, to, q, a)
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest, a *raft.RequestPreVoteResponse) error {
	if t.log.watch.stalled() {
		return &StallError{Path: t.log.path, After: t.log.watch.timeout}
	}
	err := t.NetworkTransport.RequestPreVote(id, to, q, a)
	own := t.detector.q
	node := own.node.Load()
	if node == nil {
		return errors.New("this server is still starting")
	}
	voters, _ := own.voters(node)
	a.Granted = own.firstElection.mayCountPreVote(id, err == nil, err == nil && a.Granted, len(voters), t.coalescer.closed)
	return err
}

func loopback(id raft.ServerID) raft.Transport {
	addr := raft.ServerAddress(id) // the server id serves as its address
	_, t := raft.NewInmemTransport(addr)
	t.Connect(addr, t)
	return t
}

// acceptStreams hands accepted streams to the current Raft instance until the listener is closed.
func (q *Quorum) acceptStreams() {
	for {
		c, err := q.o.Network.Listener.Accept()
		if err != nil {
			return
		}
		if s := q.streams.Load(); s != nil {
			s.queueAccepted(c)
		} else {
			_ = c.Close() // Raft is not running yet; the dialer retries
		}
	}
}
