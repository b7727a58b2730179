package commitlog

import (
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func openKafka(t *testing.T, fs vfs.FS, name string, change ...func(*Options)) *Log {
	t.Helper()
	o := Options{FS: fs, Dir: "/kafka/" + name, Topic: name, Config: DefaultConfig()}
	for _, f := range change {
		f(&o)
	}
	o.Config.RetentionAge = -1
	l, err := Open(o)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return l
}

// A directory that Apache Kafka wrote can be opened after a clean shutdown and after a crash, with
// nothing lost or changed. Its indexes, epochs and snapshots need no rebuild.
func TestOpensLogsWrittenByKafka(t *testing.T) {
	for _, clean := range []bool{true, false} {
		disk := fixture.NewDisk(1)
		fixture.UnpackKafkaDir(t, disk, "/kafka")
		dirs, err := disk.ReadDir("/kafka")
		if err != nil {
			t.Fatal(err)
		}
		opened := 0
		for _, d := range dirs {
			if !d.IsDir() || strings.HasPrefix(d.Name(), "__transaction") {
				continue
			}
			opened++
			end, problems, err := DeepVerify(disk, path.Join("/kafka", d.Name()))
			if err != nil || len(problems) != 0 {
				t.Fatalf("%s: %+v, %v", d.Name(), problems, err)
			}
			before, err := files.ReadEpochFile(disk, path.Join("/kafka", d.Name(), files.EpochFile))
			if err != nil {
				t.Fatal(err)
			}
			faulty := vfs.NewFaulty(disk)
			start := int64(0)
			if len(before) > 0 {
				start = before[0].Start
			}
			l := openKafka(t, faulty, d.Name(), func(o *Options) {
				o.CleanShutdown, o.LogStart, o.Config.Compact = clean, start, strings.HasPrefix(d.Name(), "compacted")
			})
			if l.End() != end {
				t.Fatalf("%s: ends at %d, want %d", d.Name(), l.End(), end)
			}
			got, err := logtest.TryReadAll(l, l.Start(), 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(before, l.epochs.Load().starts); diff != "" {
				t.Fatalf("%s: epochs %s", d.Name(), diff)
			}
			for _, op := range faulty.RecordedOps() {
				marksGaps := l.Config().Compact && (op.Kind == vfs.OpSyncDir || strings.Contains(op.Path, "/karst."))
				if clean && !marksGaps {
					t.Fatalf("%s: %s", d.Name(), op)
				}
			}
			l.SetHighWatermark(l.End())
			if len(got) > 0 {
				at, ok, err := l.OffsetForTime(0, noLimit)
				if err != nil || !ok || at.Offset < l.Start() {
					t.Fatalf("%s: %+v %v %v", d.Name(), at, ok, err)
				}
			}
			if a, err := l.Append(fixture.BatchSpec{}.Build(), inEpoch(100)); err != nil || a.First != end {
				t.Fatalf("%s: %+v, %v", d.Name(), a, err)
			}
		}
		if opened < 8 {
			t.Fatalf("%d directories", opened)
		}
	}
}

// What Kafka leaves after a crash: indexes of 10 MiB that end in zeros, and a preallocated log.
func TestOpensFilesPreallocatedByKafka(t *testing.T) {
	for _, clean := range []bool{false, true} {
		disk := fixture.NewDisk(1)
		fixture.UnpackKafkaDir(t, disk, "/kafka")
		dir := "/kafka/txn-0/" + files.SegmentName(0)
		for suffix, size := range map[string]int{files.SuffixIndex: 10485760, files.SuffixTimeIndex: 10485756, files.SuffixLog: 1 << 20} {
			p, err := files.ReadIfExists(disk, dir+suffix)
			if err != nil {
				t.Fatal(err)
			}
			if err := files.WriteUnsynced(disk, dir+suffix, append(p, make([]byte, size-len(p))...)); err != nil {
				t.Fatal(err)
			}
		}
		l := openKafka(t, disk, "txn-0", func(o *Options) { o.CleanShutdown = clean })
		if l.End() != 36 {
			t.Fatalf("ends at %d", l.End())
		}
		e := mustClose(t, l)
		for suffix, want := range map[string]int64{files.SuffixIndex: 8 * 100, files.SuffixTimeIndex: 12 * 100, files.SuffixLog: e.Size} {
			if i, err := disk.Stat(dir + suffix); err != nil || i.Size() > want {
				t.Fatalf("%s has %d bytes after a clean stop, %v", suffix, i.Size(), err)
			}
		}
	}
}

// Indexes that are rebuilt from Kafka's log are byte for byte the same as Kafka's.
func TestIndexFilesMatchKafka(t *testing.T) {
	disk := fixture.NewDisk(1)
	fixture.UnpackKafkaDir(t, disk, "/kafka")
	dirs, _ := disk.ReadDir("/kafka")
	compared := 0
	for _, d := range dirs {
		stem := path.Join("/kafka", d.Name(), files.SegmentName(0))
		if !d.IsDir() || strings.HasPrefix(d.Name(), "compacted") || strings.HasPrefix(d.Name(), "__cluster") {
			continue // earlier records were removed, or it is the controller's log, which is written differently
		}
		want := map[string][]byte{}
		for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex} {
			want[suffix], _ = files.ReadIfExists(disk, stem+suffix)
			_ = disk.Remove(stem + suffix)
		}
		l := openKafka(t, disk, d.Name())
		s := l.segments.all()[0]
		x := s.mem.Load()
		if x == nil {
			continue
		}
		x.addTime() // as Kafka does when it closes
		got := map[string][]byte{
			files.SuffixIndex:     files.EncodeOffsetIndex(nil, x.offsets.view()),
			files.SuffixTimeIndex: files.EncodeTimeIndex(nil, x.times.view()),
		}
		for suffix, p := range want {
			if !slices.Equal(p, got[suffix]) {
				t.Errorf("%s%s\n got %x\nwant %x", d.Name(), suffix, got[suffix], p)
			}
			compared += len(p)
		}
	}
	if compared < 90 {
		t.Fatalf("%d bytes compared", compared)
	}
}

// The test covers transactions, and what is missing from Kafka's snapshots: the batches before a
// producer's last one.
func TestKafkaSnapshotIsBackfilledFromLog(t *testing.T) {
	disk := fixture.NewDisk(1)
	fixture.UnpackKafkaDir(t, disk, "/kafka")
	l := openKafka(t, disk, "txn-0", func(o *Options) { o.CleanShutdown = true })
	all, err := logtest.TryReadAll(l, 0, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range l.Producers() {
		want := 0
		for _, b := range all {
			if b.ProducerID() == p.ID && !b.Control() && b.ProducerEpoch() == p.Epoch {
				want = min(want+1, 5)
			}
		}
		if known := len(l.writer.mu.producers.RecentBatches(p.ID)); known > 0 && known < want {
			t.Errorf("producer %d: %d batches known, the log has %d", p.ID, known, want)
		}
	}
	l.SetHighWatermark(l.End())
	if len(l.Aborted(0, l.End())) == 0 {
		t.Fatal("no aborted transaction")
	}
}

func TestOffsetForTimeFindsExactRecord(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	stamps := [][]int64{{100, 200}, {150, 400, 300}, {10, 99, 20}, {500}, {500, 450}}
	for _, s := range stamps {
		mustAppend(t, l, fixture.BatchSpec{Timestamps: s, Size: 1200})
	}
	tests := []struct {
		ts, before int64
		want       int64 // -1: none
		stamp      int64
	}{
		{0, noLimit, 0, 100},
		{101, noLimit, 1, 200},
		{200, noLimit, 1, 200},
		{201, noLimit, 3, 400},
		{401, noLimit, 8, 500},
		{500, noLimit, 8, 500},
		{501, noLimit, -1, -1},
		{401, 8, -1, -1},
		{201, 4, 3, 400},
		{201, 3, -1, -1},
	}
	for _, tt := range tests {
		got, ok, err := l.OffsetForTime(tt.ts, tt.before)
		if err != nil || ok != (tt.want >= 0) || ok && (got.Offset != tt.want || got.Timestamp != tt.stamp) {
			t.Errorf("%d before %d: %+v %v %v", tt.ts, tt.before, got, ok, err)
		}
	}
	if got, ok, err := l.MaxTimestamp(); err != nil || !ok || got.Offset != 8 || got.Timestamp != 500 {
		t.Errorf("largest: %+v %v %v", got, ok, err)
	}
	l.SetHighWatermark(l.End())
	if err := l.AdvanceStartOffset(2); err != nil {
		t.Fatal(err)
	}
	if got, _, _ := l.OffsetForTime(0, noLimit); got.Offset != 2 || got.Timestamp != 150 {
		t.Errorf("from the log start: %+v", got)
	}
}

func TestLargestTimestampInOneCompressedBatch(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if _, ok, err := l.MaxTimestamp(); ok || err != nil {
		t.Fatal("an empty log has a largest timestamp", err)
	}
	if _, ok, err := l.OffsetForTime(1, noLimit); ok || err != nil {
		t.Fatal("an empty log has a record", err)
	}
	mustAppend(t, l, fixture.BatchSpec{Timestamps: []int64{10, 99, 20}, Codec: 4})
	if got, ok, err := l.MaxTimestamp(); err != nil || !ok || got != (TimestampOffset{1, 99, 0}) {
		t.Fatalf("%+v %v %v", got, ok, err)
	}
}

func TestEndOffsetForEpoch(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	for range 10 {
		mustAppend(t, l, fixture.BatchSpec{Leader: 1})
	}
	for range 10 {
		mustAppend(t, l, fixture.BatchSpec{Leader: 3})
	}
	for _, tt := range []struct {
		epoch int32
		want  EpochEnd
	}{{9, EpochEnd{-1, -1}}, {2, EpochEnd{1, 10}}, {1, EpochEnd{1, 10}}, {3, EpochEnd{3, 20}}, {0, EpochEnd{-1, -1}}, {-1, EpochEnd{-1, -1}}} {
		if got := l.EndOffsetForEpoch(tt.epoch); got != tt.want {
			t.Errorf("epoch %d: %+v, want %+v", tt.epoch, got, tt.want)
		}
	}
	if err := l.SetEpoch(5); err != nil { // an epoch without records yet
		t.Fatal(err)
	}
	if a, b := l.EndOffsetForEpoch(5), l.EndOffsetForEpoch(4); a != (EpochEnd{5, 20}) || b != (EpochEnd{3, 20}) || l.LastEpoch() != 3 {
		t.Errorf("%+v %+v", a, b)
	}
	if _, err := l.Append(fixture.BatchSpec{}.Build(), inEpoch(4)); err == nil {
		t.Error("append of a deposed leader")
	}
	if err := l.SetEpoch(4); err == nil {
		t.Error("older leadership")
	}
	if err := l.TruncateTo(fixture.AnyEpoch, 20); err != nil { // removes no batch
		t.Fatal(err)
	}
	if err := l.TruncateTo(fixture.AnyEpoch, 10); err != nil || l.EndOffsetForEpoch(3) != (EpochEnd{1, 10}) ||
		l.EndOffsetForEpoch(1) != (EpochEnd{1, 10}) {
		t.Errorf("after the cut: %+v %+v %v", l.EndOffsetForEpoch(3), l.EndOffsetForEpoch(1), err)
	}
}
