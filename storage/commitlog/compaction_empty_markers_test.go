package commitlog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// emptyMarkers leaves an emptied marker for each reason in compactionPass.needsHeader, at the
// offsets 2, 4 and 9. The log ends with the last. Only the records at 3, 5 and 7 remain.
func emptyMarkers(t *testing.T, disk vfs.FS, commit bool) *Log {
	t.Helper()
	l := openTest(t, disk, with(compacting))
	add := func(b batch.Batch, o AppendOptions) {
		t.Helper()
		if _, err := l.Append(b, o); err != nil {
			t.Fatal(err)
		}
	}
	inTxn := func(pid int64, seq int32, r fixture.KV) batch.Batch {
		return fixture.KVBatch{Records: []fixture.KV{r}, PID: pid, Seq: seq, Txn: true}.Build()
	}
	add(inTxn(8, 0, kv("k", "replaced")), inEpoch(0))
	add(inTxn(7, 0, kv("k", "replaced")), inEpoch(0))
	add(fixture.EndTxnMarker(8, 1, commit, 1), markerIn(0)) // the producer's only batch in that epoch
	add(fixture.KVBatch{Records: []fixture.KV{kv("first", "0")}}.Build(), inEpoch(0))
	add(fixture.EndTxnMarker(7, 0, commit, 1), markerIn(1)) // the first of a leader epoch
	add(inTxn(7, 1, kv("later", "1")), inEpoch(1))
	add(fixture.EndTxnMarker(7, 0, true, 1), markerIn(1))
	add(fixture.KVBatch{Records: []fixture.KV{kv("k", "2")}}.Build(), inEpoch(1))
	add(fixture.EndTxnMarker(7, 0, commit, 1), markerIn(1))
	add(fixture.EndTxnMarker(7, 0, commit, 1), markerIn(1)) // a retry, and the last of each pass
	for hours := range time.Duration(4) {
		l.cleaned.Store(0) // as after the loss of the checkpoint
		cleanLogAt(t, l, fixture.BaseTime.Add(hours*time.Hour))
	}
	var emptied []int64
	for _, b := range logtest.ReadAll(t, l, 0) {
		if b.Control() && b.RecordCount() == 0 {
			emptied = append(emptied, b.BaseOffset())
		}
	}
	if !slices.Equal(emptied, []int64{2, 4, 9}) {
		t.Fatalf("the emptied markers are at %v", emptied)
	}
	return l
}

func wantAllCommitted(t *testing.T, what string, l *Log) {
	t.Helper()
	l.SetHighWatermark(l.End())
	got := fmt.Sprint(logtest.MustConsume(t, l), l.Aborted(0, l.End()), l.stableOffset())
	if want := "[3:first=0 5:later=1 7:k=2] [] 10"; got != want {
		t.Errorf("%s: records, aborted transactions and stable offset are %s, want %s", what, got, want)
	}
}

func TestEmptiedMarkersEndNoTransactionInFollowersOrRecovery(t *testing.T) {
	for _, commit := range []bool{true, false} {
		leaderDisk, followerDisk := fixture.NewDisk(1), fixture.NewDisk(2)
		leader, follower := emptyMarkers(t, leaderDisk, commit), openTest(t, followerDisk, with(compacting))
		if _, err := follower.AppendAsFollower(1, slices.Concat(logtest.ReadAll(t, leader, 0)...)); err != nil {
			t.Fatal(err)
		}
		for disk, l := range map[vfs.FS]*Log{leaderDisk: leader, followerDisk: follower} {
			name := fmt.Sprintf("commit %v, leader %v", commit, l == leader)
			wantAllCommitted(t, name, l)
			l.CloseWithoutSync()
			deleteFiles(t, disk, files.SuffixSnapshot)
			l = openTest(t, disk, with(compacting))
			wantAllCommitted(t, name+", recovered", l)
			mustClose(t, l)
			if _, problems, err := DeepVerify(disk, fixture.PartitionDir); len(problems) > 0 || err != nil {
				t.Errorf("%s: %v, %v", name, problems, err)
			}
		}
	}
}

// With an index from before the compaction, the producer's later records would count as aborted.
func TestAnIndexEntryForAnEmptiedMarkerIsDropped(t *testing.T) {
	disk := fixture.NewDisk(1)
	ends := mustClose(t, emptyMarkers(t, disk, false))
	stale := files.EncodeTxnIndex(nil, []files.TxnIndexEntry{{ProducerID: 7, First: 1, Last: 4, Stable: 5}})
	if err := files.WriteUnsynced(disk, files.SegmentPath(fixture.PartitionDir, 0, files.SuffixTxnIndex), stale); err != nil {
		t.Fatal(err)
	}
	if _, problems, err := DeepVerify(disk, fixture.PartitionDir); len(problems) != 1 || err != nil {
		t.Errorf("the verification finds %v, %v", problems, err)
	}
	wantAllCommitted(t, "after a start", openTest(t, disk, with(compacting), afterCleanShutdown(ends), recoveryPointAt(10)))
}
