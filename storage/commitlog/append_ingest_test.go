package commitlog

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/producer"
)

// ingestEpoch is the leader epoch of the ingesting logs in these tests.
const ingestEpoch = 100

func mustIngest(t *testing.T, l *Log, specs ...fixture.BatchSpec) {
	t.Helper()
	err := l.SetEpoch(max(ingestEpoch, l.epochs.Load().newest()))
	for _, s := range specs {
		_, _, appendErr := l.AppendIngested(l.epochs.Load().newest(), s.Build())
		err = errors.Join(err, appendErr)
	}
	if err != nil {
		t.Fatal(err)
	}
	l.SetHighWatermark(l.End())
}

func TestIngestedEpochsMustBeBelowLeaderEpoch(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustIngest(t, l, fixture.BatchSpec{Leader: -1}, fixture.BatchSpec{At: 1, Leader: 7}, fixture.BatchSpec{At: 2, Leader: -1})
	if got := []int32{l.EpochAt(0), l.EpochAt(1), l.EpochAt(2)}; !slices.Equal(got, []int32{0, 7, 7}) {
		t.Errorf("batches without an epoch got %v", got)
	}
	if got := l.EndOffsetForEpoch(7); got != (EpochEnd{7, 3}) {
		t.Errorf("the last copied epoch ends at %+v", got)
	}
	both := slices.Concat(fixture.BatchSpec{At: 3, Leader: 7}.Build(), fixture.BatchSpec{At: 4, Leader: ingestEpoch}.Build())
	if _, _, err := l.AppendIngested(ingestEpoch, both); !errors.As(err, new(*IngestEpochError)) || l.End() != 3 {
		t.Errorf("a batch of the leader's own epoch: %v, and the log ends at %d", err, l.End())
	}
}

func TestIngestKeepsOffsetGapsAndLargeBatches(t *testing.T) {
	for _, first := range []int64{1000, 5 << 30} {
		disk := fixture.NewDisk(1)
		l := openTest(t, disk)
		mustIngest(t, l, fixture.BatchSpec{At: first, Size: 2 * int(small().SegmentBytes)})
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		l.CloseWithoutSync()
		disk.PowerLoss()
		l = openTest(t, disk, func(o *Options) { o.GapsTracked = true })
		if l.Start() != 0 || l.End() != first+1 || l.LastAppendTime().IsZero() {
			t.Errorf("a gap up to %d: the log runs from %d to %d, written %v", first, l.Start(), l.End(), l.LastAppendTime())
		}
	}
}

// The log is recovered without snapshots, after the marker has exceeded delete.retention.ms. The
// producer's batch is still in the log.
func TestIngestedProducersStayDroppedAfterCompaction(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(compacting))
	first := fixture.KVBatch{PID: 3, Records: []fixture.KV{{Key: "a", Value: "copied"}}}
	putBatch(t, l, first)
	putBatch(t, l, fixture.KVBatch{PID: 9, Txn: true, Records: []fixture.KV{{Key: "b", Value: "open"}}})
	if got := producer.IngestEndMarkers(l.Producers(), 3, 0); len(got) != 1 {
		t.Errorf("%d markers, although no id can collide", len(got))
	}
	for _, b := range producer.IngestEndMarkers(l.Producers(), 4, 0) {
		if _, err := l.Append(b, markerIn(0)); err != nil {
			t.Fatal(err)
		}
	}
	if got := l.Aborted(0, l.End()); !slices.Equal(got, []files.AbortedTxn{{ProducerID: 9, First: 1, Last: 2}}) {
		t.Errorf("aborted: %v", got)
	}
	for day := range 4 {
		putAll(t, l, fixture.KV{Key: "c", Value: "later"})
		cleanLogAt(t, l, fixture.BaseTime.Add(time.Duration(day)*24*time.Hour))
	}
	l.CloseWithoutSync()
	deleteFiles(t, disk, files.SuffixSnapshot)
	l = openTest(t, disk, with(compacting))
	if len(l.Producers()) > 0 || putBatch(t, l, first).Duplicate {
		t.Errorf("the log remembers %+v", l.Producers())
	}
}

func TestSuspendedCleanupKeepsRecordsAndCollidingProducerIDs(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting), with(func(c *Config) {
		c.Delete, c.RetentionAge, c.RetentionBytes, c.SuspendCleanup, c.KeepProducersBelow = true, time.Hour, 1, true, 2
	}))
	for id := range int64(2) {
		putBatch(t, l, fixture.KVBatch{PID: 1 + id, Records: []fixture.KV{{Key: "k", Value: "v"}}})
	}
	late, size := fixture.BaseTime.Add(1000*time.Hour), l.Size()
	cleanLogAt(t, l, late)
	if err := l.ApplyRetention(late); err != nil || l.Size() != size || l.Start() != 0 {
		t.Errorf("%d of %d bytes are left from %d on: %v", l.Size(), size, l.Start(), err)
	}
	if got := l.Producers(); len(got) != 1 || got[0].ID != 1 {
		t.Errorf("producers after their expiry: %+v", got)
	}
}

func TestRewindIsAppliedOnlyOnce(t *testing.T) {
	created := IngestRewind{Epoch: ingestEpoch}
	for name, c := range map[string]struct {
		rewind    IngestRewind
		compacted bool
		end       int64
	}{
		"truncates":                   {IngestRewind{101, ingestEpoch, 2}, false, 2},
		"begins anew":                 {IngestRewind{101, ingestEpoch, 0}, false, 0},
		"has missed the one before":   {IngestRewind{102, 101, 2}, false, 0},
		"has dropped replaced values": {IngestRewind{101, ingestEpoch, 2}, true, 0},
	} {
		disk := fixture.NewDisk(1)
		l := openTest(t, disk, with(compacting))
		_, err := l.RewindIngest(ingestEpoch, created)
		putAll(t, l, slices.Repeat([]fixture.KV{{Key: "k", Value: "v"}}, 4)...)
		if c.compacted {
			cleanLogAt(t, l, fixture.BaseTime)
		}
		err = errors.Join(err, l.SetEpoch(c.rewind.Epoch))
		before, rewindErr := l.RewindIngest(c.rewind.Epoch, c.rewind)
		if errors.Join(err, rewindErr) != nil || before != 4 || l.End() != c.end {
			t.Fatalf("%s: from %d to %d: %v, %v", name, before, l.End(), err, rewindErr)
		}
		mustIngest(t, l, fixture.BatchSpec{At: c.end, N: 5})
		l = openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
		if _, err := l.RewindIngest(c.rewind.Epoch, c.rewind); err != nil || l.End() != c.end+5 || l.segments.loaded() {
			t.Errorf("%s: after a restart the log ends at %d, loaded %v: %v", name, l.End(), l.segments.loaded(), err)
		}
	}
}

func TestRewindKeepsLocalRecordsIfMarkFileIsMissing(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustAppend(t, l, fixture.BatchSpec{Leader: 10_100})
	if _, err := l.RewindIngest(10_100, IngestRewind{Epoch: ingestEpoch}); err != nil || l.End() != 1 {
		t.Errorf("the log ends at %d: %v", l.End(), err)
	}
}

// A batch far above the log end gets a segment of its own. If that segment remained without the
// batch, the log would end at an offset that no follower can reach.
func TestLogDoesNotEndInAGapWhenTheBatchAfterItIsLost(t *testing.T) {
	const far = 5 << 30
	reopen := func(t *testing.T, l *Log, disk *vfs.Mem, sameBoot bool) *Log {
		path := l.segments.active().path
		l.CloseWithoutSync()
		f, err := disk.OpenFile(path, os.O_RDWR, 0)
		if err == nil {
			err = errors.Join(f.Truncate(0), f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		return openTest(t, disk, func(o *Options) { o.GapsTracked, o.SameBoot = true, sameBoot })
	}
	for name, lose := range map[string]func(*testing.T, *Log, *vfs.Mem) *Log{
		"power cut": func(t *testing.T, l *Log, disk *vfs.Mem) *Log { return reopen(t, l, disk, false) },
		"kill":      func(t *testing.T, l *Log, disk *vfs.Mem) *Log { return reopen(t, l, disk, true) },
		"truncation": func(t *testing.T, l *Log, _ *vfs.Mem) *Log {
			if err := l.TruncateTo(ingestEpoch, far); err != nil {
				t.Fatal(err)
			}
			return l
		},
	} {
		t.Run(name, func(t *testing.T) {
			disk := fixture.NewDisk(1)
			l := openTest(t, disk)
			mustIngest(t, l, fixture.BatchSpec{})
			if _, _, err := l.AppendIngested(ingestEpoch, fixture.BatchSpec{At: far}.Build()); err != nil {
				t.Fatal(err)
			}
			if l = lose(t, l, disk); l.End() != 1 {
				t.Fatalf("the log ends at %d, and its last batch at 1", l.End())
			}
			mustIngest(t, l, fixture.BatchSpec{At: 1}, fixture.BatchSpec{At: far})
			if err := l.Sync(); err != nil {
				t.Fatal(err)
			}
			l.CloseWithoutSync()
			disk.PowerLoss()
			if l = openTest(t, disk, func(o *Options) { o.GapsTracked = true }); l.End() != far+1 {
				t.Errorf("after copying again, the log ends at %d", l.End())
			}
		})
	}
}
