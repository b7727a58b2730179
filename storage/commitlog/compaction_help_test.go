package commitlog

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// compacting configures small segments that are compacted at any dirty ratio.
func compacting(c *Config) {
	c.Delete, c.Compact, c.MinDirtyRatio, c.DeleteRetention = false, true, 0, time.Hour
}

// putAll appends records without a producer, each in a batch of its own.
func putAll(t testing.TB, l *Log, records ...fixture.KV) {
	t.Helper()
	for _, r := range records {
		putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{r}})
	}
}

func putBatch(t testing.TB, l *Log, k fixture.KVBatch) AppendResult {
	t.Helper()
	a, err := l.Append(k.Build(), inEpoch(0))
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return a
}

func endTxnOf(t testing.TB, l *Log, pid int64, commit bool) {
	t.Helper()
	if _, err := l.Append(fixture.EndTxnMarker(pid, 0, commit, 1), markerIn(0)); err != nil {
		t.Fatalf("marker: %v", err)
	}
}

// makeCleanable makes all written records cleanable: it rolls the segment, and commits and syncs
// the records.
func makeCleanable(l *Log) error {
	if err := l.Load(); err != nil {
		return err
	}
	l.SetHighWatermark(l.End())
	l.writer.mu.Lock()
	err := l.writer.rollLocked(l.end.Load(), fixture.BaseTime)
	l.writer.mu.Unlock()
	return errors.Join(err, l.Sync())
}

func cleanLogAt(t testing.TB, l *Log, now time.Time) CompactStats {
	t.Helper()
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	stats, err := l.compactor.Run(context.Background(), CompactOptions{Now: now, MaxBytes: 1 << 20})
	if err != nil {
		t.Fatalf("clean: %v", err)
	}
	return stats
}

// deleteFiles removes the files of a partition with that ending, as if they had been lost.
func deleteFiles(t testing.TB, disk vfs.FS, suffix string) {
	t.Helper()
	es, err := disk.ReadDir(fixture.PartitionDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range es {
		if _, s, ok := files.ParseSegmentName(e.Name()); ok && s == suffix {
			if err := disk.Remove(filepath.Join(fixture.PartitionDir, e.Name())); err != nil {
				t.Fatal(err)
			}
		}
	}
}
