package commitlog

import (
	"context"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/producer"
)

func putInTxn(t *testing.T, l *Log, seq int32) {
	t.Helper()
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("k", "v")}, PID: 7, Seq: seq, Txn: true})
}

// guardAfterKill reopens a log without the snapshots from an offset on, and returns producer 7's state.
func guardAfterKill(t *testing.T, l *Log, disk vfs.FS, from int64) producer.TxnGuard {
	t.Helper()
	end := l.End()
	l.CloseWithoutSync()
	for at := from; at <= end; at++ {
		_ = disk.Remove(files.SegmentPath(fixture.PartitionDir, at, files.SuffixSnapshot)) // most do not exist
	}
	g, err := openTest(t, disk, with(compacting), recoveryPointAt(end)).TxnGuard(7)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestCompactionSyncsTheMarkersThatItReliesOn(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putInTxn(t, l, 0)
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	endTxnOf(t, l, 7, false)
	l.SetHighWatermark(l.End())
	stats, err := l.compactor.Run(context.Background(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20})
	if err != nil || stats.To != 1 || l.SyncedEnd() != 2 {
		t.Errorf("compacted up to %d with the marker at 1 and %d synced: %v", stats.To, l.SyncedEnd(), err)
	}
}

func TestCompactionKeepsLastMarkerOfProducer(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(compacting))
	for seq := range int32(3) {
		putInTxn(t, l, seq)
		m := batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Decision: uint64(10 + seq)})
		if _, err := l.Append(m, markerIn(0)); err != nil {
			t.Fatal(err)
		}
	}
	putAll(t, l, kv("a", "1"))
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	putInTxn(t, l, 3) // stays open, and is now the producer's last batch
	for hours := range time.Duration(3) {
		l.cleaned.Store(0)
		cleanLogAt(t, l, fixture.BaseTime.Add(hours*time.Hour))
	}
	wantRemovedBelow(t, l, 4) // the two markers before the last
	if g := guardAfterKill(t, l, disk, 0); g.First != 7 || g.LastDecision != 12 {
		t.Errorf("a replay gives %+v, want a transaction at 7 after decision 12", g)
	}
}

func TestRecoverySkipsSnapshotWhoseMarkerWasCompacted(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(compacting))
	putInTxn(t, l, 0)
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	path := files.SegmentPath(fixture.PartitionDir, 1, files.SuffixSnapshot)
	open, err := files.ReadIfExists(disk, path)
	if err != nil || len(open) == 0 {
		t.Fatalf("no snapshot: %v", err)
	}
	endTxnOf(t, l, 7, false)
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("z", "1")}, PID: 7, Seq: 1})
	compactAfter(t, l, 0)
	compactAfter(t, l, 1)
	compactAfter(t, l, 3)
	wantRemovedBelow(t, l, 2)
	if err := files.WriteUnsynced(disk, path, open); err != nil { // it stays if its segment begins a group
		t.Fatal(err)
	}
	if g := guardAfterKill(t, l, disk, 2); g.First >= 0 {
		t.Errorf("the aborted transaction is open again: %+v", g)
	}
}
