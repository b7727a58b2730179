package replica

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

func (b *testPartition) readIdle(q ReadRequest) (res ReadResult, idle bool) {
	x := (&Set{env: b.env}).IdlePartitionReader(q)
	var o IdlePartitionOffsets
	b.WarmCPUCache()
	idle = x.Read(b.Partition, q.From, q.CurrentEpoch, &o)
	return ReadResult{HighWatermark: o.HighWatermark, StableOffset: o.StableOffset, LogStart: o.LogStart}, idle
}

func TestIdleReaderAgreesWithRead(t *testing.T) {
	b := newTestPartition(t, true)
	compare := func(state string, errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(state, err)
		}
		for from := int64(-1); from <= b.log.End()+1; from++ {
			for _, epoch := range []metadata.LeaderEpoch{-1, 5, 6, 7} {
				for flags := range 4 {
					q := ReadRequest{
						From: from, MaxBytes: 1000, CurrentEpoch: epoch, FetchedEpoch: -1,
						ReadCommitted: flags&1 != 0, AllowFollower: flags&2 != 0,
					}
					got, idle := b.readIdle(q)
					want, err := b.Read(q)
					if idle != (err == nil && want.Slice.Len() == 0) || idle && !reflect.DeepEqual(got, want) {
						t.Fatalf("%s, %+v: idle is %v with %+v, but Read gives %+v, %v", state, q, idle, got, want, err)
					}
					want.Slice.Release()
				}
			}
		}
	}
	commit := func() error {
		defer b.onLogSynced()
		return b.log.Sync()
	}
	compare("empty")
	b.append(t, 2)
	compare("uncommitted records")
	compare("committed records", commit())
	w := batch.NewBuilder(batch.BuilderOptions{ProducerID: 1, Transactional: true})
	added := w.Append(batch.Record{})
	open, built := w.Build()
	_, err := b.log.Append(open, commitlog.AppendOptions{Epoch: 5, Now: testTime})
	compare("an open transaction", added, built, err, commit())
	compare("a later start", b.log.AdvanceStartOffset(1))
	compare("a start behind the transaction", b.log.AdvanceStartOffset(3))
	b.ApplyRole(led(1, 6))
	compare("a new epoch")
	b.ApplyRole(led(2, 7))
	compare("another leader")
	b.fail(&metadata.UnknownTopicIDError{})
	compare("deleted")
}

// pausedLease is the lease of a process that was paused.
type pausedLease struct{ Lease }

func (pausedLease) Resumed() time.Time { return testTime }

// Broker 1 leads, 2 has just fetched, and 3 is silent. With min.insync.replicas=2 that confirms the
// leadership. After each event, "no new records" could be a wrong response.
func TestIdleReaderNeedsAConfirmedLeader(t *testing.T) {
	ids := []metadata.BrokerID{1, 2, 3}
	three := metadata.Partition{Replicas: ids, ISR: ids, Leader: 1, LeaderEpoch: 6}
	var peers []replication.Peer
	for _, id := range ids {
		m := replication.Member{Broker: id, Incarnation: uuid.UUID{byte(id)}}
		peers = append(peers, replication.Peer{Member: m, MayJoinISR: true})
	}
	pass := func(b *testPartition, d time.Duration) {
		now := b.env.mono().Add(d)
		b.env.mono = func() time.Time { return now }
	}
	setMinISR := func(b *testPartition, n int32) {
		b.Settings().Topic.Replication.MinInsyncReplicas = n
		b.settingsChanged()
	}
	fetch := func(b *testPartition, id metadata.BrokerID, end int64, last metadata.LeaderEpoch) {
		who := Follower{Broker: id, Epoch: BrokerEpoch(uuid.UUID{byte(id)})}
		feed := &FollowerSession{set: &Set{env: b.env}, follower: who}
		q := fetchPosition{Epoch: 6, From: end, LastEpoch: last}
		q.highWatermark = end
		if err := b.handleFetch(&cursor{session: feed, p: b.Partition}, q); err != nil {
			t.Fatal(err)
		}
		feed.RecordContact(b.env.mono())
	}
	for name, event := range map[string]func(*testPartition){
		"silence": func(b *testPartition) { pass(b, 2*time.Second+1) },
		"silence after a late check": func(b *testPartition) {
			pass(b, 2*time.Second)
			b.IsLeadershipConfirmed()
			pass(b, 1)
		},
		"a pause":                     func(b *testPartition) { b.env.confirmer.lease = pausedLease{} },
		"a lower min.insync.replicas": func(b *testPartition) { setMinISR(b, 1) },
		"a follower that is ahead":    func(b *testPartition) { fetch(b, 3, 9, 5) },
		"another silent replica": func(b *testPartition) {
			four := three
			four.Replicas, four.PartitionEpoch = []metadata.BrokerID{1, 2, 3, 4}, 1
			b.ApplyRole(four, peers...)
		},
		"a follower in the client's rack": func(b *testPartition) {
			b.env.rackOf = func(id metadata.BrokerID) string { return map[metadata.BrokerID]string{2: "near"}[id] }
		},
	} {
		b := newTestPartition(t, false)
		b.env.began = testTime
		b.append(t, 1)
		b.ApplyRole(three, peers...)
		setMinISR(b, 2)
		pass(b, 5*time.Second)
		fetch(b, 2, 1, 5)
		q := ReadRequest{From: 1, CurrentEpoch: -1, Rack: "near"}
		confirmed := b.IsLeadershipConfirmed()
		if _, idle := b.readIdle(q); !confirmed || !idle {
			t.Fatalf("before %s: confirmed %v, idle %v", name, confirmed, idle)
		}
		event(b)
		if _, idle := b.readIdle(q); idle {
			t.Errorf("idle after %s", name)
		}
	}
}
