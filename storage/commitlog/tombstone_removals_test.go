package commitlog

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func kv(key, value string) fixture.KV { return fixture.KV{Key: key, Value: value} }

func tracked(o *Options) { o.GapsTracked = true }

// compactAfter writes another key, so that the log is dirty, and compacts it the given number of
// hours after fixture.BaseTime.
func compactAfter(t *testing.T, l *Log, hours int) {
	t.Helper()
	otherKey := fixture.KVBatch{Records: []fixture.KV{kv("other", "x")}}.Build()
	if _, err := l.Append(otherKey, inEpoch(max(0, l.LastEpoch()))); err != nil {
		t.Fatal(err)
	}
	cleanLogAt(t, l, fixture.BaseTime.Add(time.Duration(hours)*time.Hour))
}

func wantRemovedBelow(t *testing.T, l *Log, want int64) (version int64) {
	t.Helper()
	below, version := l.TombstoneRemovals().OffsetAndVersion()
	if below != want {
		t.Fatalf("removed below %d, want %d", below, want)
	}
	return version
}

// replicateLog appends to a follower the leader's records from the follower's log end.
func replicateLog(t *testing.T, follower, leader *Log) {
	t.Helper()
	for _, b := range logtest.ReadAll(t, leader, follower.End()) {
		if _, err := follower.AppendAsFollower(fixture.AnyEpoch, b); err != nil {
			t.Fatal(err)
		}
	}
	follower.SetHighWatermark(leader.HighWatermark())
}

func TestRemovalOffsetTracksHighestRemovedTombstoneOrMarker(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("a", "1")}, PID: 7, Txn: true})
	endTxnOf(t, l, 7, true) // 1
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("z", "1")}, PID: 7, Seq: 1})
	putAll(t, l, kv("k", "v"), kv("k", ""), kv("again", ""), kv("again", "v")) // 3 to 6
	compactAfter(t, l, 0)
	first := wantRemovedBelow(t, l, 0) // a record has replaced the tombstone at 5
	compactAfter(t, l, 2)
	second := wantRemovedBelow(t, l, 5)
	putAll(t, l, kv("a", "2"))
	compactAfter(t, l, 3)
	compactAfter(t, l, 4)
	if wantRemovedBelow(t, l, 5) != second || second == first {
		t.Fatal("the version must change with removals, and only with them")
	}
	compactAfter(t, l, 6)
	if wantRemovedBelow(t, l, 5) == second {
		t.Error("the marker at 1 was removed under the same version")
	}
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("b", "1")}, PID: 7, Seq: 2, Txn: true})
	endTxnOf(t, l, 7, false)
	end := l.End()
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("z", "2")}, PID: 7, Seq: 3})
	for _, hours := range []int{7, 8, 10} {
		compactAfter(t, l, hours)
	}
	wantRemovedBelow(t, l, end)
}

func TestCompactionKeepsTombstonesThatAFollowerNeeds(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	putAll(t, l, kv("a", ""), kv("b", ""))
	endTxnOf(t, l, 7, true)
	from := int64(1)
	l.TombstoneRemovals().SetKeepFromOffset(func() int64 { return from })
	compactAfter(t, l, 0)
	compactAfter(t, l, 2)
	wantRemovedBelow(t, l, 1)
	from = noLimit
	compactAfter(t, l, 2)
	wantRemovedBelow(t, l, 3)
}

// Power is lost at every step of the pass that removes a tombstone.
func TestRemovalIsRecordedBeforeItIsDurable(t *testing.T) {
	for n, done := 1, false; !done; n++ {
		disk := fixture.NewDisk(uint64(n))
		faulty := vfs.NewFaulty(disk)
		l := openTest(t, faulty, with(compacting))
		putAll(t, l, kv("k", "v"), kv("k", ""))
		compactAfter(t, l, 0)
		putAll(t, l, kv("x", "1"))
		if err := makeCleanable(l); err != nil {
			t.Fatal(err)
		}
		at := l.CheckpointOffsets()
		faulty.CrashAt(n, vfs.MutatingOpKinds()...)
		_, err := l.compactor.Run(context.Background(), CompactOptions{Now: fixture.BaseTime.Add(2 * time.Hour), MaxBytes: 1 << 20})
		done = err == nil && !faulty.Crashed()
		disk.PowerLoss()
		l = openTest(t, disk, with(compacting), tracked, recoveryPointAt(at.RecoveryPoint), func(o *Options) { o.Cleaned = at.Cleaned })
		below, _ := l.TombstoneRemovals().OffsetAndVersion()
		if gone := logtest.ReadAll(t, l, 0)[0].BaseOffset() > 1; gone && below != 2 || below > 2 || done && !gone {
			t.Fatalf("cut at step %d: the tombstone is gone: %v; removed below %d", n, gone, below)
		}
	}
}

// Earlier releases delete the file when they load the log. Kafka leaves it, and the log is then
// opened without Options.GapsTracked.
func TestRemovalOffsetIsEstimatedAfterForeignCompaction(t *testing.T) {
	for _, c := range []struct {
		name           string
		deleted, kafka bool
		want           int64
	}{{"this version", false, false, 0}, {"a release", true, false, 3}, {"Kafka", false, true, 3}} {
		t.Run(c.name, func(t *testing.T) {
			disk := fixture.NewDisk(1)
			l := openTest(t, disk, with(compacting))
			putAll(t, l, kv("k", "1"), kv("k", "2"))
			compactAfter(t, l, 0)
			ends := mustClose(t, l)
			if c.deleted {
				deleteFiles(t, disk, suffixRemoved)
			}
			l = openTest(t, disk, with(compacting), afterCleanShutdown(ends), func(o *Options) { o.GapsTracked = !c.kafka })
			if err := l.Load(); err != nil {
				t.Fatal(err)
			}
			wantRemovedBelow(t, l, c.want)
		})
	}
	if _, suffix, _ := files.ParseSegmentName(files.SegmentName(1) + suffixRemoved); !isTemporary(suffix) {
		t.Error("earlier releases would keep the file")
	}
}

func TestInheritedRemovalOffsetSurvivesPowerLossAndMove(t *testing.T) {
	leader := openTest(t, fixture.NewDisk(1), with(compacting))
	putAll(t, leader, kv("k", "v"), kv("k", ""))
	compactAfter(t, leader, 0)
	compactAfter(t, leader, 2)
	disk := fixture.NewDisk(2)
	l := openTest(t, disk, with(compacting))
	if err := l.TombstoneRemovals().InheritFromLeader(leader.TombstoneRemovals().OffsetAndVersion()); err != nil {
		t.Fatal(err)
	}
	replicateLog(t, l, leader)
	if _, version := leader.TombstoneRemovals().OffsetAndVersion(); l.TombstoneRemovals().InheritedVersion() != version ||
		wantRemovedBelow(t, l, 2) == version {
		t.Error("the follower must remember the leader's version, and have its own")
	}
	const moved = "/other/t-0"
	if err := disk.MkdirAll(moved, 0o755); err != nil {
		t.Fatal(err)
	}
	m := l.StartLogDirMove(disk, moved)
	defer m.Close()
	err := m.Complete(context.Background(), Options{FS: disk, Dir: moved}, func() error { return nil })
	if err := errors.Join(err, disk.SyncDir("/other"), disk.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	disk.PowerLoss()
	l = openTest(t, disk, with(compacting), tracked, func(o *Options) { o.Dir = moved })
	wantRemovedBelow(t, l, 2)
}

func TestRemovalOffsetNeverCoversNewRecords(t *testing.T) {
	for name, end := range map[string]func(*Log) error{
		"elected while copying": func(*Log) error { return nil },
		"truncated":             func(l *Log) error { return l.TruncateTo(0, 1) },
	} {
		l := openTest(t, fixture.NewDisk(1), with(compacting))
		putAll(t, l, kv("a", "1"))
		if err := errors.Join(l.TombstoneRemovals().InheritFromLeader(100, 5), end(l)); err != nil {
			t.Fatal(name, err)
		}
		putAll(t, l, kv("b", "1"), kv("c", "1"))
		wantRemovedBelow(t, l, 1)
	}
}

func TestReplicaOfCompactedLogHasCorrectEpochEndOffsets(t *testing.T) {
	leader := openTest(t, fixture.NewDisk(1), with(compacting))
	for i, key := range []string{"a", "k", "k", "k", "k"} {
		b := fixture.KVBatch{Records: []fixture.KV{kv(key, "v")}}.Build()
		if _, err := leader.Append(b, inEpoch(int32((i+1)/2))); err != nil {
			t.Fatal(err)
		}
	}
	compactAfter(t, leader, 0)
	compactAfter(t, leader, 2)
	l := openTest(t, fixture.NewDisk(2), with(compacting))
	replicateLog(t, l, leader)
	for epoch := range int32(3) {
		if got, want := l.EndOffsetForEpoch(epoch), leader.EndOffsetForEpoch(epoch); got != want {
			t.Errorf("epoch %d ends at %v in the copy, and at %v in the leader", epoch, got, want)
		}
	}
}
