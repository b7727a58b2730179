package commitlog

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func show(all []logtest.Record) []string {
	var out []string
	for _, s := range all {
		out = append(out, s.String())
	}
	return out
}

func wantSeen(t *testing.T, l *Log, want ...string) {
	t.Helper()
	if d := cmp.Diff(want, show(logtest.MustConsume(t, l))); d != "" {
		t.Fatalf("(-want +got)\n%s", d)
	}
}

func TestCompactionKeepsLastRecordOfEachKey(t *testing.T) {
	for _, codec := range []batch.Codec{batch.None, batch.Gzip, batch.Snappy, batch.LZ4, batch.Zstd} {
		t.Run(codec.String(), func(t *testing.T) {
			l := openTest(t, fixture.NewDisk(1), with(compacting))
			putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "1"}, {Key: "b", Value: "1"}, {Key: "a", Value: "2"}}, Codec: codec})
			putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "c", Value: "1"}, {Key: "b", Value: "2"}}, Codec: codec})
			putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "b", Value: "3"}}, Codec: codec})
			cleanLogAt(t, l, fixture.BaseTime)
			wantSeen(t, l, "2:a=2", "3:c=1", "5:b=3")
			bs := logtest.ReadAll(t, l, 0)
			if len(bs) != 3 || bs[0].Codec() != codec || bs[0].BaseOffset() != 0 || bs[0].LastOffsetDelta() != 2 || bs[0].RecordCount() != 1 ||
				bs[1].LastOffset() != 4 || bs[1].BaseTimestamp() != fixture.BaseTime.UnixMilli() {
				t.Fatalf("batches %v", logtest.BaseOffsets(bs))
			}
			putAll(t, l, fixture.KV{Key: "a", Value: "3"})
			cleanLogAt(t, l, fixture.BaseTime)
			wantSeen(t, l, "3:c=1", "5:b=3", "6:a=3")
			if l.End() != 7 {
				t.Fatalf("end %d", l.End())
			}
		})
	}
}

// The next offset is known even when all records are gone.
func TestCompactionPreservesLogEndOffset(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(compacting))
	putAll(t, l, fixture.KV{Key: "a", Value: "1"}, fixture.KV{Key: "a", Value: ""})
	cleanLogAt(t, l, fixture.BaseTime)
	cleanLogAt(t, l, fixture.BaseTime.Add(time.Hour))
	putAll(t, l, fixture.KV{Key: "b", Value: "1"})
	if s := cleanLogAt(t, l, fixture.BaseTime.Add(2*time.Hour)); s.To != 3 {
		t.Fatalf("%+v", s)
	}
	wantSeen(t, l, "2:b=1")
	mustClose(t, l)
	l = openTest(t, disk, with(compacting))
	if a := putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "c", Value: "1"}}}); a.First != 3 {
		t.Fatalf("next offset %d", a.First)
	}
}

// Tombstones and markers are removed after a delete horizon, set when compaction first finds them
// (KIP-534).
func TestTombstonesAreKeptUntilDeleteHorizon(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putAll(t, l, fixture.KV{Key: "a", Value: "1"}, fixture.KV{Key: "b", Value: "1"}, fixture.KV{Key: "a", Value: ""})
	cleanLogAt(t, l, fixture.BaseTime)
	wantSeen(t, l, "1:b=1", "2:a=")
	if h, ok := logtest.ReadAll(t, l, 2)[0].DeleteHorizon(); !ok || h != fixture.BaseTime.Add(time.Hour).UnixMilli() {
		t.Fatalf("horizon %d %v", h, ok)
	}
	putAll(t, l, fixture.KV{Key: "x", Value: "1"})
	cleanLogAt(t, l, fixture.BaseTime.Add(59*time.Minute))
	wantSeen(t, l, "1:b=1", "2:a=", "3:x=1")
	if h, _ := logtest.ReadAll(t, l, 2)[0].DeleteHorizon(); h != fixture.BaseTime.Add(time.Hour).UnixMilli() {
		t.Fatalf("horizon moved to %d", h)
	}
	putAll(t, l, fixture.KV{Key: "y", Value: "1"})
	cleanLogAt(t, l, fixture.BaseTime.Add(time.Hour))
	wantSeen(t, l, "1:b=1", "3:x=1", "4:y=1")
	if rec := logtest.ReadAll(t, l, 1)[0]; rec.MaxTimestamp() != fixture.BaseTime.UnixMilli() {
		t.Fatalf("timestamp %d", rec.MaxTimestamp())
	}
}

// A tombstone shares its batch with other records. Their timestamps survive when the delete horizon
// replaces the base timestamp.
func TestDeleteHorizonKeepsTimestamps(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putBatch(t, l, fixture.KVBatch{
		Records: []fixture.KV{{Key: "a", Value: "1"}, {Key: "b", Value: ""}},
		Time:    fixture.BaseTime.Add(-time.Minute),
	})
	cleanLogAt(t, l, fixture.BaseTime)
	b := logtest.ReadAll(t, l, 0)[0]
	r := batch.NewReader(0)
	if err := r.Reset(b); err != nil {
		t.Fatal(err)
	}
	for r.Next() {
		if r.Record().Timestamp != fixture.BaseTime.Add(-time.Minute).UnixMilli() {
			t.Errorf("timestamp %d", r.Record().Timestamp)
		}
	}
	if b.MaxTimestamp() != fixture.BaseTime.Add(-time.Minute).UnixMilli() || b.BaseTimestamp() != fixture.BaseTime.Add(time.Hour).UnixMilli() {
		t.Errorf("max %d, base %d", b.MaxTimestamp(), b.BaseTimestamp())
	}
}

func TestCompactionRemovesAbortedRecords(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putAll(t, l, fixture.KV{Key: "a", Value: "1"})
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "aborted"}}, PID: 7, Txn: true})
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "b", Value: "committed"}}, PID: 8, Txn: true})
	endTxnOf(t, l, 7, false)
	endTxnOf(t, l, 8, true)
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "c", Value: "1"}}, PID: 7, Seq: 1, Txn: true})
	endTxnOf(t, l, 7, true)
	l.SetHighWatermark(l.End())
	before := show(logtest.MustConsume(t, l))
	cleanLogAt(t, l, fixture.BaseTime)
	if d := cmp.Diff(before, show(logtest.MustConsume(t, l))); d != "" {
		t.Fatal(d)
	}
	kinds := func() (out []string) {
		for _, b := range logtest.ReadAll(t, l, 0) {
			out = append(out, fmt.Sprintf("%d n=%d control=%v", b.BaseOffset(), b.RecordCount(), b.Control()))
		}
		return out
	}
	want := []string{"0 n=1 control=false", "2 n=1 control=false", "3 n=1 control=true", "4 n=1 control=true", "5 n=1 control=false", "6 n=1 control=true"}
	if d := cmp.Diff(want, kinds()); d != "" {
		t.Fatal(d)
	}
	// The aborted transaction has no records left. The next pass sets a delete horizon on its
	// marker, and a later pass drops it.
	putAll(t, l, fixture.KV{Key: "x", Value: "1"})
	cleanLogAt(t, l, fixture.BaseTime)
	if _, ok := logtest.ReadAll(t, l, 3)[0].DeleteHorizon(); !ok {
		t.Fatal("no horizon")
	}
	putAll(t, l, fixture.KV{Key: "x", Value: "2"})
	cleanLogAt(t, l, fixture.BaseTime.Add(time.Hour))
	if d := cmp.Diff([]string{
		"0 n=1 control=false", "2 n=1 control=false", "4 n=1 control=true", "5 n=1 control=false", "6 n=1 control=true",
		"8 n=1 control=false",
	}, kinds()); d != "" {
		t.Fatal(d)
	}
}

// An open transaction blocks compaction. A marker beyond the compacted range still decides the
// outcome of its transaction.
func TestCompactionStopsAtLastStableOffset(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putAll(t, l, fixture.KV{Key: "a", Value: "1"}, fixture.KV{Key: "a", Value: "2"})
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "undecided"}}, PID: 7, Txn: true})
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	putAll(t, l, fixture.KV{Key: "a", Value: "4"})
	cleanLogAt(t, l, fixture.BaseTime)
	wantSeen(t, l, "1:a=2")
	endTxnOf(t, l, 7, false)
	cleanLogAt(t, l, fixture.BaseTime)
	wantSeen(t, l, "3:a=4")
}

func TestCompactionKeepsLastBatchOfProducer(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(compacting))
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "1"}}, PID: 7})
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "2"}, {Key: "b", Value: "1"}}, PID: 7, Seq: 1})
	putAll(t, l, fixture.KV{Key: "a", Value: "3"}, fixture.KV{Key: "b", Value: "2"})
	cleanLogAt(t, l, fixture.BaseTime)
	wantSeen(t, l, "3:a=3", "4:b=2")
	bs := logtest.ReadAll(t, l, 0)
	if len(bs) != 3 || len(bs[0]) != batch.HeaderSize || bs[0].BaseOffset() != 1 || bs[0].LastSequence() != 2 || bs[0].ProducerID() != 7 {
		t.Fatalf("batches %v", logtest.BaseOffsets(bs))
	}
	mustClose(t, l)
	deleteFiles(t, disk, files.SuffixSnapshot)
	l = openTest(t, disk, with(compacting))
	if a := putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "2"}, {Key: "b", Value: "1"}}, PID: 7, Seq: 1}); !a.Duplicate ||
		a.First != 1 {
		t.Fatalf("retry: %+v", a)
	}
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "4"}}, PID: 7, Seq: 3})
	cleanLogAt(t, l, fixture.BaseTime)
	if bs := logtest.ReadAll(t, l, 0); bs[0].BaseOffset() != 4 {
		t.Fatalf("batches %v: the old last batch is not needed", logtest.BaseOffsets(bs))
	}
}

// Records without a key date from before the cleanup policy was changed.
func TestCompactionDropsRecordsWithoutKey(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	putAll(t, l, fixture.KV{Key: "", Value: "1"}, fixture.KV{Key: "a", Value: "1"}, fixture.KV{Key: "", Value: "2"})
	c := l.Config()
	compacting(&c)
	l.SetConfig(c)
	cleanLogAt(t, l, fixture.BaseTime)
	wantSeen(t, l, "1:a=1")
}

// A key map that is too small for all keys leads to several passes, each of which makes progress.
func TestSmallKeyMapCompactsInSeveralPasses(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	for i := range 400 {
		putAll(t, l, fixture.KV{Key: fmt.Sprint(i % 130), Value: fmt.Sprint(i)})
	}
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	passes, last := 0, int64(0)
	for last < 400 {
		s, err := l.compactor.Run(t.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1})
		if err != nil || s.To <= last {
			t.Fatalf("%+v %v", s, err)
		}
		last = s.To
		passes++
	}
	if got := logtest.MustConsume(t, l); passes < 4 || len(got) > 400-130 {
		t.Fatalf("%d passes, %d records left", passes, len(got))
	}
	c, err := l.compactor.cleanable(fixture.BaseTime)
	if err != nil || c.ratio() != 0 {
		t.Fatalf("%v %v", c.ratio(), err)
	}
}

func TestCleanableRangeRespectsCompactionLag(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting), with(func(c *Config) { c.MinCompactionLag, c.MaxCompactionLag = time.Minute, time.Hour }))
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "1"}}, Time: fixture.BaseTime})
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{{Key: "a", Value: "2"}}, Time: fixture.BaseTime.Add(30 * time.Second)})
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		at     time.Duration
		n      int
		forced bool
	}{
		{59 * time.Second, 0, false}, {time.Minute, 1, false}, {2 * time.Minute, 2, false}, {time.Hour, 2, false}, {time.Hour + time.Second, 2, true},
	} {
		if c, err := l.compactor.cleanable(fixture.BaseTime.Add(x.at)); err != nil || c.n != x.n || c.forced != x.forced {
			t.Errorf("after %s: %d segments forced=%v %v, want %d %v", x.at, c.n, c.forced, err, x.n, x.forced)
		}
	}
	cleanLogAt(t, l, fixture.BaseTime.Add(2*time.Minute))
	if c, err := l.compactor.cleanable(fixture.BaseTime.Add(3 * time.Hour)); err != nil || c.dirtyBytes != 0 || c.forced {
		t.Errorf("%+v %v", c, err)
	}
}
