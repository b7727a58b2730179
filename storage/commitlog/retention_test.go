package commitlog

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
	"github.com/karstlog/karst/storage/producer"
)

// The active segment is rolled by time and then deleted; deletion stops at the high watermark, and
// unlinks after a delay.
func TestRetention(t *testing.T) {
	day := 24 * time.Hour
	var wall time.Time
	fill := func(t *testing.T, l *Log, n int, at time.Time) {
		wall = at
		for range n {
			b := fixture.BatchSpec{Size: 1200, Time: at.UnixMilli()}.Build()
			if _, err := l.Append(b, AppendOptions{Now: at}); err != nil {
				t.Fatal(err)
			}
		}
	}
	tests := []struct {
		name   string
		config func(*Config)
		do     func(*testing.T, *Log)
		hw     int64
		start  int64
		left   int // segments
	}{
		{"nothing is too old", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) { fill(t, l, 9, fixture.BaseTime) }, 9, 0, 3},
		{"older than retention.ms", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 6, fixture.BaseTime.Add(-2*day))
			fill(t, l, 6, fixture.BaseTime)
		}, 12, 6, 2},
		{"the active segment too, after a roll", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 8, fixture.BaseTime.Add(-2*day))
		}, 8, 8, 1},
		{"nothing above the high watermark", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 8, fixture.BaseTime.Add(-2*day))
		}, 5, 3, 2},
		{"retention.bytes leaves at least that", func(c *Config) { c.RetentionBytes = 5000 }, func(t *testing.T, l *Log) {
			fill(t, l, 10, fixture.BaseTime)
		}, 10, 6, 2},
		{"retention.bytes never takes the active segment", func(c *Config) { c.RetentionBytes = 0 }, func(t *testing.T, l *Log) {
			fill(t, l, 10, fixture.BaseTime)
		}, 10, 9, 1},
		{"not without the policy", func(c *Config) { c.RetentionBytes, c.Delete = 0, false }, func(t *testing.T, l *Log) {
			fill(t, l, 10, fixture.BaseTime)
		}, 10, 0, 4},
		{"a timestamp in the future counts as the last write", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			for range 3 {
				mustAppend(t, l, fixture.BatchSpec{Size: 1200, Time: fixture.BaseTime.Add(1000 * day).UnixMilli()})
			}
			fill(t, l, 1, fixture.BaseTime)
		}, 4, 0, 2},
		{"below the log start", func(c *Config) {}, func(t *testing.T, l *Log) {
			fill(t, l, 10, fixture.BaseTime)
			l.SetHighWatermark(10)
			if err := l.AdvanceStartOffset(7); err != nil {
				t.Fatal(err)
			}
		}, 10, 7, 2},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			disk := fixture.NewDisk(1)
			wall = fixture.BaseTime
			l := openTest(t, disk, with(tt.config), with(func(c *Config) { c.SegmentAge = 10000 * day }),
				func(o *Options) { o.Wall = func() time.Time { return wall } })
			tt.do(t, l)
			l.SetHighWatermark(tt.hw)
			wall = fixture.BaseTime
			if err := l.ApplyRetention(wall); err != nil {
				t.Fatal(err)
			}
			if l.Start() != tt.start || len(l.Segments()) != tt.left {
				t.Fatalf("start %d, %d segments; want %d, %d", l.Start(), len(l.Segments()), tt.start, tt.left)
			}
			if got := logtest.ReadAll(t, l, l.Start()); int64(len(got)) != l.End()-l.Start() {
				t.Fatalf("%d batches left", len(got))
			}
			size := int64(0)
			for _, s := range l.Segments() {
				size += s.Size
			}
			if l.Size() != size {
				t.Fatalf("size %d, segments have %d", l.Size(), size)
			}
		})
	}
}

func TestDeletedFilesAreUnlinkedAfterDelay(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(func(c *Config) { c.RetentionBytes, c.FileDeleteDelay = 0, time.Minute }))
	for range 10 {
		mustAppend(t, l, fixture.BatchSpec{Size: 1200})
	}
	l.SetHighWatermark(10)
	count := func(suffix string) (n int) {
		for _, name := range logtest.ListFiles(t, disk) {
			if strings.HasSuffix(name, suffix) {
				n++
			}
		}
		return n
	}
	for _, step := range []struct {
		at   time.Duration
		left bool
	}{{0, true}, {59 * time.Second, true}, {time.Minute, false}} {
		if err := l.ApplyRetention(fixture.BaseTime.Add(step.at)); err != nil {
			t.Fatal(err)
		}
		if n := count(files.SuffixDeleted); (n > 0) != step.left {
			t.Fatalf("after %v: %d files wait", step.at, n)
		}
	}
	if n := count(files.SuffixLog); n != 1 {
		t.Fatalf("%d logs", n)
	}
}

func TestSegmentRolling(t *testing.T) {
	tests := []struct {
		name   string
		config func(*Config)
		second fixture.BatchSpec
		at     time.Duration
		rolled bool
	}{
		{"fits", func(c *Config) {}, fixture.BatchSpec{}, 0, false},
		{"too large", func(c *Config) {}, fixture.BatchSpec{Size: 4000}, 0, true},
		{
			"old by record time", func(c *Config) { c.SegmentAge = time.Hour },
			fixture.BatchSpec{Time: fixture.BaseTime.Add(time.Hour+2).UnixMilli() + 1},
			0, true,
		},
		{"young by record time, old by the clock", func(c *Config) { c.SegmentAge = time.Hour }, fixture.BatchSpec{}, 2 * time.Hour, false},
		{"old by the clock, without timestamps", func(c *Config) { c.SegmentAge = time.Hour }, fixture.BatchSpec{Time: -1}, 2 * time.Hour, true},
		{
			"jitter makes it earlier", func(c *Config) { c.SegmentAge, c.SegmentJitter = time.Hour, time.Hour },
			fixture.BatchSpec{Time: fixture.BaseTime.Add(time.Hour).UnixMilli()},
			0, true,
		},
		{"index full", func(c *Config) { c.SegmentIndexBytes = 4 }, fixture.BatchSpec{}, 0, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := openTest(t, fixture.NewDisk(1), with(tt.config))
			mustAppend(t, l, fixture.BatchSpec{})
			if _, err := l.Append(tt.second.Build(), AppendOptions{Now: fixture.BaseTime.Add(tt.at)}); err != nil {
				t.Fatal(err)
			}
			if got := len(l.Segments()) == 2; got != tt.rolled {
				t.Fatalf("%d segments", len(l.Segments()))
			}
		})
	}
	t.Run("by Tend", func(t *testing.T) {
		l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.SegmentAge = time.Hour }))
		mustAppend(t, l, fixture.BatchSpec{})
		for _, want := range []int{1, 2, 2} {
			if err := l.ApplyRetention(fixture.BaseTime.Add(time.Duration(want) * 59 * time.Minute)); err != nil || len(l.Segments()) != want {
				t.Fatalf("%d segments, want %d; %v", len(l.Segments()), want, err)
			}
		}
	})
}

// The disk has no space for the epoch file. The log stays online and readable, the recovery point
// does not advance, and a crash loses nothing.
func TestFullDiskDuringEpochFileWriteKeepsLogOnline(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	mustAppend(t, l, fixture.BatchSpec{})
	room := func(bytes int64) {
		total, free, _ := disk.Space("/")
		disk.SetCapacity(total - free + bytes)
	}
	served := func(l *Log) {
		t.Helper()
		s, err := l.Read(ReadOptions{From: 0, Before: noLimit, MaxBytes: 1 << 20})
		if err != nil || s.Len() == 0 {
			t.Fatalf("read %d bytes: %v", s.Len(), err)
		}
		s.Release()
	}
	room(0)
	for range 2 {
		if err := l.Sync(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("sync on a full disk: %v", err)
		}
		served(l)
		if p := l.SyncedEnd(); p != 0 || l.OldestUnsynced().IsZero() {
			t.Fatalf("recovery point %d, unsynced since %v", p, l.OldestUnsynced())
		}
	}
	l.CloseWithoutSync()
	l = openTest(t, disk)
	served(l)
	if p := l.SyncedEnd(); p != 0 || l.End() != 1 {
		t.Fatalf("opened on a full disk: recovery point %d, end %d", p, l.End())
	}
	if err := l.TruncateFully(fixture.AnyEpoch, 1); err != nil {
		t.Fatalf("cut on a full disk: %v", err)
	}
	room(1 << 20)
	mustAppend(t, l, fixture.BatchSpec{})
	if err := l.Sync(); err != nil || l.SyncedEnd() != 2 {
		t.Fatalf("sync with room again: %v, recovery point %d", err, l.SyncedEnd())
	}
	if es, err := files.ReadEpochFile(disk, fixture.PartitionDir+"/"+files.EpochFile); err != nil || len(es) != 1 || es[0].Start != 1 {
		t.Fatalf("epoch file: %v, %v", es, err)
	}
}

// The disk fills up during an append. The batch is rejected and removed. Once there is space, the
// log continues without a restart, and nothing is lost or duplicated.
func TestAppendFailsOnFullDiskAndResumes(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	total, free, _ := disk.Space("/")
	disk.SetCapacity(total - free + 500)
	_, err := l.Append(fixture.BatchSpec{Size: 1000}.Build(), inEpoch(0))
	if full := new(files.FullError); !errors.As(err, &full) || !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("append to a full disk: %v", err)
	}
	if i, _ := disk.Stat(fixture.PartitionDir + "/" + files.SegmentName(0) + files.SuffixLog); i.Size() != l.Size() || l.End() != 1 {
		t.Fatalf("file has %d bytes, log %d", i.Size(), l.Size())
	}
	disk.SetCapacity(1 << 30)
	mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	if got := logtest.BaseOffsets(logtest.ReadAll(t, l, 0)); len(got) != 2 {
		t.Fatal(got)
	}
}

func TestAppendsAreRejectedAtDiskReserve(t *testing.T) {
	space := new(DiskSpace)
	l := openTest(t, fixture.NewDisk(1), func(o *Options) { o.Space = space })
	mustAppend(t, l, fixture.IdempotentSpec(0, 0, 1))
	space.SetMeasurement(1<<30, 1<<20, 50<<20)
	if _, err := l.Append(fixture.IdempotentSpec(0, 1, 1).Build(), inEpoch(0)); !errors.As(err, new(*files.FullError)) {
		t.Fatalf("%v", err)
	}
	if _, err := l.AppendAsFollower(fixture.AnyEpoch, fixture.BatchSpec{At: 1}.Build()); !errors.As(err, new(*files.FullError)) {
		t.Fatalf("%v", err)
	}
	if a, err := l.Append(fixture.IdempotentSpec(0, 0, 1).Build(), inEpoch(0)); err != nil || !a.Duplicate {
		t.Fatalf("a retry needs no room: %+v, %v", a, err)
	}
	next := fixture.IdempotentSpec(0, 2, 1).Build()
	if _, err := l.Append(next, inEpoch(0)); !errors.As(err, new(*files.FullError)) {
		t.Fatalf("the batch after a refused one: %v", err)
	}
	space.SetMeasurement(1<<30, 100<<20, 50<<20)
	if _, err := l.Append(next, inEpoch(0)); !errors.As(err, new(*producer.OutOfOrderSequenceError)) {
		t.Fatalf("a gap on a disk with room: %v", err)
	}
	mustAppend(t, l, fixture.IdempotentSpec(0, 1, 1))
}

// A sync fails once. All later calls are rejected, the log directory is notified once, and no
// second sync is attempted, although it would succeed.
func TestFailedSyncIsNeverRetried(t *testing.T) {
	faulty := vfs.NewFaulty(fixture.NewDisk(1))
	var reported []error
	synced := int64(-1)
	l := openTest(t, faulty, func(o *Options) {
		o.OnOffline = func(err error) { reported = append(reported, err) }
		o.OnSynced = func(_ *Log, end int64) { synced = end }
	})
	mustAppend(t, l, fixture.BatchSpec{})
	if err := l.Sync(); err != nil || synced != 1 {
		t.Fatal(err, synced)
	}
	mustAppend(t, l, fixture.BatchSpec{})
	faulty.FailNth(1, syscall.EIO, vfs.OpSync)
	before := faulty.OpCount(vfs.OpSync)
	for range 3 {
		if err := l.Sync(); !errors.As(err, new(*files.OfflineError)) || !errors.Is(err, syscall.EIO) {
			t.Fatalf("sync: %v", err)
		}
	}
	if n := faulty.OpCount(vfs.OpSync) - before; n != 1 {
		t.Fatalf("%d syncs", n)
	}
	if _, err := l.Append(fixture.BatchSpec{}.Build(), inEpoch(0)); !errors.As(err, new(*files.OfflineError)) {
		t.Fatalf("append: %v", err)
	}
	if _, err := l.Read(ReadOptions{}); !errors.As(err, new(*files.OfflineError)) {
		t.Fatalf("read: %v", err)
	}
	if err := l.Close(); err == nil || len(reported) != 1 || synced != 1 || l.SyncedEnd() != 1 {
		t.Fatalf("close %v, told %v, synced %d", err, reported, synced)
	}
}

// The age of an unsynced record is bounded.
func TestFlushSettings(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.FlushMessages = 3; c.FlushInterval = time.Minute }))
	for want := range []int{0, 1, 2, 3} {
		if a := mustAppend(t, l, fixture.BatchSpec{}); a.End%3 == 0 && l.SyncedEnd() != a.End {
			t.Fatalf("append %d: synced %d", want, l.SyncedEnd())
		}
	}
	if l.SyncedEnd() != 3 || !l.OldestUnsynced().Equal(fixture.BaseTime) {
		t.Fatalf("synced %d, oldest %v", l.SyncedEnd(), l.OldestUnsynced())
	}
	for _, step := range []struct {
		after time.Duration
		want  int64
	}{{59 * time.Second, 3}, {time.Minute, 4}} {
		if err := l.ApplyRetention(fixture.BaseTime.Add(step.after)); err != nil || l.SyncedEnd() != step.want {
			t.Fatalf("%v: synced %d, %v", step.after, l.SyncedEnd(), err)
		}
	}
	if !l.OldestUnsynced().IsZero() {
		t.Fatal("something unsynced")
	}
}

func TestPreallocatedSegmentIsTrimmed(t *testing.T) {
	disk := fixture.NewDisk(1)
	pre := with(func(c *Config) { c.Preallocate = true })
	size := func() int64 {
		i, err := disk.Stat(fixture.PartitionDir + "/" + files.SegmentName(0) + files.SuffixLog)
		if err != nil {
			t.Fatal(err)
		}
		return i.Size()
	}
	l := openTest(t, disk, pre)
	mustAppend(t, l, fixture.BatchSpec{Size: 100})
	if size() != 4096 {
		t.Fatalf("%d bytes", size())
	}
	disk.KillProcess()
	l = openTest(t, disk, pre)
	if l.End() != 1 || len(logtest.ReadAll(t, l, 0)) != 1 {
		t.Fatalf("ends at %d after a crash", l.End())
	}
	e := mustClose(t, l)
	if size() != e.Size {
		t.Fatalf("%d bytes after a clean stop, want %d", size(), e.Size)
	}
}

func TestSegmentTooSmall(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	if _, err := l.Append(fixture.BatchSpec{Size: 5000}.Build(), inEpoch(0)); !errors.As(err, new(*SegmentTooSmallError)) {
		t.Fatal(err)
	}
}

func TestRetentionKeepsConcurrentlyAppendedRecord(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, with(func(c *Config) { c.RetentionAge = time.Hour }))
	mustAppend(t, l, fixture.BatchSpec{Time: -1}) // without a timestamp retention asks for the file's age
	l.SetHighWatermark(1)
	if err := l.ApplyRetention(fixture.BaseTime); err != nil { // it saves the write time under the append lock
		t.Fatal(err)
	}
	later := fixture.BaseTime.Add(2 * time.Hour)
	disk.SetHook(func(vfs.Op) *vfs.Fault {
		disk.ClearFaults()
		mustAppend(t, l, fixture.BatchSpec{Time: later.UnixMilli()})
		return nil
	})
	if err := l.ApplyRetention(later); err != nil || l.End() != 2 || l.Start() > 1 {
		t.Errorf("log is %d-%d, %v", l.Start(), l.End(), err)
	}
}

func TestOldTimestampsDoNotRollSegments(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	for i := range 10 {
		now := fixture.BaseTime.Add(time.Duration(i) * time.Minute)
		mustAppend(t, l, fixture.BatchSpec{Time: now.AddDate(-1, 0, 0).UnixMilli()})
		if err := l.ApplyRetention(now); err != nil || len(l.Segments()) != 1 {
			t.Fatalf("%d segments, %v", len(l.Segments()), err)
		}
	}
}
