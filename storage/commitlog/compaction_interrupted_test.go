package commitlog

import (
	"context"
	"errors"
	"strconv"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// overwrittenLate has k=1 at offset 0, and k=2 some segments later as its last record.
func overwrittenLate(t *testing.T, disk vfs.FS) *Log {
	l := openTest(t, disk, with(compacting), with(func(c *Config) { c.SegmentBytes = 400 }))
	putAll(t, l, kv("k", "1"))
	for i := range 12 {
		putAll(t, l, kv(strconv.Itoa(i), "v"))
	}
	putAll(t, l, kv("k", "2"))
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	return l
}

func hasOffsetZero(t *testing.T, l *Log) bool {
	first := logtest.ReadAll(t, l, 0)[0]
	return first.BaseOffset() == 0 && first.RecordCount() > 0
}

// A follower rebuilds its log only if it must truncate below TombstoneRemovals.CompactedBelow.
func TestInterruptedCompactionPersistsCompactedOffset(t *testing.T) {
	for n, done := 1, false; !done; n++ {
		disk := fixture.NewDisk(uint64(n))
		faulty := vfs.NewFaulty(disk)
		l := overwrittenLate(t, faulty)
		at := l.CheckpointOffsets()
		faulty.CrashAt(n, vfs.MutatingOpKinds()...)
		_, err := l.compactor.Run(t.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20})
		done = err == nil && !faulty.Crashed()
		disk.PowerLoss()
		l = openTest(t, disk, with(compacting), tracked, recoveryPointAt(at.RecoveryPoint))
		if gone := !hasOffsetZero(t, l); gone && l.TombstoneRemovals().CompactedBelow() != l.End() || done && !gone {
			t.Fatalf("cut at step %d: k=1 is gone: %v; compacted to %d of %d", n, gone, l.TombstoneRemovals().CompactedBelow(), l.End())
		}
	}
}

func TestTruncationDuringCompactionLosesNoKey(t *testing.T) {
	l := overwrittenLate(t, fixture.NewDisk(1))
	unread := l.Size()
	afterTheKeys := func(_ context.Context, n int64) (err error) {
		if unread -= n; unread == 0 {
			err = l.TruncateTo(1, l.End()-1)
		}
		return err
	}
	_, err := l.compactor.Run(t.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20, Throttle: afterTheKeys})
	if !errors.Is(err, ErrSegmentReplaced) || !hasOffsetZero(t, l) {
		t.Errorf("k=1 is there: %v, after %v", hasOffsetZero(t, l), err)
	}
}
