package broker

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// testTime is the time of the broker's wall clock.
var testTime = time.UnixMilli(1_700_000_000_000)

// testBroker is a broker with an in-memory disk, served on a socket. The test changes its metadata
// directly.
type testBroker struct {
	t          testing.TB
	dirs       *storage.Dirs
	fetch      *fetchAPI
	set        *replica.Set
	im         *metadata.Image
	srv        *protocol.Server
	errorStats *errorstats.Counters
	faults     *vfs.Faulty
	ids        atomic.Int64
}

type brokerOptions struct {
	sync   bool // run the sync workers, and use the default karst.durability
	slots  int
	logger *slog.Logger
	max    int
	check  time.Duration
	disk   bool // use a real disk
	// faulty lets the test inject disk faults through testBroker.faults.
	faulty bool
}

func newTestBroker(t testing.TB, o brokerOptions) *testBroker {
	t.Helper()
	r := &testBroker{t: t, im: metadata.EmptyImage()}
	var fs vfs.FS = vfs.NewMem(1)
	path := "/log"
	if o.faulty {
		r.faults = vfs.NewFaulty(fs)
		fs = r.faults
	}
	if o.disk {
		fs, path = vfs.OS(), t.TempDir()
	}
	var err error
	r.dirs = replicatest.OpenDirs(t, storage.DirsOptions{
		FS: fs, Paths: []string{path},
		OnSynced: func(l *commitlog.Log, _ int64) { r.set.OnLogSynced(l) },
	})
	static := replicatest.CacheDurabilitySettings()
	if o.sync {
		static = nil
	}
	r.set = replica.NewSet(replica.Options{
		BrokerID: 1, Dirs: r.dirs, Static: static, Logger: slog.New(slog.DiscardHandler),
		Subscribe: func() replica.Subscription { return noImages{} },
	})
	b := New(Options{
		ID: 1, Set: r.set, IDs: r, Admin: noAdmin{},
		Logger: o.logger, Dirs: r.dirs, Wall: func() time.Time { return testTime },
		SessionSlots: o.slots, FetchMaxBytes: o.max, Transactions: config.Transactions{MaxTimeout: 15 * time.Minute, Verify: true},
	})
	for _, g := range b.handlers {
		if f, ok := g.(*fetchAPI); ok {
			r.fetch = f
		}
	}
	if o.check > 0 {
		r.fetch.checkInterval = o.check
	}
	counts := ErrorRecorder{errorstats.NewCounters(time.Now, slog.New(slog.DiscardHandler), prometheus.NewRegistry()), r.set.Image}
	r.errorStats = counts.ErrorStats
	r.srv, err = protocol.NewServer(protocol.ServerOptions{
		ErrorStats: counts.ErrorStats, OnErrors: counts.Record, TopicName: counts.TopicName,
		APIs: b.APIs(), Listeners: []protocol.ListenerOptions{{Name: "PLAINTEXT", Addr: "127.0.0.1:0"}}, NodeID: 1, Poison: !o.disk,
	})
	if err != nil {
		t.Fatal(err)
	}
	parts := []func(context.Context) error{r.srv.Run, r.set.Run}
	if o.sync {
		parts = append(parts, r.dirs.Run)
	}
	stop := testkit.Run(t, parts...)
	t.Cleanup(func() {
		stop()
		if err := r.dirs.Close(); err != nil {
			t.Error(err)
		}
	})
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{
		ID: 1, Incarnation: newID(), Endpoints: []metadata.Endpoint{{Name: "PLAINTEXT", Host: "localhost", Port: 9}},
	}})
	return r
}

// noAdmin is a stub Admin for tests that send no admin request.
type noAdmin struct{ Admin }

func (noAdmin) Security() cluster.SecurityAdmin { return cluster.SecurityAdmin{} }

func (noAdmin) ControllerView() controller.View { return controller.View{Image: metadata.EmptyImage()} }

// fixedQuorum is a metadata log that is only read.
type fixedQuorum struct {
	txncoordinator.Quorum
	im *metadata.Image
}

func (q fixedQuorum) Image() *metadata.Image { return q.im }

// noIDs in testBroker.ids makes NextProducerID fail.
const noIDs = -5

// NextProducerID counts up.
func (r *testBroker) NextProducerID(context.Context) (int64, error) {
	if r.ids.Load() == noIDs {
		return 0, context.DeadlineExceeded
	}
	return r.ids.Add(1), nil
}

func (r *testBroker) apply(cs ...metadata.Command) {
	r.t.Helper()
	for _, c := range cs {
		r.im = replicatest.Apply(r.t, r.im, r.set, c).Image
	}
}

// topic creates a topic and returns its id.
func (r *testBroker) topic(name string, partitions int, configs map[string]string) uuid.UUID {
	r.t.Helper()
	c := metadata.CreateTopic{ID: newID(), Name: name, Configs: configs}
	for range partitions {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{1})
	}
	r.apply(c)
	return c.ID
}

// client is one connection; requests may be pipelined.
type client struct {
	t    testing.TB
	conn net.Conn
	corr int32
}

func (r *testBroker) dial() *client {
	r.t.Helper()
	conn, err := net.Dial("tcp", r.srv.Addr("PLAINTEXT").String())
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	return &client{t: r.t, conn: conn}
}

func (c *client) send(req kmsg.Request) {
	c.t.Helper()
	c.corr++
	id := "test"
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(id)).AppendRequest(nil, req, c.corr)
	if _, err := c.conn.Write(frame); err != nil {
		c.t.Fatal(err)
	}
}

// receive reads the response to the oldest outstanding request, which must be req.
func (c *client) receive(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	resp, err := c.tryReceive(req)
	if err != nil {
		c.t.Fatalf("%s v%d: %v", kmsg.NameForKey(req.Key()), req.GetVersion(), err)
	}
	return resp
}

func (c *client) tryReceive(req kmsg.Request) (kmsg.Response, error) {
	_ = c.conn.SetReadDeadline(time.Now().Add(time.Minute))
	var head [4]byte
	if _, err := io.ReadFull(c.conn, head[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(head[:]))
	if _, err := io.ReadFull(c.conn, body); err != nil {
		return nil, err
	}
	body = body[4:] // correlation id
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if req.IsFlexible() {
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

func (c *client) ask(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.send(req)
	return c.receive(req)
}

// rec is a record of a test batch.
type rec struct {
	ts         int64 // 0: testTime
	key, value string
}

func makeBatch(t testing.TB, o batch.BuilderOptions, recs ...rec) []byte {
	t.Helper()
	w := batch.NewBuilder(o)
	for _, r := range recs {
		if r.ts == 0 {
			r.ts = testTime.UnixMilli()
		}
		if err := w.Append(batch.Record{Timestamp: r.ts, Key: []byte(r.key), Value: []byte(r.value)}); err != nil {
			t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// plainBatch is a batch of n small records.
func plainBatch(t testing.TB, n int) []byte {
	t.Helper()
	recs := make([]rec, n)
	for i := range recs {
		recs[i] = rec{key: "k", value: "0123456789"}
	}
	return makeBatch(t, batch.BuilderOptions{}, recs...)
}

// part is one partition of a produce request.
type part struct {
	topic   string
	index   int32
	records []byte
}

func produceReq(version, acks int16, parts ...part) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = version, acks, 10_000
	for _, p := range parts {
		rp := kmsg.NewProduceRequestTopicPartition()
		rp.Partition, rp.Records = p.index, p.records
		if n := len(req.Topics); n > 0 && req.Topics[n-1].Topic == p.topic {
			req.Topics[n-1].Partitions = append(req.Topics[n-1].Partitions, rp)
			continue
		}
		rt := kmsg.NewProduceRequestTopic()
		rt.Topic, rt.Partitions = p.topic, []kmsg.ProduceRequestTopicPartition{rp}
		req.Topics = append(req.Topics, rt)
	}
	return req
}

func (c *client) produce(version, acks int16, p part) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	resp := c.ask(produceReq(version, acks, p)).(*kmsg.ProduceResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Topic != p.topic {
		c.t.Fatalf("produce answered %+v", resp)
	}
	return resp.Topics[0].Partitions[0]
}

// put appends n records with acks=all and fails the test if that fails.
func (c *client) put(topic string, index int32, n int) int64 {
	c.t.Helper()
	p := c.produce(9, -1, part{topic, index, plainBatch(c.t, n)})
	if p.ErrorCode != 0 {
		c.t.Fatalf("produce to %s/%d: error %d", topic, index, p.ErrorCode)
	}
	return p.BaseOffset
}

// from is one partition of a fetch request.
type from struct {
	topic  string
	index  int32
	offset int64
	max    int32 // 0: 1 MiB
}

func fetchReq(version int16, maxWait, minBytes int32, parts ...from) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = version, maxWait, minBytes, 50<<20
	for _, p := range parts {
		rp := kmsg.NewFetchRequestTopicPartition()
		rp.Partition, rp.FetchOffset, rp.PartitionMaxBytes = p.index, p.offset, p.max
		if p.max == 0 {
			rp.PartitionMaxBytes = 1 << 20
		}
		if n := len(req.Topics); n > 0 && req.Topics[n-1].Topic == p.topic {
			req.Topics[n-1].Partitions = append(req.Topics[n-1].Partitions, rp)
			continue
		}
		rt := kmsg.NewFetchRequestTopic()
		rt.Topic, rt.Partitions = p.topic, []kmsg.FetchRequestTopicPartition{rp}
		req.Topics = append(req.Topics, rt)
	}
	return req
}

// fetchedPartition is one partition of a flattened fetch response.
type fetchedPartition struct {
	topic string
	index int32
	kmsg.FetchResponseTopicPartition
}

func flatten(resp *kmsg.FetchResponse) []fetchedPartition {
	var all []fetchedPartition
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all = append(all, fetchedPartition{t.Topic, p.Partition, p})
		}
	}
	return all
}

func (c *client) fetch(version int16, maxWait, minBytes int32, parts ...from) []fetchedPartition {
	c.t.Helper()
	return flatten(c.ask(fetchReq(version, maxWait, minBytes, parts...)).(*kmsg.FetchResponse))
}

// offsets lists the base offsets of whole batches.
func offsets(t testing.TB, p []byte) []int64 {
	t.Helper()
	var list []int64
	for {
		b, rest, err := batch.SplitFirst(p)
		if err != nil {
			return list
		}
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		list, p = append(list, b.BaseOffset()), rest
	}
}

func (r *testBroker) mustGet(topic string, index int32) *replica.Partition {
	r.t.Helper()
	p, err := r.set.Get(topic, index)
	if err != nil {
		r.t.Fatal(err)
	}
	return p
}

func newID() uuid.UUID {
	id, err := uuid.New(rand.Reader)
	if err != nil {
		panic(err)
	}
	return id
}

// noImages leaves the metadata to the test, which applies it itself.
type noImages struct{}

func (noImages) Next(ctx context.Context) (*metadata.Image, metadata.Delta, error) {
	<-ctx.Done()
	return nil, metadata.Delta{}, ctx.Err()
}
