package commitlog

import (
	"context"
	"errors"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
)

// Range checksums do not depend on segment boundaries. A replica has the same checksum, one
// different bit in a batch's CRC changes it, and a compacted range is not comparable.
func TestRangeChecksumsCompareReplicas(t *testing.T) {
	fill := func(l *Log, n int, odd int) {
		for i := range n {
			s := fixture.BatchSpec{Size: 300, N: 1 + i%3}
			if i == odd {
				s.Content = "another"
			}
			mustAppend(t, l, s)
		}
	}
	a := openTest(t, fixture.NewDisk(1))
	b := openTest(t, fixture.NewDisk(2), with(func(c *Config) { c.SegmentBytes = 1500 }))
	c := openTest(t, fixture.NewDisk(3))
	fill(a, 60, -1)
	fill(b, 60, -1)
	fill(c, 60, 41)
	sum := func(l *Log, from, to int64) RangeChecksum {
		t.Helper()
		s, err := l.Checksum(t.Context(), from, to)
		if err != nil || !s.Comparable || s.From != from || s.To != to {
			t.Fatalf("sum of %d-%d: %+v, %v", from, to, s, err)
		}
		return s
	}
	for _, r := range [][2]int64{{0, 120}, {0, 6}, {6, 78}, {108, 120}} {
		if sum(a, r[0], r[1]) != sum(b, r[0], r[1]) {
			t.Errorf("%v: the same batches have another sum", r)
		}
	}
	if sum(a, 0, 78) != sum(c, 0, 78) || sum(a, 78, 90) == sum(c, 78, 90) {
		t.Error("the difference was not found where it is")
	}
	var out *OffsetRangeError
	if _, err := a.Checksum(t.Context(), 0, 121); !errors.As(err, &out) {
		t.Errorf("beyond the end: %v", err)
	}
	if _, err := a.Checksum(t.Context(), 5, 5); !errors.As(err, &out) {
		t.Errorf("of nothing: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := a.Checksum(ctx, 0, 120); !errors.Is(err, context.Canceled) {
		t.Errorf("after the end of the context: %v", err)
	}
}

// The checksum of a range from which compaction has removed records is not comparable.
func TestChecksumOfCompactedRangeIsNotComparable(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { c.Compact, c.Delete, c.MinDirtyRatio = true, false, 0 }))
	for range 30 {
		mustAppend(t, l, fixture.BatchSpec{Size: 500})
	}
	l.SetHighWatermark(30)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.compactor.Run(t.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20, LoadFactor: 0.9}); err != nil {
		t.Fatal(err)
	}
	if s, err := l.Checksum(t.Context(), 0, 30); err != nil || s.Comparable {
		t.Errorf("%+v, %v", s, err)
	}
}
