package commitlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
	"github.com/karstlog/karst/storage/producer"
)

// archivedTo describes an archive of the log up to end, with local retention that keeps nothing on
// the disk.
func archivedTo(l *Log, end int64) ArchiveConfig {
	return ArchiveConfig{
		Exists: true, End: end, LastEpoch: l.EpochAt(end - 1), Tiered: true, LocalBytes: -1,
		Owned: func() bool { return true },
	}
}

// retainWith applies retention a day after all records were written.
func retainWith(l *Log, a ArchiveConfig) error {
	c := l.Config()
	c.Archive = a
	l.SetConfig(c)
	return l.ApplyRetention(fixture.BaseTime.Add(23 * time.Hour))
}

// tenSegments has one batch of two records in each segment, and a new epoch in every second one.
func tenSegments(t *testing.T, fs vfs.FS, change ...func(*Options)) *Log {
	t.Helper()
	l := openTest(t, fs, change...)
	for i := range int32(10) {
		mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 1500, Leader: i / 2})
	}
	l.SetHighWatermark(20)
	return l
}

// A replica deletes a local segment only if the segment lies below the archive's end, the replica
// has the archive's last epoch and end offset, and the object store belongs to its cluster.
func TestLocalRetentionDeletesOnlyArchivedSegments(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*ArchiveConfig, *Config)
		local  int64
	}{
		"up to the pointer":       {func(*ArchiveConfig, *Config) {}, 12},
		"a pointer in a segment":  {func(a *ArchiveConfig, _ *Config) { a.End = 11 }, 10},
		"the idle active segment": {func(a *ArchiveConfig, _ *Config) { a.End, a.LastEpoch = 20, 4 }, 20},
		"young records":           {func(a *ArchiveConfig, _ *Config) { a.LocalAge = 24 * time.Hour }, 0},
		"by size":                 {func(a *ArchiveConfig, _ *Config) { a.LocalAge, a.LocalBytes = -1, 21_000 }, 6},
		"during a restore":        {func(_ *ArchiveConfig, c *Config) { c.SuspendCleanup = true }, 0},
		"no pointer":              {func(a *ArchiveConfig, _ *Config) { a.Exists = false }, 0},
		"another epoch there":     {func(a *ArchiveConfig, _ *Config) { a.LastEpoch = 3 }, 0},
		"a shorter log":           {func(a *ArchiveConfig, _ *Config) { a.End, a.LastEpoch = 22, 4 }, 0},
		"a foreign store":         {func(a *ArchiveConfig, _ *Config) { a.Owned = func() bool { return false } }, 0},
		"no owner check":          {func(a *ArchiveConfig, _ *Config) { a.Owned = nil }, 0},
	} {
		l := tenSegments(t, fixture.NewDisk(1))
		a, config := archivedTo(l, 12), l.Config()
		config.RetentionAge, config.RetentionBytes = 1, 1 // the uploader enforces these
		c.change(&a, &config)
		l.SetConfig(config)
		if err := retainWith(l, a); err != nil || l.Start() != 0 || l.LocalStart() != c.local || l.CleanupBlocker() != nil {
			t.Errorf("%s: starts %d and %d, want 0 and %d: %v", name, l.Start(), l.LocalStart(), c.local, err)
		}
		_, err := l.Read(ReadOptions{From: 0, Before: noLimit, MaxBytes: 1})
		if notLocal := errors.As(err, new(*NotLocalError)); notLocal != (c.local > 0) {
			t.Errorf("%s: a read of offset 0 gives %v", name, err)
		}
	}
}

func TestUploadFromFullDiskTriggersRetention(t *testing.T) {
	var space DiskSpace
	asked := 0
	l := tenSegments(t, fixture.NewDisk(1), func(o *Options) { o.Space, o.OnRetentionDue = &space, func(*Log) { asked++ } })
	for i, end := range []int64{4, 8} {
		if err := retainWith(l, archivedTo(l, end)); err != nil || asked != i || l.LocalStart() != end {
			t.Errorf("asked %d times, and the local start is %d: %v", asked, l.LocalStart(), err)
		}
		space.SetExhausted(true)
	}
}

// Neither ordinary retention nor outdated metadata raises the log start offset past archived
// records.
func TestOnlyDroppingTheArchiveRaisesLogStart(t *testing.T) {
	l := tenSegments(t, fixture.NewDisk(1))
	if err := retainWith(l, archivedTo(l, 12)); err != nil {
		t.Fatal(err)
	}
	c := l.Config()
	c.RetentionBytes = 7000
	l.SetConfig(c)
	if err := retainWith(l, ArchiveConfig{}); err != nil || l.Start() != 0 || l.LocalStart() != 12 {
		t.Fatalf("settings from before the tiering leave %d and %d: %v", l.Start(), l.LocalStart(), err)
	}
	if err := retainWith(l, ArchiveConfig{Dropped: true}); err != nil || l.Start() != 14 || l.LocalStart() != 14 {
		t.Fatalf("without tiering the log starts at %d and %d: %v", l.Start(), l.LocalStart(), err)
	}
}

// All checkpoints are missing, and either of the two epoch files may be missing too.
func TestArchivedOffsetsSurviveLossOfCheckpoints(t *testing.T) {
	for _, lost := range []string{"", files.EpochFile, files.ArchivedEpochsFile} {
		for _, end := range []int64{12, 20} {
			disk := fixture.NewDisk(1)
			l := tenSegments(t, disk)
			if err := errors.Join(l.AdvanceStartOffset(3), retainWith(l, archivedTo(l, end)), l.Sync()); err != nil {
				t.Fatal(err)
			}
			disk.PowerLoss()
			if lost != "" {
				logtest.FlipBit(t, disk, lost, 6, 0)
			}
			l = openTest(t, disk, func(o *Options) { o.GapsTracked = true })
			got := fmt.Sprint(l.Start(), l.LocalStart(), l.HighWatermark(), l.EpochAt(3), l.EndOffsetForEpoch(1).End, l.LastEpoch())
			if want := fmt.Sprint(3, end, end, 0, 8, 4); got != want {
				t.Errorf("without %q: %v, want %v", lost, got, want)
			}
		}
	}
}

func TestUnloadedLogReportsLocalStartAndEpochs(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := tenSegments(t, disk)
	if err := retainWith(l, archivedTo(l, 12)); err != nil {
		t.Fatal(err)
	}
	l = openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
	if l.Start() != 0 || l.LocalStart() != 12 || l.CheckpointedEpochAt(11) != 2 || l.segments.loaded() {
		t.Errorf("starts %d and %d, epoch %d, loaded: %v",
			l.Start(), l.LocalStart(), l.CheckpointedEpochAt(11), l.segments.loaded())
	}
}

func TestMissingProducerSnapshotOfTieredLogIsCorruption(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := tenSegments(t, disk)
	if err := errors.Join(retainWith(l, archivedTo(l, 12)), l.Close()); err != nil {
		t.Fatal(err)
	}
	logtest.FlipBit(t, disk, files.SegmentName(12)+files.SuffixSnapshot, 3, 0)
	if _, err := tryOpen(disk); !files.IsCorrupt(err) {
		t.Fatalf("open: %v", err)
	}
}

// The transaction begins in a segment that is deleted, and is aborted after a move and a
// truncation.
func TestTransactionStaysOpenBelowTheLocalStart(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	mustAppend(t, l, fixture.BatchSpec{})
	mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(0, 0, 1)))
	l.SetHighWatermark(2)
	const moved = "/logs/moved"
	if err := errors.Join(retainWith(l, archivedTo(l, 2)), disk.MkdirAll(moved, 0o755)); err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, fixture.BatchSpec{})
	mustAppend(t, l, fixture.BatchSpec{})
	m := l.StartLogDirMove(disk, moved)
	err := m.Complete(t.Context(), Options{FS: disk, Dir: moved}, func() error { return disk.SyncDir("/logs") })
	m.Close()
	if err != nil {
		t.Fatal(err)
	}
	disk.PowerLoss()
	l = openTest(t, disk, func(o *Options) { o.Dir, o.GapsTracked = moved, true })
	if err := l.TruncateTo(0, 3); err != nil || l.Start() != 0 || l.LocalStart() != 2 || l.StableOffset() != 1 {
		t.Fatalf("starts %d and %d, stable offset %d: %v", l.Start(), l.LocalStart(), l.StableOffset(), err)
	}
	mustAbort(t, l)
	if got, want := l.Aborted(0, 4), []files.AbortedTxn{{ProducerID: 1, First: 1, Last: 3}}; !slices.Equal(got, want) {
		t.Errorf("aborted: %v, want %v", got, want)
	}
}

func TestCompactionStopsAtArchiveEndAndCanBePaused(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	for _, value := range []string{"a", "b", "", "c"} {
		putAll(t, l, fixture.KV{Key: "k", Value: value})
		if err := makeCleanable(l); err != nil {
			t.Fatal(err)
		}
	}
	c := l.Config()
	c.Archive = ArchiveConfig{Exists: true, End: 2}
	l.SetConfig(c)
	resume, ok := l.Compactor().Pause()
	if stats := cleanLogAt(t, l, fixture.BaseTime); !ok || stats.To != 0 {
		t.Fatalf("paused: %v, and compacted up to %d", ok, stats.To)
	}
	resume()
	_, err := l.Compactor().Run(t.Context(), CompactOptions{
		Now: fixture.BaseTime, MaxBytes: 1 << 20, Throttle: func(context.Context, int64) error {
			if _, ok := l.Compactor().Pause(); ok {
				return errors.New("a pass that is under way was paused")
			}
			return nil
		},
	})
	got := fmt.Sprint(logtest.MustConsume(t, l))
	if err != nil || got != "[1:k=b 2:k= 3:k=c]" || l.Compactor().CompactedUpTo() != 2 {
		t.Errorf("%s, reach %d: %v", got, l.Compactor().CompactedUpTo(), err)
	}
}

// archivedState returns the state that an archive's catalog has for a log with these batches.
func archivedState(start int64, batches []batch.Batch) ArchivedState {
	epochs, ps := &epochList{last: -1}, producer.NewState(100)
	for _, b := range batches {
		epochs = epochs.withEpochAt(b.LeaderEpoch(), b.BaseOffset())
		if m, ok := producer.ParseMarker(b); ok {
			ps.ApplyMarker(m, fixture.BaseTime.UnixMilli())
		} else {
			ps.ApplyBatch(b, fixture.BaseTime.UnixMilli())
		}
	}
	end := batches[len(batches)-1].NextOffset()
	return ArchivedState{Start: start, End: end, Epochs: epochs.starts, Producers: producer.EncodeSnapshot(ps)}
}

// Offload archives the log up to some committed offset, and applies local retention.
func (x *logMachine) Offload(t *rapid.T) {
	end := rapid.Int64Range(0, x.m.hw).Draw(t, "archived")
	if err := retainWith(x.log, archivedTo(x.log, end)); err != nil {
		t.Fatalf("offload: %v", err)
	}
	if local := x.log.LocalStart(); local > max(end, x.m.start, x.m.local) {
		t.Fatalf("local start %d above the archive's end %d", local, end)
	} else if local > x.m.start {
		x.m.local = local
	}
}

// RestartAfterArchive restarts the log after an archive that is ahead of it.
func (x *logMachine) RestartAfterArchive(t *rapid.T) {
	x.m.epoch += rapid.Int32Range(0, 1).Draw(t, "epochs")
	x.m.batches = append(x.m.batches, fixture.BatchSpec{N: 3, At: x.m.end, Leader: x.m.epoch}.Build())
	a := archivedState(x.m.start, x.m.batches)
	if err := x.log.RestartAfterArchive(fixture.AnyEpoch, a); err != nil {
		t.Fatalf("restart: %v", err)
	}
	x.m.end, x.m.hw, x.m.local = a.End, a.End, a.End
}

func TestTieredLogEqualsItsModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		x := &logMachine{fs: fixture.NewDisk(1), now: fixture.BaseTime, opt: func(o *Options) { o.GapsTracked = true }}
		x.open(t)
		t.Repeat(map[string]func(*rapid.T){
			"append": x.Append, "copy": x.AppendAsFollower, "truncate": x.Truncate, "watermark": x.Watermark,
			"deleteRecords": x.DeleteRecords, "offload": x.Offload, "skip": x.RestartAfterArchive, "restart": x.Restart,
			"kill": x.Kill, "truncateAll": x.TruncateAll, "": x.Check,
		})
	})
}

// grow appends batches of several producers, with transactions that stay open for some segments.
func (h *history) grow(l *Log, r *rand.Rand, n int) (err error) {
	for i := 1; i <= n && err == nil; i++ {
		if err = h.append(l, h.nextBatch(r)); err == nil && i%13 == 0 {
			err = h.mark(l, r.IntN(2) == 0)
		}
	}
	return err
}

// atEveryOperation prepares a log and then crashes in step, at each operation that changes the
// disk. It passes the recovered log to check, and whether step had returned.
func atEveryOperation(t *testing.T, prepare, step func(*history, *Log) error, check func(*history, *Log, bool) error) {
	t.Helper()
	for _, power := range []bool{false, true} {
		for n, done := 1, false; !done; n++ {
			mem := fixture.NewDisk(uint64(n))
			faulty, h := vfs.NewFaulty(mem), &history{seqs: map[int64]int32{}}
			l := openTest(t, faulty, h.applyOptions)
			if err := prepare(h, l); err != nil {
				t.Fatal(err)
			}
			faulty.CrashAt(n, vfs.MutatingOpKinds()...)
			if done = step(h, l) == nil && !faulty.Crashed(); !done && !faulty.Crashed() {
				t.Fatalf("operation %d: the step fails by itself", n)
			}
			mem.KillProcess()
			if power {
				mem.PowerLoss()
			}
			l, err := tryOpen(mem, h.applyOptions, func(o *Options) { o.SameBoot = !power })
			if err == nil {
				err = check(h, l, done)
			}
			if err != nil {
				t.Fatalf("crash at operation %d, power cut %v: %v", n, power, err)
			}
		}
	}
}

func offloadTo(l *Log, end int64) error {
	l.SetHighWatermark(end)
	return retainWith(l, archivedTo(l, end))
}

// The log has archived offsets already, and records that are not synced.
func offloadedOnce(h *history, l *Log) error {
	r := rand.New(rand.NewPCG(1, 2))
	return errors.Join(h.grow(l, r, 12), offloadTo(l, l.End()/2), h.grow(l, r, 16))
}

func TestCrashAtEveryOperationOfLocalRetention(t *testing.T) {
	step := func(_ *history, l *Log) error { return offloadTo(l, l.End()) }
	atEveryOperation(t, offloadedOnce, step, func(h *history, l *Log, done bool) error {
		if end := h.batches[len(h.batches)-1].NextOffset(); done && l.LocalStart() != end {
			return fmt.Errorf("local start %d, want %d", l.LocalStart(), end)
		}
		return h.check(l)
	})
}

// After the crash, the log either continues the archive, with all its state, or is a prefix of the
// old log.
func TestCrashAtEveryOperationOfARestartAfterTheArchive(t *testing.T) {
	ahead := &history{seqs: map[int64]int32{}}
	leader := openTest(t, fixture.NewDisk(1))
	r := rand.New(rand.NewPCG(3, 4))
	if err := errors.Join(offloadedOnce(ahead, leader), ahead.grow(leader, r, 12)); err != nil {
		t.Fatal(err)
	}
	a := archivedState(0, ahead.batches)
	if leader.txns.Load().FirstUnstableOffset() < 0 {
		t.Fatal("no transaction is open at the archive's end")
	}
	step := func(_ *history, l *Log) error { return l.RestartAfterArchive(fixture.AnyEpoch, a) }
	atEveryOperation(t, offloadedOnce, step, func(h *history, l *Log, done bool) error {
		if done || l.End() == a.End {
			if l.LocalStart() != a.End || l.LastEpoch() != leader.LastEpoch() || l.StableOffset() >= a.End {
				return fmt.Errorf("local start %d, epoch %d, stable offset %d",
					l.LocalStart(), l.LastEpoch(), l.StableOffset())
			}
			h = ahead
		}
		return h.check(l)
	})
}
