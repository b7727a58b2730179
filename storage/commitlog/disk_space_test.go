package commitlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func TestDiskReserveIsDividedByWritePurpose(t *testing.T) {
	data := fixture.BatchSpec{}.Build
	marker := fixture.EndTxnMarker(1, 0, true, 1)
	marker.SetBaseOffset(1)
	produce := func(l *Log) error { _, err := l.Append(data(), inEpoch(0)); return err }
	for name, c := range map[string]struct {
		leaves int64 // MiB, of 60
		write  func(l *Log) error
	}{
		"producer": {60, produce},
		"mirror":   {60, func(l *Log) error { _, _, err := l.AppendIngested(5, data()); return err }},
		"follower": {40, func(l *Log) error { _, err := l.AppendAsInSyncFollower(5, data()); return err }},
		"lagging":  {40, func(l *Log) error { _, err := l.AppendAsFollower(5, slices.Concat(data(), marker)); return err }},
		"ending":   {30, func(l *Log) error { _, err := l.AppendAsInSyncFollower(5, slices.Concat(data(), marker)); return err }},
		"marker":   {15, func(l *Log) error { _, err := l.Append(fixture.EndTxnMarker(1, 0, true, 1), markerIn(0)); return err }},
		"group":    {15, produce},
	} {
		var space DiskSpace
		l := openTest(t, fixture.NewDisk(1), func(o *Options) { o.Space, o.Config.Internal = &space, name == "group" })
		space.SetMeasurement(1200<<20, (c.leaves-1)<<20, 60<<20)
		if err := c.write(l); !errors.As(err, new(*files.FullError)) {
			t.Errorf("%s beyond its part: %v", name, err)
		}
		space.SetMeasurement(1200<<20, (c.leaves+4)<<20, 60<<20)
		if err := c.write(l); err != nil {
			t.Errorf("%s within its part: %v", name, err)
		}
	}
}

func TestSegmentSizeIsCappedByDiskSizeAndRetention(t *testing.T) {
	for _, c := range []struct{ setting, retention, disk, log, want int64 }{ // MiB
		{1024, -1, 0, 0, 1024},
		{1024, -1, 4 << 20, 0, 1024},
		{1024, -1, 20 << 10, 5000, 128},
		{1024, -1, 20 << 10, 100, 25},
		{1024, -1, 20 << 10, 0, 8},
		{64, -1, 640, 300, 4},
		{64, 40, 20 << 10, 0, 64},
		{1024, 40, 0, 40, 10},
		{1024, 0, 0, 1600, 100},
	} {
		config := Config{SegmentBytes: int32(c.setting << 20), RetentionBytes: c.retention << 20, Delete: true}
		if got := config.segmentBytes(c.disk<<20, c.log<<20); got != c.want<<20 {
			t.Errorf("%+v: %d bytes", c, got)
		}
	}
}

func largeValues(n int, key func(i int) string) (records []fixture.KV) {
	for i := range n {
		records = append(records, fixture.KV{Key: key(i), Value: strings.Repeat("v", 1000)})
	}
	return records
}

func TestCompactionWritesNothingIfNothingIsRemoved(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting), with(func(c *Config) { c.SegmentBytes = 1 << 20 }))
	putAll(t, l, largeValues(600, func(i int) string { return fmt.Sprint(i) })...)
	if stats := cleanLogAt(t, l, fixture.BaseTime); stats.Written > 0 || stats.To != 600 {
		t.Errorf("%+v", stats)
	}
}

// The first segment is too large to be rewritten. Superseded records in later segments are still
// removed, but the tombstone for one of its records is kept.
func TestCompactionSkipsSegmentsThatDoNotFitOnDisk(t *testing.T) {
	disk, space := fixture.NewDisk(1), new(DiskSpace)
	l := openTest(t, disk, with(compacting), func(o *Options) { o.Space, o.Config.SegmentBytes = space, 1<<20 })
	putAll(t, l, largeValues(200, func(i int) string { return fmt.Sprint(i) })...)
	cleanLogAt(t, l, fixture.BaseTime)
	putAll(t, l, fixture.KV{Key: "0"})
	putAll(t, l, largeValues(50, func(int) string { return "hot" })...)
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	total, free, _ := disk.Space("/")
	disk.SetCapacity(total - free + 20_000)
	space.SetMeasurement(total-free+20_000, 20_000, 30_000)
	later := fixture.BaseTime.Add(9 * time.Hour)
	for _, now := range []time.Time{fixture.BaseTime, later} {
		stats, err := l.compactor.Run(t.Context(), CompactOptions{Now: now, MaxBytes: 1 << 20})
		n := len(logtest.MustConsume(t, l))
		if !errors.As(err, new(*files.FullError)) || stats.Written > 2000 || n != 202 || l.trash.HasFiles() {
			t.Fatalf("%d records are left after %+v: %v", n, stats, err)
		}
	}
	disk.SetCapacity(total)
	cleanLogAt(t, l, later)
	if got := logtest.MustConsume(t, l); len(got) != 201 || got[0].Offset != 1 {
		t.Errorf("with room, %d records are left from offset %d on", len(got), got[0].Offset)
	}
}

func TestCompactionRunsEarlyOnlyIfDiskIsRunningOutOfSpace(t *testing.T) {
	for name, c := range map[string]struct {
		freeMiB, writtenMiB int
		ago                 time.Duration
		want                float64
	}{
		"a backfill on a disk that is 90 % full": {102, 500, 0, 0},
		"few writes close to the reserve":        {55, 1, 0, 0},
		"many writes close to the reserve":       {55, 10, 0, 1},
		"which have ended":                       {55, 10, time.Minute, 0},
		"a full disk":                            {49, 0, time.Minute, 1},
	} {
		var space DiskSpace
		l := openTest(t, fixture.NewDisk(1), func(o *Options) {
			o.Space, o.Config = &space, Config{Compact: true, MinDirtyRatio: 1}
		})
		putAll(t, l, largeValues(50, func(int) string { return "hot" })...)
		l.SetHighWatermark(l.End())
		space.RecordWrite(c.writtenMiB << 20)
		space.DecayWriteRate(c.ago)
		space.SetMeasurement(1<<30, int64(c.freeMiB)<<20, 50<<20)
		if need, _, err := l.compactor.Urgency(fixture.BaseTime); err != nil || need != c.want {
			t.Errorf("%s: the need is %v: %v", name, need, err)
		}
	}
}
