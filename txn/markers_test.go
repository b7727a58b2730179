package txn

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// scenario simulates producer 7 with the transactional id "x" in one partition. The metadata
// records everything that the producer does, but the log gets only the writes that survive a power
// loss.
type scenario struct {
	stateMachine
	at       metadata.TxnPartition
	log      *producer.State
	end      int64
	sequence int32
	now      int64
	synced   int64
	leader   metadata.LeaderEpoch
}

// What happens to a marker in a scenario.
const (
	survives = iota
	lost
	withoutRevision // written by an older release
)

func newScenario(t *testing.T) *scenario {
	s := &scenario{t: t, im: metadata.EmptyImage(), log: producer.NewState(10)}
	s.at.Topic = uuid.UUID{1}
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{2}}})
	s.apply(metadata.CreateTopic{ID: s.at.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
	s.apply(metadata.InitTxn{ID: "x", ProducerID: 7, TimeoutMillis: 1})
	return s
}

func (s *scenario) txn() *metadata.Txn {
	t, _ := s.im.Txn("x")
	return t
}

func (s *scenario) begin() *scenario {
	s.apply(metadata.AddToTxn{ID: "x", Revision: s.txn().Revision, Partitions: []metadata.TxnPartition{s.at}, NowMillis: s.now})
	return s
}

func (s *scenario) batch() batch.Batch {
	w := batch.NewBuilder(batch.BuilderOptions{
		HasProducer: true, ProducerID: 7, ProducerEpoch: s.txn().Epoch, BaseSequence: s.sequence, Transactional: true,
	})
	err := w.Append(batch.Record{})
	b, built := w.Build()
	if err := errors.Join(err, built); err != nil {
		s.t.Fatal(err)
	}
	return b
}

func (s *scenario) store(b batch.Batch) {
	b.SetBaseOffset(s.end)
	s.end++
	if m, ok := producer.ParseMarker(b); ok {
		s.log.ApplyMarker(m, 0)
	} else {
		s.log.ApplyBatch(b, 0)
	}
}

func (s *scenario) write() *scenario {
	s.begin().store(s.batch())
	s.sequence++
	return s
}

func (s *scenario) prepare(commit bool, bump int16) metadata.TxnDecision {
	t := s.txn()
	s.apply(metadata.PrepareTxn{ID: "x", Revision: t.Revision, Commit: commit, Epoch: t.Epoch + bump, NextProducerID: -1, NowMillis: s.now})
	if bump > 0 {
		s.sequence = 0
	}
	return metadata.UnsyncedTxnsOf(s.im).PreparedDecision(s.txn())
}

func (s *scenario) finish(commit bool, bump int16, marker int) *scenario {
	d := s.prepare(commit, bump)
	s.apply(metadata.CompleteTxn{ID: "x", Revision: d.Revision})
	if marker == withoutRevision {
		d.Revision = 0
	}
	if marker != lost {
		s.store(MarkerBatch(d, 0, 0))
	}
	return s
}

func (s *scenario) commit(marker int) *scenario { return s.finish(true, 0, marker) }
func (s *scenario) abort(marker int) *scenario  { return s.finish(false, 0, marker) }

// ViewProducer implements LeaderPartitions.
func (s *scenario) ViewProducer(id string, at metadata.TxnPartition, producerID int64) (ProducerView, bool) {
	return ProducerView{Image: s.im, ID: id, At: at, ProducerID: producerID, Guard: s.log.TxnGuard(producerID)}, true
}

// Progress implements LeaderPartitions.
func (s *scenario) Progress(metadata.TxnPartition) (SyncProgress, bool) {
	return SyncProgress{Epoch: s.leader, End: s.end, Synced: s.synced}, true
}

func (s *scenario) view() ProducerView {
	l, _ := s.ViewProducer("x", s.at, 7)
	return l
}

func (s *scenario) lost() string {
	d, ok := s.view().DecisionOfLostMarker()
	return map[bool]string{true: map[bool]string{true: "commit", false: "abort"}[d.Outcome == metadata.TxnOutcomeCommit]}[ok]
}

func TestLostMarkerHasTheOutcomeOfTheOpenTransaction(t *testing.T) {
	for _, c := range []struct {
		name string
		run  func(*scenario)
		want string // the lost marker
	}{
		{"the first", func(s *scenario) { s.write().commit(lost).begin().abort(lost).begin() }, "commit"},
		{"the middle", func(s *scenario) { s.write().commit(survives).write().abort(lost).begin().commit(lost) }, "abort"},
		{"inside a run", func(s *scenario) { s.write().commit(survives).write().commit(lost).begin().abort(lost) }, "commit"},
		{"after an empty one", func(s *scenario) { s.begin().abort(survives).write().commit(lost) }, "commit"},
		{"the current one", func(s *scenario) { s.write().commit(survives).write() }, ""},
		{"none is open", func(s *scenario) { s.write().commit(survives).begin().abort(lost) }, ""},
		{"by its epoch", func(s *scenario) {
			s.write().finish(true, 1, survives).write().finish(false, 1, lost).begin().finish(true, 1, lost).begin()
		}, "abort"},
		{"the current one, by its epoch", func(s *scenario) { s.write().finish(true, 1, survives).write() }, ""},
		{"fenced after a lost commit", func(s *scenario) { s.write().commit(lost).begin().finish(false, 1, lost) }, "commit"},
		{"of a producer that the log had forgotten", func(s *scenario) {
			s.sequence = 3
			s.write().commit(lost).begin().abort(lost).begin()
		}, "commit"},
		{"older release: the current one", func(s *scenario) { s.write().commit(withoutRevision).write() }, ""},
		{"older release: all ended alike", func(s *scenario) { s.write().abort(withoutRevision).write().abort(lost) }, "abort"},
		{"older release: unknown", func(s *scenario) { s.write().commit(withoutRevision).write().abort(lost) }, ""},
		{"older release: the producer expired", func(s *scenario) {
			s.write().commit(withoutRevision)
			s.now += defaultProducerExpiration.Milliseconds()
			s.log.Expire(time.UnixMilli(s.now), time.Hour, 0)
			s.write()
		}, ""},
		{"the current one, in a log that begins after the marker", func(s *scenario) {
			s.write().commit(survives)
			s.log = producer.NewState(10)
			s.write()
		}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newScenario(t)
			c.run(s)
			for _, when := range []string{"replayed", "from a snapshot"} {
				if got := s.lost(); got != c.want {
					t.Errorf("%s: the lost marker is %q, want %q", when, got, c.want)
				}
				s.log, _, _ = producer.DecodeSnapshot(producer.EncodeSnapshot(s.log), 10)
			}
			if c.want != "" && s.view().ContinuesOpenTxn(s.view().Guard.Epoch) {
				t.Error("the next batch would join the completed transaction")
			}
		})
	}
}

func TestMarkerPrecedesTheFirstBatchAfterLostTransactions(t *testing.T) {
	s := newScenario(t).write().commit(survives).begin().abort(lost).begin()
	d, write, err := s.view().MarkerBeforeBatch(0)
	if !write || err != nil {
		t.Fatalf("write %v, %v", write, err)
	}
	s.store(MarkerBatch(d, 0, 0))
	if _, write, err := s.view().MarkerBeforeBatch(0); write || err != nil {
		t.Errorf("once more: write %v, %v", write, err)
	}
	s.write()
	if s.lost() != "" || !s.view().ContinuesOpenTxn(0) {
		t.Errorf("the new transaction is taken for a lost %s", s.lost())
	}
}

// The leader's image may still show as prepared what the producer already knows to be complete.
func TestNoBatchJoinsAPreparedTransaction(t *testing.T) {
	s := newScenario(t).write()
	s.prepare(true, 0)
	if _, _, err := s.view().MarkerBeforeBatch(0); s.view().ContinuesOpenTxn(0) || !errors.Is(err, ErrConcurrentTransactions) {
		t.Errorf("continues %v, %v", s.view().ContinuesOpenTxn(0), err)
	}
}

func TestTransactionOfUnknownOutcomeStaysOpen(t *testing.T) {
	s := newScenario(t).write().commit(withoutRevision).write().abort(lost)
	s.apply(metadata.InitTxn{ID: "x", Revision: s.txn().Revision, ProducerID: 7, Epoch: 1, TimeoutMillis: 1})
	s.sequence = 0
	if _, _, err := s.begin().log.CheckBatch(s.batch()); !errors.As(err, new(*producer.OpenTxnError)) {
		t.Errorf("a batch of the next epoch: %v", err)
	}
	s.prepare(false, 1)
	if d, write := s.view().PreparedTxnMarker(s.txn()); write {
		t.Errorf("the abort of the next transaction ends it with %+v", d)
	}
}

func TestOutcomeIsReleasedOnceItsMarkerIsSynced(t *testing.T) {
	s := newScenario(t).write().commit(lost)
	var k UnsyncedOutcomeReleaser
	round := func(want string) []ProducerView {
		t.Helper()
		lost, releases := k.RunPass(metadata.UnsyncedTxnsOf(s.im), s)
		for _, c := range releases {
			s.im, _, _ = s.im.Apply(s.im.Index()+1, c)
		}
		if got := fmt.Sprint(len(lost), " lost, ", len(s.view().unsyncedOutcomes()), " kept"); got != want {
			t.Fatalf("%s, want %s", got, want)
		}
		return lost
	}
	s.synced = s.end
	d, _ := round("1 lost, 1 kept")[0].DecisionOfLostMarker()
	s.store(MarkerBatch(d, 0, 0))
	round("0 lost, 1 kept")
	s.write().abort(survives)
	s.synced = 2
	round("0 lost, 1 kept") // the abort
	round("0 lost, 1 kept")
	s.leader, s.synced, s.end = 1, s.end, s.end+1 // the new leader's offsets may hold other batches
	round("0 lost, 1 kept")
	s.synced = s.end
	round("0 lost, 0 kept")
}
