package replica

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

var runningIngest = metadata.Ingest{Phase: metadata.IngestPhaseRunning, Owner: "a test"}

// ingestBroker is a broker that has assigned producer ids, and ingests the topic "c".
type ingestBroker struct {
	*testBroker
	t        *testing.T
	id       uuid.UUID
	commands int // the number of commands that its leaders have proposed
}

func newIngestBroker(t *testing.T, partitions int, replicas ...metadata.BrokerID) *ingestBroker {
	s := &ingestBroker{testBroker: newTestBroker(t, vfs.NewMem(1)), t: t, id: newID()}
	s.register()
	self, _ := s.im.Broker(1)
	s.apply(metadata.AllocateProducerIDs{Broker: 1, Incarnation: self.Incarnation, Count: 1000},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}}, s.create(partitions, replicas))
	return s
}

func (s *ingestBroker) create(partitions int, replicas []metadata.BrokerID) metadata.Command {
	all := slices.Repeat([][]metadata.BrokerID{replicas}, partitions)
	return metadata.CreateTopic{ID: s.id, Name: "c", Partitions: all, Ingest: &runningIngest}
}

func (s *ingestBroker) step(c metadata.IngestChange) {
	c.TopicID, c.Partition = s.id, metadata.AllPartitions
	s.apply(metadata.AlterIngest{Changes: []metadata.IngestChange{c}})
}

// round runs the leaders' queue once.
func (s *ingestBroker) round() (left bool) {
	s.env.ingests.alter = func(_ context.Context, c metadata.AlterIngest) error {
		s.commands++
		s.apply(c)
		return nil
	}
	return s.env.ingests.proposeReadyChanges(s.t.Context(), s.env.confirmer.log)
}

func (s *ingestBroker) state(partition int32) IngestState {
	s.t.Helper()
	state, err := AsIngester(s.get("c", partition)).State()
	if err != nil {
		s.t.Fatal(err)
	}
	return state
}

func (s *ingestBroker) ingest(partition int32, b batch.Batch) error {
	return AsIngester(s.get("c", partition)).Append(s.state(partition).Epoch, b)
}

func (s *ingestBroker) mustIngest(partition int32, b batch.Batch) {
	s.t.Helper()
	if err := s.ingest(partition, b); err != nil {
		s.t.Fatal(err)
	}
}

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

func TestIngestingPartitionRejectsLocalWrites(t *testing.T) {
	s := newIngestBroker(t, 1, 1)
	s.mustIngest(0, keyed(t, 1000, "k", "v", 7))
	p := s.get("c", 0)
	_, produced := p.Append(records(t, 1, 1), AppendOptions{})
	_, deleted := p.DeleteRecords(-1)
	if !is[*metadata.IngestingError](produced) || !is[*metadata.IngestingError](deleted) {
		t.Errorf("produce: %v; delete: %v", produced, deleted)
	}
	marker, err := p.AppendTxnMarker(batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Commit: true}), TxnMarkerOptions{Epoch: -1})
	if guard, _ := p.ProducerTxnState(7); err != nil || !marker.Committed || guard.First >= 0 || s.state(0).End != 1001 {
		t.Errorf("a local marker: %+v, %v, guard %+v", marker, err, guard)
	}
	s.step(metadata.IngestChange{
		Step:   metadata.IngestStepUpdate,
		Ingest: metadata.Ingest{Phase: metadata.IngestPhaseDraining, HoldRetention: true},
	})
	if _, err := p.Append(records(t, 1, 1), AppendOptions{}); !is[*IngestEndingError](err) || !p.log.Config().SuspendCleanup {
		t.Errorf("draining: %v, %+v", err, p.log.Config())
	}
	if err := AsIngester(p).AdvanceLogStart(5000); err != nil || s.state(0).Start != 1001 {
		t.Errorf("the log starts at %d: %v", s.state(0).Start, err)
	}
}

func TestReadOnlyPartitionStillEndsItsTransactions(t *testing.T) {
	s := newIngestBroker(t, 1, 1)
	s.id = s.topic("local", 1, nil)
	p := s.get("local", 0)
	if _, err := p.Append(keyed(t, 0, "k", "v", 7), AppendOptions{Now: testTime}); err != nil {
		t.Fatal(err)
	}
	s.step(metadata.IngestChange{Step: metadata.IngestStepBegin, Ingest: metadata.Ingest{Phase: metadata.IngestPhaseReadOnly}})
	_, err := p.AppendTxnMarker(batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Commit: true}), TxnMarkerOptions{Epoch: -1})
	if err != nil || p.log.StableOffset() != 2 || !is[*metadata.IngestingError](AsIngester(p).ProduceError()) {
		t.Errorf("stable up to %d: %v; producers get %v", p.log.StableOffset(), err, AsIngester(p).ProduceError())
	}
}

func TestIngestEpochRaisesAreBatched(t *testing.T) {
	s := newIngestBroker(t, 3, 1)
	b := keyed(t, 0, "k", "v", 0)
	b.SetLeaderEpoch(500)
	for i := range int32(3) {
		if err := s.ingest(i, b); !is[*commitlog.IngestEpochError](err) {
			t.Fatal(err)
		}
	}
	if s.round() || s.commands != 1 || s.state(2).Epoch != 600 {
		t.Fatalf("epoch %d after %d commands", s.state(2).Epoch, s.commands)
	}
	if err := AsIngester(s.get("c", 0)).Append(100, b); !is[*NotLeaderError](err) {
		t.Errorf("in the old epoch: %v", err)
	}
	s.mustIngest(0, b)
	if last, err := AsIngester(s.get("c", 0)).LastBatch(); err != nil || !slices.Equal(last, b) {
		t.Errorf("the stored batch differs: %v", err)
	}
}

func TestIngestsEndInOneCommandOnceSynced(t *testing.T) {
	s := newIngestBroker(t, 3, 1)
	s.mustIngest(0, keyed(t, 0, "k", "v", 0))
	s.mustIngest(1, keyed(t, 0, "k", "v", 5000)) // open
	s.mustIngest(2, keyed(t, 0, "k", "v", 7))    // open, with an id that may be a local one
	s.env.requestSync = func(*commitlog.Log) {}
	s.step(metadata.IngestChange{Step: metadata.IngestStepEnd})
	if err := s.ingest(0, keyed(t, 1, "k", "v", 0)); !is[*NotIngestingError](err) {
		t.Errorf("after the end: %v", err)
	}
	for range 2 {
		if !s.round() || s.commands != 0 {
			t.Fatal("a copy has ended before its log was synced")
		}
	}
	for i := range int32(3) {
		if l := s.get("c", i).log; l.Sync() != nil || l.StableOffset() != int64(1+i) {
			t.Errorf("partition %d is stable up to %d of %d", i, l.StableOffset(), l.End())
		}
	}
	if s.round() || s.commands != 1 {
		t.Fatalf("not ended by %d commands", s.commands)
	}
	local := keyed(t, 0, "k", "local", 7)
	if a, err := s.get("c", 2).Append(local, AppendOptions{Now: testTime}); err != nil || a.Duplicate {
		t.Errorf("a local producer with the same id: %+v, %v", a, err)
	}
}

func TestIngestPausesForLaggingFollowers(t *testing.T) {
	s := newIngestBroker(t, 1, 1, 2)
	p, b := s.get("c", 0), keyed(t, 0, "k", "v", 0)
	if err := s.ingest(0, b); !is[*IngestBacklogError](err) {
		t.Errorf("before the follower's first fetch: %v", err)
	}
	follower, _ := s.im.Broker(2)
	c := &cursor{p: p, session: &FollowerSession{follower: Follower{Broker: 2, Epoch: BrokerEpoch(follower.Incarnation)}}}
	fetch := func(from int64) {
		q := fetchPosition{}
		q.From, q.LastEpoch, q.Epoch = from, metadata.LeaderEpoch(p.log.LastEpoch()), s.state(0).Epoch
		if err := p.handleFetch(c, q); err != nil {
			t.Fatal(err)
		}
		p.detachCursor(c)
	}
	fetch(0)
	s.mustIngest(0, b)
	p.appended.Add(maxUncommittedIngestBytes) // as if the batch were that large
	if err := s.state(0).Blocked; !is[*IngestBacklogError](err) {
		t.Errorf("with a backlog: %v", err)
	}
	fetch(1)
	if s.state(0).Blocked != nil {
		t.Errorf("after the follower's fetch: %v", s.state(0).Blocked)
	}
	s.apply(metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "c"},
		Set:      map[string]string{"min.insync.replicas": "2"},
	})
	s.step(metadata.IngestChange{Step: metadata.IngestStepRewind, LeaderEpoch: s.state(0).Epoch})
	if got := s.state(0); got.End != 0 || !is[*NotEnoughReplicasError](got.Blocked) {
		t.Errorf("alone after a rewind: %+v", got)
	}
}

// The broker sees neither the deletion nor the creation, but a single change from the old topic to
// the new one.
func TestTopicRecreatedWithSameIDIsEmpty(t *testing.T) {
	for _, down := range []bool{false, true} {
		s := newIngestBroker(t, 1, 1)
		s.mustIngest(0, keyed(t, 0, "k", "old", 0))
		next := s.im
		for _, c := range []metadata.Command{metadata.DeleteTopic{ID: s.id}, s.create(1, []metadata.BrokerID{1})} {
			next, _, _ = next.Apply(next.Index()+1, c) // the check below detects a rejected command
		}
		delta := metadata.Diff(s.im, next)
		if down {
			s.im = next
			s.restart()
		} else if err := s.Apply(t.Context(), next, delta); err != nil {
			t.Fatal(err)
		}
		if got := s.state(0); got.End != 0 || got.Blocked != nil {
			t.Errorf("down %v: %+v", down, got)
		}
	}
}
