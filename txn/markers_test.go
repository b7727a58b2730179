package txn

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// story is the producer 7 of the id "x" in one partition. The metadata hears of everything that it
// does, the log only of what survives.
type story struct {
	machine
	at       metadata.TxnPartition
	log      *producer.State
	end      int64
	sequence int32
	now      int64
	synced   int64
	leader   metadata.LeaderEpoch
}

// What becomes of a marker.
const (
	survives = iota
	lost
	unnamed // written by an older release
)

func newStory(t *testing.T) *story {
	s := &story{t: t, im: metadata.Empty(), log: producer.NewState(10)}
	s.at.Topic = uuid.UUID{1}
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{2}}})
	s.apply(metadata.CreateTopic{ID: s.at.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
	s.apply(metadata.InitTxn{ID: "x", ProducerID: 7, TimeoutMillis: 1})
	return s
}

func (s *story) txn() *metadata.Txn {
	t, _ := s.im.Txn("x")
	return t
}

func (s *story) begin() *story {
	s.apply(metadata.AddToTxn{ID: "x", Revision: s.txn().Revision, Partitions: []metadata.TxnPartition{s.at}, NowMillis: s.now})
	return s
}

func (s *story) batch() batch.Batch {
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

func (s *story) store(b batch.Batch) {
	b.SetBaseOffset(s.end)
	s.end++
	if m, ok := producer.ParseMarker(b); ok {
		s.log.ApplyMarker(m, 0)
	} else {
		s.log.Apply(b, 0)
	}
}

func (s *story) write() *story {
	s.begin().store(s.batch())
	s.sequence++
	return s
}

func (s *story) prepare(commit bool, bump int16) metadata.Decision {
	t := s.txn()
	s.apply(metadata.PrepareTxn{ID: "x", Revision: t.Revision, Commit: commit, Epoch: t.Epoch + bump, NextProducerID: -1, NowMillis: s.now})
	if bump > 0 {
		s.sequence = 0
	}
	return metadata.LedgerOf(s.im).Prepared(s.txn())
}

func (s *story) finish(commit bool, bump int16, marker int) *story {
	d := s.prepare(commit, bump)
	s.apply(metadata.CompleteTxn{ID: "x", Revision: d.Revision})
	if marker == unnamed {
		d.Revision = 0
	}
	if marker != lost {
		s.store(Marker(d, 0, 0))
	}
	return s
}

func (s *story) commit(marker int) *story { return s.finish(true, 0, marker) }
func (s *story) abort(marker int) *story  { return s.finish(false, 0, marker) }

// Look implements Leaderships.
func (s *story) Look(id string, at metadata.TxnPartition, producerID int64) (Log, bool) {
	return Log{Image: s.im, ID: id, At: at, ProducerID: producerID, Guard: s.log.Guard(producerID)}, true
}

// Progress implements Leaderships.
func (s *story) Progress(metadata.TxnPartition) (Progress, bool) {
	return Progress{Epoch: s.leader, End: s.end, Synced: s.synced}, true
}

func (s *story) view() Log {
	l, _ := s.Look("x", s.at, 7)
	return l
}

func (s *story) lost() string {
	d, ok := s.view().Lost()
	return map[bool]string{true: map[bool]string{true: "commit", false: "abort"}[d.Outcome == metadata.OutcomeCommit]}[ok]
}

func TestOpenTransactionGetsItsOwnDecision(t *testing.T) {
	for _, c := range []struct {
		name string
		tell func(*story)
		want string // the lost marker
	}{
		{"the first", func(s *story) { s.write().commit(lost).begin().abort(lost).begin() }, "commit"},
		{"the middle", func(s *story) { s.write().commit(survives).write().abort(lost).begin().commit(lost) }, "abort"},
		{"inside a run", func(s *story) { s.write().commit(survives).write().commit(lost).begin().abort(lost) }, "commit"},
		{"after an empty one", func(s *story) { s.begin().abort(survives).write().commit(lost) }, "commit"},
		{"the current one", func(s *story) { s.write().commit(survives).write() }, ""},
		{"none is open", func(s *story) { s.write().commit(survives).begin().abort(lost) }, ""},
		{"by its epoch", func(s *story) {
			s.write().finish(true, 1, survives).write().finish(false, 1, lost).begin().finish(true, 1, lost).begin()
		}, "abort"},
		{"the current one, by its epoch", func(s *story) { s.write().finish(true, 1, survives).write() }, ""},
		{"fenced after a lost commit", func(s *story) { s.write().commit(lost).begin().finish(false, 1, lost) }, "commit"},
		{"of a producer that the log had forgotten", func(s *story) {
			s.sequence = 3
			s.write().commit(lost).begin().abort(lost).begin()
		}, "commit"},
		{"older release: the current one", func(s *story) { s.write().commit(unnamed).write() }, ""},
		{"older release: all ended alike", func(s *story) { s.write().abort(unnamed).write().abort(lost) }, "abort"},
		{"older release: unknown", func(s *story) { s.write().commit(unnamed).write().abort(lost) }, ""},
		{"older release: the producer expired", func(s *story) {
			s.write().commit(unnamed)
			s.now += forgetAfter.Milliseconds()
			s.log.Expire(time.UnixMilli(s.now), time.Hour, 0)
			s.write()
		}, ""},
		{"the current one, in a log that begins after the marker", func(s *story) {
			s.write().commit(survives)
			s.log = producer.NewState(10)
			s.write()
		}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newStory(t)
			c.tell(s)
			for _, when := range []string{"replayed", "from a snapshot"} {
				if got := s.lost(); got != c.want {
					t.Errorf("%s: the lost marker is %q, want %q", when, got, c.want)
				}
				s.log, _, _ = producer.DecodeSnapshot(producer.EncodeSnapshot(s.log), 10)
			}
			if c.want != "" && s.view().Continues(s.view().Guard.Epoch) {
				t.Error("the next batch would join the completed transaction")
			}
		})
	}
}

func TestBatchAfterWhollyLostTransactionsFollowsAMarker(t *testing.T) {
	s := newStory(t).write().commit(survives).begin().abort(lost).begin()
	d, write, err := s.view().Before(0)
	if !write || err != nil {
		t.Fatalf("write %v, %v", write, err)
	}
	s.store(Marker(d, 0, 0))
	if _, write, err := s.view().Before(0); write || err != nil {
		t.Errorf("once more: write %v, %v", write, err)
	}
	s.write()
	if s.lost() != "" || !s.view().Continues(0) {
		t.Errorf("the new transaction is taken for a lost %s", s.lost())
	}
}

// The leader's image may still show as prepared what the producer already knows to be complete.
func TestNoBatchJoinsAPreparedTransaction(t *testing.T) {
	s := newStory(t).write()
	s.prepare(true, 0)
	if _, _, err := s.view().Before(0); s.view().Continues(0) || !errors.Is(err, ErrBusy) {
		t.Errorf("continues %v, %v", s.view().Continues(0), err)
	}
}

func TestTransactionOfUnknownOutcomeStaysOpen(t *testing.T) {
	s := newStory(t).write().commit(unnamed).write().abort(lost)
	s.apply(metadata.InitTxn{ID: "x", Revision: s.txn().Revision, ProducerID: 7, Epoch: 1, TimeoutMillis: 1})
	s.sequence = 0
	if _, _, err := s.begin().log.Check(s.batch()); !errors.As(err, new(*producer.OpenTxnError)) {
		t.Errorf("a batch of the next epoch: %v", err)
	}
	s.prepare(false, 1)
	if d, write := s.view().Ending(s.txn()); write {
		t.Errorf("the abort of the next transaction ends it with %+v", d)
	}
}

func TestDecisionIsReleasedOnceItsMarkerIsSynced(t *testing.T) {
	s := newStory(t).write().commit(lost)
	var k Keeper
	round := func(want string) []Log {
		t.Helper()
		lost, releases := k.Round(metadata.LedgerOf(s.im), s)
		for _, c := range releases {
			s.im, _, _ = s.im.Apply(s.im.Index()+1, c)
		}
		if got := fmt.Sprint(len(lost), " lost, ", len(s.view().keptDecisions()), " kept"); got != want {
			t.Fatalf("%s, want %s", got, want)
		}
		return lost
	}
	s.synced = s.end
	d, _ := round("1 lost, 1 kept")[0].Lost()
	s.store(Marker(d, 0, 0))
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
