package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// testCluster is a set of brokers that replicate over loopback sockets. They share one metadata
// image, which the test and the brokers' proposals change. There is no quorum, and only the test
// fences brokers or elects leaders.
type testCluster struct {
	t     testing.TB
	o     clusterOptions
	nodes map[metadata.BrokerID]*testNode
	mu    struct {
		sync.Mutex
		im             *metadata.Image
		subs           []*imageSubscription
		unreachable    map[metadata.BrokerID]bool // brokers that followers cannot reach
		conns          map[net.Conn]metadata.BrokerID
		dropsProposals bool // proposals get no response
	}
}

type clusterOptions struct {
	maxLag time.Duration
	disk   bool
	racks  bool          // one rack per broker, with rack-aware replica selection
	lease  replica.Lease // of broker 1
	fetch  replica.FetchSettings
}

type testNode struct {
	c      *testCluster
	id     metadata.BrokerID
	inc    uuid.UUID
	starts []uuid.UUID
	fs     vfs.FS
	path   string
	dirs   *storage.Dirs
	set    *replica.Set
	srv    *protocol.Server
	counts *prometheus.Registry
	cancel context.CancelFunc
	done   sync.WaitGroup
}

func newTestCluster(t testing.TB, n int, o clusterOptions) *testCluster {
	t.Helper()
	c := &testCluster{t: t, o: o, nodes: map[metadata.BrokerID]*testNode{}}
	c.mu.im, c.mu.unreachable, c.mu.conns = metadata.EmptyImage(), map[metadata.BrokerID]bool{}, map[net.Conn]metadata.BrokerID{}
	if o.disk {
		t.TempDir() // registers the directory's removal, which must follow the shutdown
	}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			n.stop()
		}
	})
	for id := metadata.BrokerID(1); int(id) <= n; id++ {
		node := &testNode{c: c, id: id, fs: vfs.NewMem(uint64(id)), path: "/log"}
		if o.disk {
			node.fs, node.path = vfs.OS(), t.TempDir()
		}
		c.nodes[id] = node
		node.start()
	}
	return c
}

// start starts a node as a new incarnation on its existing disk.
func (n *testNode) start() {
	t := n.c.t
	t.Helper()
	var err error
	n.inc = newID()
	n.dirs = replicatest.OpenDirs(t, storage.DirsOptions{
		FS: n.fs, Paths: []string{n.path}, NodeID: int32(n.id),
		OnSynced:     func(l *commitlog.Log, _ int64) { n.set.OnLogSynced(l) },
		OnCorruption: func(l *commitlog.Log, d commitlog.Corruption) { n.set.OnCorruption(l, d) }, HighWatermarkInterval: 50 * time.Millisecond,
	})
	inc := n.inc
	n.counts = prometheus.NewRegistry()
	var lease replica.Lease
	if n.id == 1 {
		lease = n.c.o.lease
	}
	n.set = replica.NewSet(replica.Options{
		Registry: n.counts, Lease: lease, Fetch: n.c.o.fetch,
		BrokerID: n.id, Dirs: n.dirs, Logger: slog.New(slog.DiscardHandler),
		Subscribe:   func() replica.Subscription { return n.c.subscribe() },
		Incarnation: func() uuid.UUID { return inc }, Dial: n.c.dial, MaxLag: n.c.o.maxLag, RackAware: n.c.o.racks,
		ChangeISR: func(ctx context.Context, cs []controller.ISRChange) []error { return n.c.changeISR(n.id, inc, cs) },
		Resign:    func(_ context.Context, of []controller.TopicPartition) error { return n.c.resign(n.id, of) },
	})
	n.srv, err = protocol.NewServer(protocol.ServerOptions{
		APIs:      InternalAPIs(InternalOptions{Set: n.set}),
		Listeners: []protocol.ListenerOptions{{Name: "CLUSTER", Addr: "127.0.0.1:0"}}, Internal: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	for _, run := range []func(context.Context) error{n.srv.Run, n.set.Run, n.dirs.Run} {
		n.done.Go(func() {
			if err := run(ctx); err != nil {
				t.Errorf("broker %d: %v", n.id, err)
			}
		})
	}
	n.starts = append(n.starts, inc)
	n.c.apply(metadata.RegisterBroker{
		Broker:            metadata.Broker{ID: n.id, Incarnation: inc, Rack: fmt.Sprintf("rack-%d", n.id)},
		KnownIncarnations: n.starts, Completeness: metadata.LogCompletenessFull,
	})
}

// stop stops a node cleanly.
func (n *testNode) stop() {
	if n.cancel == nil {
		return
	}
	n.cancel()
	n.done.Wait()
	n.cancel = nil
	if err := n.dirs.Close(); err != nil {
		n.c.t.Errorf("broker %d: %v", n.id, err)
	}
}

func (c *testCluster) dial(ctx context.Context, id metadata.BrokerID) (net.Conn, error) {
	c.mu.Lock()
	unreachable, node := c.mu.unreachable[id], c.nodes[id]
	c.mu.Unlock()
	if unreachable || node == nil {
		return nil, errors.New("unreachable")
	}
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", node.srv.Addr("CLUSTER").String())
	if err == nil {
		c.mu.Lock()
		c.mu.conns[conn] = id
		if c.mu.unreachable[id] { // isolated during the dial
			conn.Close()
		}
		c.mu.Unlock()
	}
	return conn, err
}

// isolate makes a node unreachable for its followers, or reachable again.
func (c *testCluster) isolate(id metadata.BrokerID, unreachable bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.unreachable[id] = unreachable
	for conn, to := range c.mu.conns {
		if unreachable && to == id {
			conn.Close()
			delete(c.mu.conns, conn)
		}
	}
}

func (c *testCluster) changeISR(self metadata.BrokerID, inc uuid.UUID, changes []controller.ISRChange) []error {
	errs := make([]error, len(changes))
	for i, ch := range changes {
		c.mu.Lock()
		if c.mu.dropsProposals {
			c.mu.Unlock()
			errs[i] = context.DeadlineExceeded
			continue
		}
		cmd, err := controller.View{Image: c.mu.im, Self: self}.ChangeISR(metadata.Member{Broker: self, Incarnation: inc}, ch)
		if err == nil {
			err = c.applyLocked(cmd)
		}
		c.mu.Unlock()
		errs[i] = err
	}
	return errs
}

func (c *testCluster) resign(self metadata.BrokerID, of []controller.TopicPartition) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range of {
		ch, ok := controller.View{Image: c.mu.im, Self: self}.ResignReplica(self, p)
		if !ok {
			continue
		}
		if err := c.applyLocked(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{ch}}); err != nil {
			return err
		}
	}
	return nil
}

func (c *testCluster) apply(cmd metadata.Command) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.applyLocked(cmd); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) applyLocked(cmd metadata.Command) error {
	im, delta, err := c.mu.im.Apply(c.mu.im.Index()+1, cmd)
	if err != nil {
		return err
	}
	c.mu.im = im
	for _, s := range c.mu.subs {
		s.add(im, delta)
	}
	return nil
}

func (c *testCluster) image() *metadata.Image {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.im
}

// imageSubscription is a node's subscription to the image.
type imageSubscription struct {
	mu struct {
		sync.Mutex
		im     *metadata.Image
		merger metadata.DeltaMerger
		dirty  bool
	}
	more chan struct{}
}

func (c *testCluster) subscribe() *imageSubscription {
	s := &imageSubscription{more: make(chan struct{}, 1)}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.subs = append(c.mu.subs, s)
	s.add(c.mu.im, metadata.Delta{})
	return s
}

func (s *imageSubscription) add(im *metadata.Image, d metadata.Delta) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.im, s.mu.dirty = im, true
	s.mu.merger.Add(d)
	select {
	case s.more <- struct{}{}:
	default:
	}
}

func (s *imageSubscription) Next(ctx context.Context) (*metadata.Image, metadata.Delta, error) {
	for {
		s.mu.Lock()
		if s.mu.dirty {
			defer s.mu.Unlock()
			s.mu.dirty = false
			return s.mu.im, s.mu.merger.Take(), nil
		}
		s.mu.Unlock()
		select {
		case <-s.more:
		case <-ctx.Done():
			return nil, metadata.Delta{}, ctx.Err()
		}
	}
}

// topic creates a topic of one partition on the given brokers, the leader first.
func (c *testCluster) topic(name string, configs map[string]string, replicas ...metadata.BrokerID) uuid.UUID {
	c.t.Helper()
	return c.topics(name, 1, configs, replicas...)
}

func (c *testCluster) topics(name string, partitions int, configs map[string]string, replicas ...metadata.BrokerID) uuid.UUID {
	c.t.Helper()
	cmd := metadata.CreateTopic{ID: newID(), Name: name, Configs: configs}
	for range partitions {
		cmd.Partitions = append(cmd.Partitions, replicas)
	}
	c.apply(cmd)
	for _, id := range replicas {
		c.awaitApplied(id)
	}
	return cmd.ID
}

// awaitApplied waits until a node has applied the newest image.
func (c *testCluster) awaitApplied(id metadata.BrokerID) {
	c.t.Helper()
	if n := c.nodes[id]; n.cancel != nil {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := n.set.WaitApplied(ctx, c.image().Index()); err != nil {
			c.t.Fatal(err)
		}
	}
}

// change changes partition 0 of a topic.
func (c *testCluster) change(topic string, f func(*metadata.PartitionChange)) {
	c.t.Helper()
	t, _ := c.image().Topic(topic)
	p := t.Partitions[0]
	ch := metadata.PartitionChange{
		TopicID: t.ID, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch, Leader: p.Leader, ELR: p.ELR,
		Replicas: p.Replicas, Adding: p.Adding, Removing: p.Removing, MinInsync: 1,
	}
	for _, id := range p.ISR {
		ch.ISR = append(ch.ISR, metadata.Member{Broker: id})
	}
	f(&ch)
	c.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{ch}})
	for id := range c.nodes {
		c.awaitApplied(id)
	}
}

// elect makes a member of the ISR the leader.
func (c *testCluster) elect(topic string, id metadata.BrokerID) {
	c.t.Helper()
	c.change(topic, func(ch *metadata.PartitionChange) { ch.Leader, ch.NewEpoch = id, true })
}

func (c *testCluster) part(id metadata.BrokerID, topic string) *replica.Partition {
	c.t.Helper()
	p, err := c.nodes[id].set.Get(topic, 0)
	if err != nil {
		c.t.Fatalf("broker %d: %v", id, err)
	}
	return p
}

func (c *testCluster) meta(topic string) metadata.Partition {
	t, _ := c.image().Topic(topic)
	return t.Partitions[0]
}

// commitResult receives the result of an acks=all append.
type commitResult struct {
	wait replica.CommitWait
	done chan error
}

func (c *commitResult) Committed(_ *replica.CommitWait, err error) { c.done <- err }

// append appends n records with acks=all and does not wait.
func (c *testCluster) append(id metadata.BrokerID, topic string, n int) (*commitResult, error) {
	c.t.Helper()
	return appendTo(c.part(id, topic), testBatch(c.t, n))
}

func appendTo(p *replica.Partition, set batch.Batch) (*commitResult, error) {
	a, err := p.Append(set, replica.AppendOptions{Acks: -1, Now: testTime, Records: 1})
	if err != nil {
		return nil, err
	}
	w := &commitResult{done: make(chan error, 1)}
	w.wait = replica.CommitWait{End: a.Last + 1, Epoch: a.Epoch, Done: w}
	p.AwaitCommit(&w.wait)
	return w, nil
}

func testBatch(t testing.TB, n int) batch.Batch {
	t.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{})
	for range n {
		if err := w.Append(batch.Record{Timestamp: testTime.UnixMilli(), Value: newIDBytes()}); err != nil {
			t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func newIDBytes() []byte {
	id := newID()
	return id[:]
}

// mustCommit appends records and waits until they are committed.
func (c *testCluster) mustCommit(id metadata.BrokerID, topic string, n int) {
	c.t.Helper()
	w, err := c.append(id, topic, n)
	if err != nil {
		c.t.Fatal(err)
	}
	c.wait(w)
}

func (c *testCluster) wait(w *commitResult) {
	c.t.Helper()
	select {
	case err := <-w.done:
		if err != nil {
			c.t.Fatalf("not committed: %v", err)
		}
	case <-time.After(time.Minute):
		c.t.Fatal("not committed within a minute")
	}
}

// until waits for a condition.
func (c *testCluster) until(what string, ok func() bool) {
	c.t.Helper()
	testkit.Eventually(c.t, what, ok)
}

// untilISR waits until the ISR has the given members.
func (c *testCluster) untilISR(topic string, isr ...metadata.BrokerID) {
	c.t.Helper()
	c.until(fmt.Sprintf("in-sync set %v", isr), func() bool { return slices.Equal(c.meta(topic).ISR, isr) })
	for id := range c.nodes {
		c.awaitApplied(id)
	}
}

// contents returns a replica's whole log.
func (c *testCluster) contents(id metadata.BrokerID, topic string) []byte {
	c.t.Helper()
	p, ok := c.nodes[id].dirs.Get(files.TopicPartition{Topic: topic})
	if !ok {
		c.t.Fatalf("broker %d has no log of %s", id, topic)
	}
	var all []byte
	for at := p.Start(); at < p.End(); {
		s, err := p.Read(commitlog.ReadOptions{From: at, Before: p.End(), MaxBytes: 1 << 30})
		if err != nil {
			c.t.Fatal(err)
		}
		had := len(all)
		all, err = s.Append(all)
		s.Release()
		if err != nil {
			c.t.Fatal(err)
		}
		for rest := all[had:]; len(rest) > 0; {
			var b batch.Batch
			if b, rest, err = batch.SplitFirst(rest); err != nil {
				c.t.Fatal(err)
			}
			at = b.NextOffset()
		}
	}
	return all
}

// untilEqual waits until all replicas have the same log and know the same high watermark.
func (c *testCluster) untilEqual(topic string) {
	c.t.Helper()
	m := c.meta(topic)
	c.until("equal logs", func() bool {
		want := c.contents(m.Leader, topic)
		for _, id := range m.Replicas {
			if !slices.Equal(c.contents(id, topic), want) {
				return false
			}
		}
		return true
	})
}

func tp(topic string) files.TopicPartition { return files.TopicPartition{Topic: topic} }
