package store

import (
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/files"
)

var jobs = uuid.UUID{7}

// fixture is the store of broker 1 over logs in memory. They are synced only after startSyncing.
type fixture struct {
	*Store
	t      *testing.T
	dirs   *storage.Dirs
	set    *replica.Set
	im     *metadata.Image
	starts byte
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		quiet := slog.New(slog.DiscardHandler)
		r := &fixture{t: t, im: metadata.EmptyImage(), dirs: replicatest.OpenDirs(t, storage.DirsOptions{})}
		t.Cleanup(func() { r.is(r.dirs.Close(), nil) })
		r.set = replica.NewSet(replica.Options{BrokerID: 1, Dirs: r.dirs, Static: replicatest.CacheDurabilitySettings(), Logger: quiet})
		r.register(1)
		r.change(metadata.CreateTopic{ID: jobs, Name: "jobs", Partitions: [][]metadata.BrokerID{{1}}})
		r.Store = New(Options{
			BrokerID: 1, Set: r.set, Wall: time.Now, Logger: quiet, CreateTopic: func() {},
			Config: config.Share{WriteTimeout: time.Second, LoadBufferBytes: 100},
		})
		t.Cleanup(testkit.Run(t, r.Run))
		test(t, r)
	})
}

func (r *fixture) startSyncing() { r.t.Cleanup(testkit.Run(r.t, r.dirs.Run)) }

func (r *fixture) change(c metadata.Command) { r.im = replicatest.Apply(r.t, r.im, r.set, c).Image }

// register starts a broker, or starts it again: it then leads its partitions in a new epoch.
func (r *fixture) register(id metadata.BrokerID) {
	r.starts++
	r.change(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: uuid.UUID{r.starts}}})
}

// createTopic creates the state topic with one partition for each leader.
func (r *fixture) createTopic(configs map[string]string, leaders ...metadata.BrokerID) {
	c := metadata.CreateTopic{ID: uuid.UUID{8}, Name: ShareStateTopic, Configs: configs}
	for _, id := range leaders {
		c.Partitions = append(c.Partitions, []metadata.BrokerID{id})
	}
	r.change(c)
}

func (r *fixture) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got error %v, want %v", err, want)
	}
}

func (r *fixture) do(op share.Op, want error) *share.State {
	r.t.Helper()
	result := r.ApplyOps(r.t.Context(), op)[0]
	r.is(result.Err, want)
	return result.State
}

func op(kind share.OpKind, group string, start int64, batches ...share.StateBatch) share.Op {
	key := share.Key{Group: group, Topic: jobs}
	return share.Op{Kind: kind, Key: key, Start: start, Batches: batches}
}

func TestNextLeaderLoadsWhatWasWritten(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.startSyncing()
		r.createTopic(nil, 1)
		done := share.StateBatch{First: 5, Last: 6, Status: share.RecordAcknowledged, Deliveries: 1}
		r.do(op(share.OpInitialize, "kept", 3), nil)
		r.do(op(share.OpInitialize, "deleted", 4), nil)

		junk := batch.NewBuilder(batch.BuilderOptions{}) // it must not hide the records after it
		r.is(junk.Append(batch.Record{Key: []byte{0}, Value: []byte("?")}), nil)
		b, err := junk.Build()
		r.is(err, nil)
		part, err := r.set.Get(ShareStateTopic, 0)
		r.is(err, nil)
		_, err = part.Append(b, replica.AppendOptions{Acks: -1, Now: time.Now(), Records: 1})
		r.is(err, nil)

		r.do(op(share.OpWrite, "kept", 4, done), nil)
		r.do(op(share.OpDelete, "deleted", 0), nil)
		before := r.shards[0]
		r.register(1)
		if s := r.do(op(share.OpRead, "kept", 0), nil); s.Start != 4 || !slices.Equal(s.Batches, []share.StateBatch{done}) {
			t.Errorf("after the election the state is %+v", s)
		}
		r.do(op(share.OpRead, "deleted", 0), share.ErrNoState)
		if r.shards[0] == before {
			t.Error("the new leader uses the memory of the old one")
		}
	})
}

func TestResultsKeepTheOrderOfOperationsAcrossPartitions(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.startSyncing()
		r.createTopic(nil, 1, 1, 1)
		var ops []share.Op
		for i := range int64(20) {
			ops = append(ops, op(share.OpInitialize, string(rune('a'+i)), i))
		}
		for i, result := range r.ApplyOps(t.Context(), ops...) {
			if result.Err != nil || result.State.Start != int64(i) {
				t.Errorf("result %d is %+v, %v", i, result.State, result.Err)
			}
		}
		if len(r.shards) != 3 {
			t.Errorf("the keys went to %d partitions", len(r.shards))
		}
	})
}

func TestOnlyUnrepeatableChangesWaitForDiskSync(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.createTopic(nil, 1)
		for _, change := range []share.Op{
			op(share.OpInitializeIfAbsent, "g", share.NoStartOffset), op(share.OpWrite, "g", 3), op(share.OpInitialize, "g", 1),
		} {
			r.do(change, ErrNotAvailable)
			r.do(op(share.OpRead, "g", 0), ErrNotAvailable) // it would expose a change that a power loss can undo
			l, _ := r.dirs.Get(files.TopicPartition{Topic: ShareStateTopic})
			r.is(l.Sync(), nil)
			r.do(op(share.OpRead, "g", 0), nil)
		}
		r.do(op(share.OpWrite, "g", 9), nil)
		r.do(op(share.OpDelete, "g", 0), ErrNotAvailable)
	})
}

func TestOperationWaitsForTheTopic(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.startSyncing()
		r.do(op(share.OpInitialize, "g", 0), ErrNotAvailable)
		asked := 0
		r.o.CreateTopic = func() {
			if asked++; asked == 3 {
				r.createTopic(nil, 1)
			}
		}
		r.do(op(share.OpInitialize, "g", 0), nil)
	})
}

func TestPartitionLedByAnotherBrokerIsNotWrittenLocally(t *testing.T) {
	withFixture(t, func(_ *testing.T, r *fixture) {
		r.register(2)
		r.createTopic(nil, 2)
		r.is(r.ApplyLocalOps([]share.Op{op(share.OpInitialize, "g", 0)})[0].Err, ErrNotCoordinator)
	})
}

func TestStateAboveMaxMessageSizeIsRejected(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.startSyncing()
		r.createTopic(map[string]string{"max.message.bytes": "1000"}, 1)
		r.do(op(share.OpInitialize, "g", 0), nil)
		var gaps []share.StateBatch
		for at := int64(1); at < 200; at += 2 {
			gaps = append(gaps, share.StateBatch{First: at, Last: at, Status: share.RecordAcknowledged})
		}
		r.do(op(share.OpWrite, "g", 0, gaps...), ErrNotAvailable)
		if s := r.do(op(share.OpRead, "g", 0), nil); len(s.Batches) > 0 {
			t.Errorf("the refused write left %d batches", len(s.Batches))
		}
	})
}

// An import can leave a stored leader epoch above the partition's.
func TestOnlyCurrentLeaderOverridesAHigherStoredEpoch(t *testing.T) {
	withFixture(t, func(_ *testing.T, r *fixture) {
		r.startSyncing()
		r.createTopic(nil, 1)
		r.register(1)
		topic, _ := r.im.TopicByID(jobs)
		at := func(kind share.OpKind, epoch metadata.LeaderEpoch) share.Op {
			o := op(kind, "g", 0)
			o.LeaderEpoch = int32(epoch)
			return o
		}
		r.do(op(share.OpInitialize, "g", 0), nil)
		r.do(at(share.OpRead, 50), nil)
		r.do(at(share.OpTakeOwnership, topic.Partitions[0].LeaderEpoch-1), share.ErrFencedLeaderEpoch)
		r.do(at(share.OpTakeOwnership, topic.Partitions[0].LeaderEpoch), nil)
	})
}
