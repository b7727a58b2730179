package commitlog

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
)

const oneDay = 24 * time.Hour

// backfill is a log with the default retention of seven days. Its clock starts at fixture.BaseTime.
type backfill struct {
	*Log
	t       *testing.T
	disk    vfs.FS
	options []func(*Options)
	now     time.Time
}

func newBackfill(t *testing.T, disk vfs.FS, options ...func(*Options)) *backfill {
	b := &backfill{t: t, disk: disk, now: fixture.BaseTime}
	b.options = append([]func(*Options){func(o *Options) {
		o.Config.RetentionAge, o.Wall = 7*oneDay, func() time.Time { return b.now }
	}}, options...)
	b.Log = openTest(t, disk, b.options...)
	t.Cleanup(func() { b.CloseWithoutSync() })
	return b
}

// write commits n records with month-old timestamps. Three of them fill a segment.
func (b *backfill) write(n int) {
	for range n {
		mustAppend(b.t, b.Log, fixture.BatchSpec{Size: 1200, Time: fixture.BaseTime.Add(-30 * oneDay).UnixMilli()})
	}
	b.SetHighWatermark(b.End())
}

func (b *backfill) restart() {
	b.Log = openTest(b.t, b.disk, append(b.options, afterCleanShutdown(mustClose(b.t, b.Log)))...)
}

// wantStart applies retention at the given time after fixture.BaseTime.
func (b *backfill) wantStart(after time.Duration, want int64) {
	b.t.Helper()
	b.now = fixture.BaseTime.Add(after)
	if err := b.ApplyRetention(b.now); err != nil || b.Start() != want || b.CleanupBlocker() != nil {
		b.t.Fatalf("after %v the start is %d, want %d; blockage %+v, %v", after, b.Start(), want, b.CleanupBlocker(), err)
	}
}

func TestOldTimestampsAreRetainedForTheGracePeriod(t *testing.T) {
	for retention, period := range map[time.Duration]time.Duration{7 * oneDay: oneDay, time.Hour: time.Hour} {
		b := newBackfill(t, fixture.NewDisk(1), with(func(c *Config) { c.RetentionAge = retention }))
		b.write(6)
		b.now = fixture.BaseTime.Add(10 * time.Minute)
		b.write(2)
		b.wantStart(period-time.Millisecond, 0)
		b.wantStart(period, 6)
		b.wantStart(period+10*time.Minute, 8)
	}
}

func TestSizeLimitAndTrimIgnoreTheGracePeriod(t *testing.T) {
	b := newBackfill(t, fixture.NewDisk(1), with(func(c *Config) { c.RetentionBytes = 5000 }))
	b.write(10)
	b.wantStart(0, 6)
	if err := b.AdvanceStartOffset(10); err != nil {
		t.Fatal(err)
	}
	b.wantStart(0, 10)
	if b.Size() != 0 {
		t.Errorf("%d bytes are left after the trim", b.Size())
	}
}

func TestRetentionEstimateIgnoresFollowerGracePeriod(t *testing.T) {
	b := newBackfill(t, fixture.NewDisk(1))
	b.write(4)
	b.wantStart(time.Hour, 0)
	if retained, err := b.StartState().RetentionKeepsAny(0, 4, 4); retained || err != nil {
		t.Errorf("the deletion by a leader that wrote earlier would be reported as a loss: %t, %v", retained, err)
	}
}

func TestGracePeriodIgnoresTheClockOfTheFileSystem(t *testing.T) {
	for _, skew := range []time.Duration{-365 * oneDay, 365 * oneDay} {
		for _, restarts := range []bool{false, true} {
			disk := fixture.NewDisk(1)
			disk.SetClock(func() time.Time { return fixture.BaseTime.Add(skew) })
			b := newBackfill(t, disk)
			b.write(5)
			if restarts {
				b.restart()
			}
			b.wantStart(oneDay-time.Second, 0)
			b.wantStart(oneDay, 5)
		}
	}
}

func TestWriteTimesInTheFutureDelayRetentionOnlyOnce(t *testing.T) {
	b := newBackfill(t, fixture.NewDisk(1))
	b.now = fixture.BaseTime.Add(365 * oneDay)
	b.write(8)
	b.wantStart(0, 0)
	b.wantStart(oneDay-time.Second, 0)
	b.wantStart(oneDay, 8)
}

// A real file system updates the modification time when a file is resized.
func TestRestartAndMoveDoNotRenewTheGracePeriod(t *testing.T) {
	root := t.TempDir()
	b := newBackfill(t, vfs.OS(), func(o *Options) { o.Dir, o.Config.Preallocate = filepath.Join(root, "t-0"), true })
	b.write(5)
	b.wantStart(time.Hour, 0)
	b.restart()
	b.wantStart(2*time.Hour, 0)
	to := filepath.Join(root, "moved")
	if err := b.disk.MkdirAll(to, 0o755); err != nil {
		t.Fatal(err)
	}
	m := b.StartLogDirMove(b.disk, to)
	err := m.Complete(t.Context(), Options{FS: b.disk, Dir: to}, func() error { return nil })
	m.Close()
	if err != nil {
		t.Fatal(err)
	}
	b.wantStart(oneDay-time.Second, 0)
	b.wantStart(oneDay, 5)
}

func TestCompactionDoesNotRenewTheGracePeriod(t *testing.T) {
	b := newBackfill(t, fixture.NewDisk(1), with(compacting), with(func(c *Config) { c.Delete = true }))
	for i, key := range []string{"a", "b", "c"} {
		b.now = fixture.BaseTime.Add(time.Duration(i) * time.Hour)
		records := []fixture.KV{{Key: key, Value: "replaced"}, {Key: key, Value: "v"}}
		putBatch(t, b.Log, fixture.KVBatch{Records: records, Time: fixture.BaseTime.Add(-30 * oneDay)})
		cleanLogAt(t, b.Log, b.now)
	}
	b.wantStart(oneDay-time.Second, 0)
	wantSeen(t, b.Log, "1:a=v", "3:b=v", "5:c=v")
	b.wantStart(oneDay, 2)
	b.wantStart(oneDay+2*time.Hour, 6)
}
