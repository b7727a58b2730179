package restore

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/tier/remote"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
)

// testCluster is an empty cluster of two brokers in a synctest bubble. The logs are real, on
// in-memory disks, and nothing is replicated. The metadata log is one shared image. Broker 1 is the
// controller at first.
type testCluster struct {
	t       *testing.T
	store   *objstoretest.MemoryStore
	brokers map[metadata.BrokerID]*broker

	// commitGroups is a stub for the group coordinators. Set it before the restore starts.
	commitGroups func([]group.RestoredOffsets) []*wire.PbGroupCopied
	// writeFirstBackup is a stub for package backup. Set it before a takeover starts.
	putBackup func() error

	mu struct {
		sync.Mutex
		im         *metadata.Image
		controller metadata.BrokerID
	}
}

// broker runs a Service, and is its Quorum, Decider, Groups and Peers.
type broker struct {
	*Service
	testCluster *testCluster
	set         *replica.Set
}

var newCluster = uuid.UUID{0xb}

func withTestCluster(t *testing.T, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		r := &testCluster{t: t, store: objstoretest.NewMemoryStore(), brokers: map[metadata.BrokerID]*broker{}}
		r.mu.im, r.mu.controller = metadata.EmptyImage(), 1
		r.commitGroups = func([]group.RestoredOffsets) []*wire.PbGroupCopied { return nil }
		r.putBackup = func() error { return nil }
		parts := slices.Concat(r.addBroker(1), r.addBroker(2))
		r.must(r.propose(metadata.SetClusterID{ID: newCluster}))
		for id := range metadata.BrokerID(2) {
			registered := metadata.Broker{ID: id + 1, Incarnation: uuid.UUID{byte(id + 1)}}
			r.must(r.propose(metadata.RegisterBroker{Broker: registered}))
		}
		t.Cleanup(testkit.Run(t, parts...))
		test(t, r)
	})
}

// addBroker returns the parts of the new broker that must be run.
func (r *testCluster) addBroker(id metadata.BrokerID) []func(context.Context) error {
	b, quiet := &broker{testCluster: r}, slog.New(slog.DiscardHandler)
	dirs := replicatest.OpenDirs(r.t, storage.DirsOptions{
		NodeID: int32(id), OnSynced: func(l *commitlog.Log, _ int64) { b.set.OnLogSynced(l) },
	})
	r.t.Cleanup(func() { r.must(dirs.Close()) })
	reader := remote.New(remote.Options{
		Store: r.store, Memory: memory.New(memory.Options{Cache: 1 << 20}), Logger: quiet,
		Pointer: func(id metadata.PartitionID) metadata.ArchivePointer {
			return metadata.ArchivesOf(r.image()).Pointer(id.Topic, id.Partition)
		},
	})
	b.set = replica.NewSet(replica.Options{
		BrokerID: id, Dirs: dirs, Logger: quiet, Remote: reader,
		Subscribe:    func() replica.Subscription { return make(replicatest.Updates) }, // propose applies the images
		AlterIngests: func(_ context.Context, c metadata.AlterIngest) error { return r.propose(c) },
	})
	b.Service = New(Options{
		Self: id, Quorum: b, Cluster: b, Replicas: b.set, Peers: b, Groups: b, Store: r.store,
		WriteBackup: func(context.Context) error { return r.putBackup() }, Wall: time.Now, Logger: quiet,
		Halted: func() error { return errors.New("the rig has no uploader") },
	})
	r.brokers[id] = b
	return []func(context.Context) error{dirs.Run, reader.Run, b.set.Run, b.Run}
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
	return r.decide(func(controller.View) (metadata.Command, error) { return c, nil })
}

// decide computes a command from the image, and applies it on both brokers.
func (r *testCluster) decide(decision func(controller.View) (metadata.Command, error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, err := decision(controller.View{Image: r.mu.im})
	if c == nil || err != nil {
		return err
	}
	im, delta, err := r.mu.im.Apply(r.mu.im.Index()+1, c)
	r.mu.im = im
	for _, b := range r.brokers {
		err = errors.Join(err, b.set.Apply(context.Background(), im, delta))
		b.Changed()
	}
	return err
}

func (r *testCluster) controller() *broker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.brokers[r.mu.controller]
}

func (r *testCluster) electController(id metadata.BrokerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.controller = id
}

// electLeader begins a new leader epoch in partition 0 of a topic. With move, the partition goes
// to the other broker, whose log is empty. Without it, the leader stays and keeps its log.
func (r *testCluster) electLeader(topic string, move bool) {
	err := r.decide(func(v controller.View) (metadata.Command, error) {
		t, _ := v.Image.Topic(topic)
		p, kind := t.Partitions[0], metadata.ElectionClean
		if move {
			p.Leader, kind = 3-p.Leader, metadata.ElectionUnclean
		}
		leader, _ := v.Image.Broker(p.Leader)
		return metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: t.ID, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch, Leader: p.Leader,
			NewEpoch: true, ISR: []metadata.Member{{Broker: p.Leader, Incarnation: leader.Incarnation}},
			Replicas: []metadata.BrokerID{p.Leader}, Kind: kind,
		}}}, nil
	})
	if err != nil {
		r.t.Error(err)
	}
}

func (r *testCluster) start(q kctlmsg.RestoreRequest) kctlmsg.RestorePlan {
	r.t.Helper()
	plan, err := r.tryStart(q)
	r.must(err)
	return plan
}

// tryStart repeats a request while the controller is busy, as kctl does.
func (r *testCluster) tryStart(q kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error) {
	for {
		if plan, err := r.controller().Start(r.t.Context(), q); !plan.InProgress() {
			return plan, err
		}
	}
}

// settle advances the bubble's time until the restore can make no more progress, and then checks
// its state.
func (r *testCluster) settle(want string) *kctlmsg.RestoreStatus {
	r.t.Helper()
	time.Sleep(5 * time.Second)
	synctest.Wait()
	status := r.controller().Status()
	if status == nil || status.State != want {
		r.t.Fatalf("the restore is %+v, want the state %q", status, want)
	}
	return status
}

// failReads injects a fault into the reads of one object, and clears all other faults.
func (r *testCluster) failReads(key string, fault objstoretest.Fault) {
	r.store.SetFaultFunc(func(q objstoretest.Request) objstoretest.Fault {
		if q.Op == objstore.OpGet && q.Name == key {
			return fault
		}
		return objstoretest.Fault{}
	})
}

// leader returns the leading replica of a partition.
func (r *testCluster) leader(topic string, index int32) *replica.Partition {
	r.t.Helper()
	t, ok := r.image().Topic(topic)
	if !ok {
		r.t.Fatalf("there is no topic %s", topic)
	}
	p, err := r.brokers[t.Partitions[index].Leader].set.ByID(t.ID, index)
	r.must(err)
	return p
}

// batches returns what the leader's log has from its start on.
func (r *testCluster) batches(topic string, index int32) (all []batch.Batch) {
	r.t.Helper()
	p := r.leader(topic, index)
	_, epoch := p.Leader()
	log, err := p.LeaderLog(epoch)
	r.must(err)
	for from := log.Start(); from < log.End(); from = all[len(all)-1].NextOffset() {
		o := commitlog.ReadOptions{From: from, Before: log.End(), MaxBytes: 1 << 20}
		read, err := log.ReadVerified(o, func(b batch.Batch) error {
			all = append(all, slices.Clone(b))
			return nil
		})
		r.must(err)
		read.Release()
	}
	return all
}

// wantLog checks that a log has exactly these batches, byte for byte.
func (r *testCluster) wantLog(topic string, index int32, want []batch.Batch) {
	r.t.Helper()
	if got := r.batches(topic, index); !slices.EqualFunc(got, want, slices.Equal) {
		r.t.Fatalf("%s-%d has the batches %q, want %q", topic, index, summarize(got), summarize(want))
	}
}

// produce appends a record to partition 0 as a client does, and returns its offset.
func (r *testCluster) produce(topic string) (int64, error) {
	b := build(r.t, batch.BuilderOptions{}, batch.Record{Value: []byte("new"), Timestamp: time.Now().UnixMilli()})
	a, err := r.leader(topic, 0).Append(b, replica.AppendOptions{Acks: 1, Now: time.Now(), Records: 1})
	return a.First, err
}

func (r *testCluster) wantClosed(topic string) {
	r.t.Helper()
	if _, err := r.produce(topic); !errors.As(err, new(*metadata.IngestingError)) {
		r.t.Fatalf("a producer of the incomplete topic %s gets %v, want a refusal", topic, err)
	}
}

func (b *broker) Image() *metadata.Image            { return b.testCluster.image() }
func (b *broker) Barrier(ctx context.Context) error { return ctx.Err() }
func (b *broker) IsLeader() bool                    { return b.testCluster.controller() == b }

func (b *broker) Propose(_ context.Context, cs ...metadata.Command) error {
	return b.testCluster.propose(cs[0])
}

func (b *broker) ProposeDecision(_ context.Context, decision func(controller.View) (metadata.Command, error)) error {
	return b.testCluster.decide(decision)
}

func (b *broker) CommitRestoredOffsets(_ context.Context, _ uint64, groups []group.RestoredOffsets) []*wire.PbGroupCopied {
	return b.testCluster.commitGroups(groups)
}

func (b *broker) Call(_ context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	q := &wire.PbRestoreQuery{}
	if err := proto.Unmarshal(req.AppendTo(nil), q); err != nil {
		return nil, err
	}
	reply, err := proto.Marshal(b.testCluster.brokers[to].report(q))
	resp := req.ResponseKind()
	return resp, errors.Join(err, resp.ReadFrom(reply))
}
