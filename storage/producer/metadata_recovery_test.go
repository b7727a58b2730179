package producer

import (
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func stamped(s fixture.BatchSpec, millis int64, leaderEpoch int32) batch.Batch {
	s.Time = millis
	b := s.Build()
	b.SetLeaderEpoch(leaderEpoch)
	return b
}

func TestRetriesAreDetectedAfterMetadataRecovery(t *testing.T) {
	ps := NewState(10)
	want := func(what string, epoch int16, sequence int32, millis int64, retry bool) {
		t.Helper()
		ps, _, _ = DecodeSnapshot(EncodeSnapshot(ps), 10)
		if _, got, err := ps.CheckBatch(stamped(fixture.IdempotentSpec(epoch, sequence, 1), millis, 0)); got != retry || err != nil {
			t.Errorf("%s: retry %v, %v", what, got, err)
		}
	}
	ps.ApplyBatch(stamped(fixture.IdempotentSpec(1, 0, 1), 100, 0), 0)
	ps.ApplyBatch(stamped(fixture.IdempotentSpec(1, 1, 1), 101, 0), 0)
	ps.ApplyBatch(stamped(fixture.BatchSpec{}, 102, RecoveryEpochGap), 0)
	want("a retry", 1, 0, 100, true)
	want("other records", 1, 1, 200, false)
	want("after lost batches", 1, 9, 200, false)
	want("another producer with the id", 0, 0, 100, false)

	ps.ApplyBatch(stamped(fixture.IdempotentSpec(1, 2, 1), 103, RecoveryEpochGap), 0)
	want("a retry after the next batch", 1, 1, 101, true)

	ps.ApplyBatch(stamped(fixture.IdempotentSpec(1, 0, 1), 300, 2*RecoveryEpochGap), 0)
	want("the second batch of another producer", 1, 1, 301, false)
}

func TestNewTransactionIsNotMistakenForRetry(t *testing.T) {
	ps, first := NewState(10), fixture.TransactionalSpec(fixture.IdempotentSpec(1, 0, 1))
	ps.Replay(stamped(first, 100, 0), 0)
	ps.Replay(fixture.EndTxnMarker(1, 1, true, 0), 0)
	if _, retry, err := ps.CheckBatch(stamped(first, 200, 0)); retry || err == nil {
		t.Errorf("new records: retry %v, %v", retry, err)
	}
	if _, retry, _ := ps.CheckBatch(stamped(first, 100, 0)); !retry {
		t.Error("a late retry is not recognized")
	}
}
