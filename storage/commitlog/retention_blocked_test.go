package commitlog

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/storage/internal/fixture"
)

// The log reports what keeps it larger than its settings allow, how many bytes are affected, and
// when they will be deleted.
func TestCleanupBlockerReportsReasonAndSize(t *testing.T) {
	const day = 24 * time.Hour
	fill := func(t *testing.T, l *Log, n int, stamp time.Time) {
		for range n {
			mustAppend(t, l, fixture.BatchSpec{Size: 1200, Time: stamp.UnixMilli()})
		}
	}
	now := fixture.BaseTime // files have this time
	for _, tt := range []struct {
		name   string
		config func(*Config)
		do     func(*testing.T, *Log)
		apply  time.Time
		want   *CleanupBlocker
	}{
		{"nothing", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 9, now)
			l.SetHighWatermark(9)
		}, now.Add(time.Hour), nil},
		{"nothing, by what time has deleted", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 9, now)
			l.SetHighWatermark(9)
		}, now.Add(3 * day), nil},
		{"timestamps that lay ahead", func(c *Config) { c.RetentionAge = 2 * day }, func(t *testing.T, l *Log) {
			fill(t, l, 3, now.Add(day))
			fill(t, l, 6, now)
			l.SetHighWatermark(9)
		}, now.Add(2*day + time.Hour), &CleanupBlocker{Reason: BlockedByTimestamps, From: 0, To: 9, Until: now.Add(3 * day)}},
		{"followers", func(c *Config) { c.RetentionAge = day }, func(t *testing.T, l *Log) {
			fill(t, l, 9, now)
			l.SetHighWatermark(4)
		}, now.Add(2 * day), &CleanupBlocker{Reason: BlockedByReplicas, From: 3, To: 9}},
		{"followers, by size", func(c *Config) { c.RetentionBytes = 1000 }, func(t *testing.T, l *Log) {
			fill(t, l, 9, now)
		}, now, &CleanupBlocker{Reason: BlockedByReplicas, From: 0, To: 6}},
		{"an open transaction", func(c *Config) { c.Delete, c.Compact = false, true }, func(t *testing.T, l *Log) {
			fill(t, l, 3, now)
			mustAppend(t, l, fixture.BatchSpec{Size: 10, Idempotent: true, PID: 7, Txn: true})
			fill(t, l, 9, now)
			l.SetHighWatermark(13)
		}, now.Add(2 * time.Hour), &CleanupBlocker{Reason: BlockedByTransaction, From: 3, To: 10}},
		{"an open transaction that is young", func(c *Config) { c.Delete, c.Compact = false, true }, func(t *testing.T, l *Log) {
			mustAppend(t, l, fixture.BatchSpec{Size: 10, Idempotent: true, PID: 7, Txn: true})
			fill(t, l, 9, now)
			l.SetHighWatermark(10)
		}, now.Add(time.Minute), nil},
		{"a cleaner that fails", func(c *Config) { c.Delete, c.Compact = false, true }, func(t *testing.T, l *Log) {
			fill(t, l, 3, now)
			err := errors.New("no")
			l.compactor.failure.Store(&err)
		}, now, &CleanupBlocker{Reason: BlockedByFailure, From: 0, To: 3}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := openTest(t, fixture.NewDisk(1), with(tt.config), with(func(c *Config) { c.SegmentAge = 10000 * day }))
			tt.do(t, l)
			if err := l.ApplyRetention(tt.apply); err != nil {
				t.Fatal(err)
			}
			got := l.CleanupBlocker()
			if (got == nil) != (tt.want == nil) {
				t.Fatalf("%+v, want %+v", got, tt.want)
			}
			if got == nil {
				return
			}
			if got.Reason != tt.want.Reason || got.From != tt.want.From || got.To != tt.want.To || got.Bytes < 1000 ||
				got.Until.UnixMilli()/1000 != tt.want.Until.UnixMilli()/1000 {
				t.Errorf("%+v, want %+v", got, tt.want)
			}
			if tt.want.Reason == BlockedByTimestamps {
				if err := l.ApplyRetention(got.Until.Add(time.Minute)); err != nil || l.CleanupBlocker() != nil || l.Start() == 0 {
					t.Errorf("after its time: %+v, %v", l.CleanupBlocker(), err)
				}
			}
		})
	}
}

func TestLaggingRetentionClockIsNotReportedAsTimestampBlocker(t *testing.T) {
	wall := time.Now().Add(9 * time.Hour)
	l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.RetentionAge = time.Second }),
		func(o *Options) { o.Wall = func() time.Time { return wall } })
	mustAppend(t, l, fixture.BatchSpec{Size: 10, Time: wall.Add(-time.Minute).UnixMilli()})
	l.SetHighWatermark(1)
	if err := l.ApplyRetention(time.Now().Add(time.Minute)); err != nil || l.Start() != 0 || l.CleanupBlocker() != nil {
		t.Errorf("it starts at %d, and is held by %+v: %v", l.Start(), l.CleanupBlocker(), err)
	}
}
