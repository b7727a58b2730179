package backup

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
)

// testCluster is three brokers in a synctest bubble, with real logs and one shared metadata image. Broker 1
// is the controller at first. Broker 2 leads __consumer_offsets, and broker 3 the topic "t".
type testCluster struct {
	t       *testing.T
	store   *objstoretest.MemoryStore
	brokers map[metadata.BrokerID]*broker
	jump    atomic.Int64 // how far the wall clock has been set forward

	mu struct {
		sync.Mutex
		im         *metadata.Image
		controller metadata.BrokerID
		term       uint64
		changed    chan struct{}
		// onStep runs before a broker receives a backup's step from another broker. If it returns
		// an error, the call fails with it.
		onStep func(ctx context.Context, to metadata.BrokerID, step int32) error
	}
}

var (
	groups = metadata.PartitionID{Topic: uuid.UUID{1}}
	data   = metadata.PartitionID{Topic: uuid.UUID{2}}
)

// broker runs a Service, and is its Quorum, Peers and Uploads.
type broker struct {
	*Service
	testCluster *testCluster
	id          metadata.BrokerID
	pauses      atomic.Int32
	backlog     atomic.Int64
	purgeTo     atomic.Int64 // the start of the pointers that it commits

	uploadTime atomic.Int64 // a time.Duration
}

func inBubble(t *testing.T, test func(*testCluster), static ...string) {
	synctest.Test(t, func(t *testing.T) {
		r := &testCluster{t: t, store: objstoretest.NewMemoryStore(), brokers: map[metadata.BrokerID]*broker{}}
		r.mu.im, r.mu.changed = metadata.EmptyImage(), make(chan struct{})
		settings := map[string]string{"karst.backup": "true", "karst.backup.interval.ms": "0"}
		for i := 0; i < len(static); i += 2 {
			settings[static[i]] = static[i+1]
		}
		for id := range metadata.BrokerID(3) {
			r.join(id+1, settings)
		}
		r.apply(metadata.SetClusterID{ID: uuid.UUID{7}})
		for id := range metadata.BrokerID(3) {
			r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id + 1, Incarnation: uuid.UUID{byte(id + 1)}}})
		}
		r.apply(metadata.CreateTopic{ID: groups.Topic, Name: metadata.OffsetsTopic, Partitions: [][]metadata.BrokerID{{2}}})
		r.apply(metadata.CreateTopic{ID: data.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{3}}})
		r.apply(metadata.InitTxn{ID: "x", ProducerID: 7, TimeoutMillis: 1})
		for _, b := range r.brokers {
			t.Cleanup(testkit.Run(t, b.Run))
		}
		r.elect(1)
		test(r)
	})
}

func (r *testCluster) join(id metadata.BrokerID, static map[string]string) {
	dirs := replicatest.OpenDirs(r.t, storage.DirsOptions{NodeID: int32(id), OnSynced: func(*commitlog.Log, int64) {}})
	r.t.Cleanup(func() { _ = dirs.Close() })
	b, settings := &broker{testCluster: r, id: id}, replicatest.CacheDurabilitySettings()
	maps.Copy(settings, static)
	deleted, err := OpenPendingTopicDeletions("", time.Now)
	r.must(err)
	b.Service = New(Options{
		Self: id, Quorum: b, Peers: b, Uploads: b,
		Set: replica.NewSet(replica.Options{BrokerID: id, Dirs: dirs, Static: settings}), Gate: &TxnGate{}, Store: r.store,
		Wall: func() time.Time { return time.Now().Add(time.Duration(r.jump.Load())) },
		Now:  time.Now, Logger: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry(), Deleted: deleted,
	})
	r.brokers[id] = b
}

func (r *testCluster) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *testCluster) image() *metadata.Image {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.im
}

func (r *testCluster) propose(c metadata.Command) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	im, delta, err := r.mu.im.Apply(r.mu.im.Index()+1, c)
	r.mu.im = im
	for _, b := range r.brokers {
		err = errors.Join(err, b.o.Set.Apply(context.Background(), im, delta))
	}
	return err
}

func (r *testCluster) apply(c metadata.Command) {
	if err := r.propose(c); err != nil {
		r.t.Errorf("%#v: %v", c, err)
	}
}

func (r *testCluster) depose(successor metadata.BrokerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.mu.changed)
	r.mu.controller, r.mu.term, r.mu.changed = successor, r.mu.term+1, make(chan struct{})
}

func (r *testCluster) elect(id metadata.BrokerID) {
	r.depose(id)
	synctest.Wait()
}

func (r *testCluster) controller() *broker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.brokers[r.mu.controller]
}

func (r *testCluster) onStep(f func(ctx context.Context, to metadata.BrokerID, step int32) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.onStep = f
}

// once runs f when a broker gets a step for the first time.
func (r *testCluster) once(at metadata.BrokerID, step int32, f func()) {
	var done atomic.Bool
	r.onStep(func(_ context.Context, to metadata.BrokerID, s int32) error {
		if to == at && s == step && !done.Swap(true) {
			f()
		}
		return nil
	})
}

func (r *testCluster) partition(id metadata.PartitionID) *replica.Partition {
	t, _ := r.image().TopicByID(id.Topic)
	p, _ := r.brokers[t.Partitions[id.Partition].Leader].o.Set.ByID(id.Topic, id.Partition)
	return p
}

// write appends one record, which is in a transaction of "x" if asked.
func (r *testCluster) write(id metadata.PartitionID, transactional bool) {
	var o batch.BuilderOptions
	if transactional {
		o = batch.BuilderOptions{ProducerID: 7, Transactional: true}
	}
	builder := batch.NewBuilder(o)
	err := builder.Append(batch.Record{Key: []byte("k"), Value: []byte("v")})
	b, built := builder.Build()
	_, appended := r.partition(id).Append(b, replica.AppendOptions{Acks: 1, Now: time.Now()})
	if err := errors.Join(err, built, appended); err != nil {
		r.t.Error(err)
	}
}

func (r *testCluster) txn() *metadata.Txn {
	t, _ := r.image().Txn("x")
	return t
}

// begin opens a transaction in "t", and returns the command that commits it.
func (r *testCluster) begin() metadata.Command {
	r.apply(metadata.AddToTxn{
		ID: "x", Revision: r.txn().Revision, Partitions: []metadata.TxnPartition{metadata.TxnPartition(data)},
	})
	r.write(data, true)
	return metadata.PrepareTxn{ID: "x", Revision: r.txn().Revision, Commit: true, Epoch: 1, NextProducerID: -1}
}

// create polls the controller until it has made a backup.
func (r *testCluster) create(keep bool) (a kctlmsg.CreatedBackup, err error) {
	q := kctlmsg.CreateBackupRequest{Ticket: archive.FormatObjectName(archive.NewObjectName(r.image(), rand.Uint64())), Keep: keep}
	for a.Backup == nil && err == nil {
		a, err = r.controller().Create(r.t.Context(), q)
	}
	return a, err
}

func (r *testCluster) backUp() (*archive.Backup, kctlmsg.CreatedBackup) {
	r.t.Helper()
	a, err := r.create(false)
	r.must(err)
	name, _ := archive.ParseObjectName(a.Backup.Name)
	p, err := backupstore.Read(r.t.Context(), r.store, name)
	r.must(err)
	return p, a
}

// backups returns the headers of the backups in the store, except interim backups.
func (r *testCluster) backups() (heads []archive.BackupHeader) {
	r.t.Helper()
	synctest.Wait()
	l, err := backupstore.ScanHeaders(r.t.Context(), r.store)
	r.must(err)
	for _, h := range l.Headers {
		if !h.Interim {
			heads = append(heads, h)
		}
	}
	return heads
}

func (r *testCluster) wantUploadsResumed() {
	r.t.Helper()
	synctest.Wait()
	for id, b := range r.brokers {
		if b.pauses.Load() != 0 {
			r.t.Errorf("the uploads of broker %d are still paused", id)
		}
	}
}

func (b *broker) Image() *metadata.Image            { return b.testCluster.image() }
func (b *broker) Barrier(ctx context.Context) error { return ctx.Err() }
func (b *broker) IsLeader() bool                    { return b.testCluster.controller() == b }

func (b *broker) Propose(_ context.Context, cs ...metadata.Command) error {
	return b.testCluster.propose(cs[0])
}

func (b *broker) Leader() (metadata.BrokerID, bool) { return b.testCluster.controller().id, true }

func (b *broker) ReuploadLostObjects(context.Context, archive.RepairRequest) ([]metadata.ObjectName, error) {
	return nil, nil
}

func (b *broker) Term() uint64 {
	b.testCluster.mu.Lock()
	defer b.testCluster.mu.Unlock()
	return b.testCluster.mu.term
}

func (b *broker) LeadershipChanged() <-chan struct{} {
	b.testCluster.mu.Lock()
	defer b.testCluster.mu.Unlock()
	return b.testCluster.mu.changed
}

func (b *broker) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	q := &wire.PbCutStep{}
	err := proto.Unmarshal(req.AppendTo(nil), q)
	b.testCluster.mu.Lock()
	onStep := b.testCluster.mu.onStep
	b.testCluster.mu.Unlock()
	if onStep != nil {
		err = errors.Join(err, onStep(ctx, to, q.GetStep()))
	}
	if err := errors.Join(err, ctx.Err()); err != nil {
		return nil, err
	}
	reply, err := proto.Marshal(b.testCluster.brokers[to].serveStep(ctx, q))
	resp := req.ResponseKind()
	return resp, errors.Join(err, resp.ReadFrom(reply))
}

func (b *broker) BacklogBytes() (total, largest int64) { return b.backlog.Load(), b.backlog.Load() }

func (b *broker) PauseBackupUploads() func() {
	b.pauses.Add(1)
	return func() { b.pauses.Add(-1) }
}

// UploadToOffsets commits catalogs without data objects.
func (b *broker) UploadToOffsets(_ context.Context, targets []archive.UploadTarget) []error {
	time.Sleep(time.Duration(b.uploadTime.Load()))
	errs := make([]error, len(targets))
	for i, t := range targets {
		im := b.Image()
		old, name := metadata.ArchivesOf(im).Pointer(t.Topic, t.Partition), archive.NewObjectName(im, rand.Uint64())
		if old.End == t.End {
			continue
		}
		object, next, _ := (&archive.Catalog{Start: b.purgeTo.Load(), End: t.End}).Encode(t.PartitionID, name)
		b.testCluster.store.SetRawObject(archive.CatalogKey(t.PartitionID, name), object)
		errs[i] = b.testCluster.propose(metadata.CommitArchives{Generation: name.Generation, Entries: []metadata.ArchiveCommit{
			{PartitionID: t.PartitionID, LeaderEpoch: t.Epoch, Previous: old.Committed, Pointer: next},
		}})
	}
	return errs
}
