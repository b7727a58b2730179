package inspect

import (
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestTxnOutcomesOfUnindexedAndCorruptSegments(t *testing.T) {
	of := func(pid int64) batch.Batch { return fixture.BatchSpec{Idempotent: true, Txn: true, PID: pid}.Build() }
	log := []batch.Batch{
		of(1), of(2), fixture.BatchSpec{}.Build(), fixture.EndTxnMarker(2, 0, true, 0),
		fixture.EndTxnMarker(1, 0, false, 0), of(1), fixture.EndTxnMarker(1, 0, true, 0), of(2),
	}
	for i, b := range log {
		b.SetBaseOffset(int64(700 + i))
		b.SetLeaderEpoch(0)
	}
	// Without its marker, the first transaction must not be mistaken for a part of the committed
	// one.
	for corrupt, first := range []TxnOutcome{TxnAborted, TxnUndecided} {
		log[4][9] ^= byte(corrupt) // the length
		disk := vfs.NewMem(1)
		write := func(bs []batch.Batch) error {
			path := files.SegmentPath("/x", bs[0].BaseOffset(), files.SuffixLog)
			return files.WriteUnsynced(disk, path, slices.Concat(bs...))
		}
		if err := errors.Join(disk.MkdirAll("/x", 0o755), write(log[:2]), write(log[2:])); err != nil {
			t.Fatal(err)
		}
		var got []TxnOutcome
		corruption, err := WalkTxnOutcomes(disk, "/x", func(_ batch.Batch, o TxnOutcome) error {
			got = append(got, o)
			return nil
		})
		want := []TxnOutcome{first, TxnCommitted, TxnCommitted, TxnCommitted, TxnUndecided}
		if err != nil || len(corruption) != corrupt || !slices.Equal(got, want) {
			t.Errorf("outcomes %v, want %v; damage %v, %v", got, want, corruption, err)
		}
	}
}
