package txn

import (
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
)

func TestOrphanedTransactionIsResolvedOnlyByItsOwnMarkers(t *testing.T) {
	records := newScenario(t).batch()
	marker := func(epoch int16, revision uint64, commit bool) batch.Batch {
		return batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, ProducerEpoch: epoch, Decision: revision, Commit: commit})
	}
	type log = []batch.Batch
	for _, c := range []struct {
		name   string
		shared bool // the metadata knows that the other partition is in the transaction
		other  log
		want   OutcomeSet
	}{
		{"no marker", true, log{records}, 0},
		{"commit of the epoch", false, log{records, marker(1, 0, true), marker(2, 0, false)}, OutcomeCommitted},
		{"abort of the epoch", false, log{records, marker(1, 0, false), marker(2, 0, true)}, OutcomeAborted},
		{"commit of a later epoch", false, log{marker(2, 0, true)}, 0},
		{"abort by another leader", true, log{records, marker(1, recoveredRevision, false)}, 0},
		{"old protocol, commit", true, log{records, marker(0, 50, true), marker(0, 60, false)}, OutcomeCommitted},
		{"old protocol, abort", true, log{records, marker(0, 50, false), marker(0, 60, true)}, OutcomeAborted},
		{"old protocol, any transaction", false, log{records, marker(0, 50, true)}, 0},
		{"old protocol, perhaps an earlier one", true, log{records, marker(0, 2, false), marker(0, 50, true)}, 0},
		{"old protocol, start deleted", true, log{marker(0, 60, true)}, 0},
		{"both protocols in one epoch", false, log{records, marker(0, 50, false), records, marker(1, 0, true)}, 0},
	} {
		s := newScenario(t).write()
		other := metadata.TxnPartition{Topic: s.at.Topic, Partition: 1}
		if c.shared {
			s.apply(metadata.AddToTxn{ID: "x", Revision: s.txn().Revision, Partitions: []metadata.TxnPartition{other}})
		}
		q := s.recover()
		search := MarkerSearch{MarkerQuery: q.MarkerQuery, Found: MarkerEvidence{At: other}}
		for _, b := range c.other {
			search.ObserveBatch(b)
		}
		d, known := q.Resolve([]MarkerEvidence{search.Found})
		if known != (c.want != 0) || (d.Outcome == metadata.TxnOutcomeCommit) != (c.want == OutcomeCommitted) {
			t.Errorf("%s: %+v, known %v", c.name, d, known)
		}
	}
}

func (s *scenario) recover() OutcomeRecovery {
	var err error
	if s.im, err = s.im.AfterRecovery(metadata.MinRecoveryEpochJump); err != nil {
		s.t.Fatal(err)
	}
	return NewOutcomeRecovery(s.view(), metadata.UnsyncedTxnsOf(s.im), 0)
}

func TestRecoveredDecisionEndsOnlyItsTransaction(t *testing.T) {
	for bump := range int16(2) {
		s := newScenario(t).write()
		marker, next := MarkerBatch(s.prepare(true, bump), 0, 0), s.batch()
		if d, known := s.recover().Resolve(nil); !known || d.Outcome != metadata.TxnOutcomeCommit {
			t.Errorf("bump %d: %+v, known %v", bump, d, known)
		}
		s.store(marker)
		s.store(next)
		if d, known := s.recover().Resolve(nil); known || d.Outcome != metadata.TxnOutcomeAbort {
			t.Errorf("bump %d, the next transaction: %+v, known %v", bump, d, known)
		}
	}
}

func TestOnlyOutcomeRecoveryEndsAnOrphanedTransaction(t *testing.T) {
	for bump := range int16(2) {
		s := newScenario(t).write()
		s.store(MarkerBatch(s.prepare(true, bump), 0, 0))
		s.store(s.batch())
		l := s.view()
		l.Orphaned = l.DetectOrphanedTxn(false, 0)
		_, ends := l.PreparedTxnMarker(s.txn())
		if _, _, err := l.MarkerBeforeBatch(bump); ends || l.ContinuesOpenTxn(bump) || !errors.Is(err, ErrConcurrentTransactions) {
			t.Errorf("bump %d: ends %v, continues %v, %v", bump, ends, l.ContinuesOpenTxn(bump), err)
		}
	}
}

func TestLogBehindTheMetadataIsNotARollback(t *testing.T) {
	for bump := range int16(2) {
		s := newScenario(t)
		for i, step := range []func(){
			func() { s.write() }, func() { s.finish(true, bump, survives) }, func() { s.write() },
			func() { s.finish(true, bump, lost) }, func() { s.begin() }, func() { s.prepare(false, bump) },
		} {
			step()
			if l := s.view(); l.IsAheadOfMetadata() || l.DetectOrphanedTxn(true, 1) {
				t.Errorf("bump %d, step %d: ahead %v", bump, i, l.IsAheadOfMetadata())
			}
		}
	}
}

func TestUsedEpochsAreSkippedAfterAMetadataRollback(t *testing.T) {
	s := newScenario(t).write()
	older := s.im
	s.finish(true, 1, survives).write().finish(true, 1, survives).write()
	s.im = older
	if !s.view().IsAheadOfMetadata() {
		t.Fatal("the log is not found to be ahead")
	}
	var r StateMachine
	o := RolledBackTransactionalID{Txn: s.txn(), LastUsedEpoch: s.view().HighestUsedEpoch(0), Commit: true}
	s.apply(r.SkipUsedEpochs(s.txn(), o, 0).Command)
	if s.txn().State != metadata.TxnPrepareCommit || !r.SkipUsedEpochs(s.txn(), o, 0).Wait {
		t.Fatalf("%+v", s.txn())
	}
	s.apply(metadata.CompleteTxn{ID: "x", Revision: s.txn().Revision})
	for d := r.SkipUsedEpochs(s.txn(), o, 0); !d.NeedsNoAction(); d = r.SkipUsedEpochs(s.txn(), o, 0) {
		s.apply(d.Command)
	}
	if d, err := r.InitProducerID(s.txn(), InitProducerIDRequest{ID: "x", Producer: Producer{-1, -1}, FreshID: 8}); err != nil ||
		d.Response.ID != 8 {
		t.Fatalf("the next producer is %+v, %v", d.Response, err)
	}
}
