package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/uuid"
)

// txnFixture runs the transactions of the id "x" in a topic of three partitions.
type txnFixture struct {
	testing.TB
	im *Image
}

func txnPartitions(partitions ...int32) (at []TxnPartition) {
	for _, p := range partitions {
		at = append(at, TxnPartition{uuid.UUID{1}, p})
	}
	return at
}

func newTxnFixture(t testing.TB) *txnFixture {
	r := &txnFixture{t, EmptyImage()}
	r.must(RegisterBroker{Broker: Broker{ID: 1, Incarnation: uuid.UUID{9}}})
	r.must(CreateTopic{ID: uuid.UUID{1}, Name: "t", Partitions: [][]BrokerID{{1}, {1}, {1}}})
	r.must(InitTxn{ID: "x", ProducerID: 7, TimeoutMillis: 1})
	return r
}

func (r *txnFixture) apply(c Command) (err error) {
	r.im, _, err = r.im.Apply(r.im.Index()+1, c)
	return err
}

func (r *txnFixture) must(c Command) {
	r.Helper()
	if err := r.apply(c); err != nil {
		r.Fatal(err)
	}
}

func (r *txnFixture) txn() *Txn {
	t, _ := r.im.Txn("x")
	return t
}

func (r *txnFixture) prepare(commit bool, bump int16, partitions ...int32) (revision uint64) {
	r.must(AddToTxn{ID: "x", Revision: r.txn().Revision, Partitions: txnPartitions(partitions...)})
	r.must(PrepareTxn{ID: "x", Revision: r.txn().Revision, Commit: commit, Epoch: r.txn().Epoch + bump, NextProducerID: -1})
	return r.txn().Revision
}

func (r *txnFixture) run(commit bool, bump int16, partitions ...int32) (revision uint64) {
	revision = r.prepare(commit, bump, partitions...)
	r.must(CompleteTxn{ID: "x", Revision: revision})
	return revision
}

func (r *txnFixture) want(partition int32, want ...TxnDecision) {
	r.Helper()
	if got := UnsyncedTxnsOf(r.im).Decisions("x", txnPartitions(partition)[0]); !slices.Equal(got, want) {
		r.Errorf("partition %d keeps %+v, want %+v", partition, got, want)
	}
}

func TestTxnDecisionsAreMergedAndKeptUntilReleased(t *testing.T) {
	r := newTxnFixture(t)
	first := TxnDecision{ProducerID: 7, Outcome: TxnOutcomeCommit, Revision: r.run(true, 0, 0, 2)}
	second := TxnDecision{ProducerID: 7, Outcome: TxnOutcomeCommit, Revision: r.run(true, 0, 0, 1)}
	r.run(false, 1, 0)
	aborts := TxnDecision{ProducerID: 7, Epoch: 2, EpochBumped: true, Revision: r.run(false, 1, 0)}
	r.prepare(true, 0, 0)
	r.want(0, second, aborts)
	r.want(1, second)
	r.want(2, first)

	before := r.im
	for _, c := range []Command{
		DropTxnDecisions("x", first.Revision, txnPartitions(2, 1)), DropTxnDecisions("x", aborts.Revision-1, txnPartitions(0)),
	} {
		sent, err := txnCommandFromProto(txnCommandToProto(c).GetTxn())
		if err != nil {
			t.Fatal(err)
		}
		if err := r.apply(sent); !errors.As(err, new(*TxnConflictError)) || r.im.Checksum() != before.Checksum() {
			t.Errorf("a release must change nothing that older releases see: %v", err)
		}
	}
	r.want(0, aborts)
	r.want(1, second)
	r.want(2)
	(&txnFixture{t, before}).want(0, second, aborts)

	r.must(DeleteTopic{ID: uuid.UUID{1}})
	r.must(CompleteTxn{ID: "x", Revision: r.txn().Revision})
	if n := UnsyncedTxnsOf(r.im).Len(); n != 0 {
		t.Errorf("%d ids keep decisions for a deleted topic", n)
	}
}

func TestUnsyncedDecisionsAreBounded(t *testing.T) {
	r := newTxnFixture(t)
	for i := range maxUnsyncedDecisions + 5 {
		r.run(i%2 == 0, 0, 0)
	}
	kept := UnsyncedTxnsOf(r.im).Decisions("x", txnPartitions(0)[0])
	if len(kept) != maxUnsyncedDecisions || kept[0].Outcome != TxnOutcomeMixed || kept[1].Outcome == TxnOutcomeMixed {
		t.Errorf("%d decisions, the oldest %+v", len(kept), kept[:2])
	}
	r.must(DeleteTxn{ID: "x", Revision: r.txn().Revision})
	r.want(0)
}

func TestSnapshotIncludesUnsyncedDecisions(t *testing.T) {
	r := newTxnFixture(t)
	commit := TxnDecision{ProducerID: 7, Outcome: TxnOutcomeCommit, Revision: r.run(true, 0, 0, 1)}
	abort := TxnDecision{ProducerID: 7, Epoch: 1, EpochBumped: true, Revision: r.prepare(false, 1, 1)}
	var file bytes.Buffer
	if err := r.im.WriteSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	for i := range file.Len() {
		corrupt := bytes.Clone(file.Bytes())
		corrupt[i] ^= 1
		if _, err := ReadSnapshot(bytes.NewReader(corrupt)); err == nil {
			t.Fatalf("a flipped bit at %d of %d is not noticed", i, file.Len())
		}
	}
	var err error
	if r.im, err = ReadSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	r.must(CompleteTxn{ID: "x", Revision: abort.Revision})
	r.want(0, commit)
	r.want(1, commit, abort)
}

// The snapshot of an older release does not record the epoch in which a prepared transaction wrote.
func TestPreparedDecisionFromOldSnapshotCoversBothEpochs(t *testing.T) {
	r := newTxnFixture(t)
	r.run(true, 1, 0)
	r.prepare(true, 1, 0)
	if d := UnsyncedTxnsOf(EmptyImage()).PreparedDecision(r.txn()); d.CoversProducer(7, 0) ||
		!d.CoversProducer(7, 1) || !d.CoversProducer(7, 2) || d.EpochBumped {
		t.Errorf("%+v", d)
	}
}

// BenchmarkStartupWithManyTxns compares log replay with snapshot loading for 50,000 transactional
// ids.
func BenchmarkStartupWithManyTxns(b *testing.B) {
	replay := func() *Image {
		r := newTxnFixture(b)
		for i := range 50_000 {
			id := fmt.Sprint("job-", i)
			r.must(InitTxn{ID: id, ProducerID: int64(i), TimeoutMillis: 1})
			r.must(AddToTxn{ID: id, Revision: r.im.Index(), Partitions: txnPartitions(0)})
			r.must(PrepareTxn{ID: id, Revision: r.im.Index(), Epoch: 1, NextProducerID: -1})
			r.must(CompleteTxn{ID: id, Revision: r.im.Index()})
			_ = r.apply(DropTxnDecisions(id, r.im.Index()-1, txnPartitions(0))) // always rejected
		}
		return r.im
	}
	var file bytes.Buffer
	if err := replay().WriteSnapshot(&file); err != nil {
		b.Fatal(err)
	}
	b.Run("replay", func(b *testing.B) {
		for b.Loop() {
			replay()
		}
	})
	b.Run("snapshot", func(b *testing.B) {
		for b.Loop() {
			if _, err := ReadSnapshot(bytes.NewReader(file.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}
