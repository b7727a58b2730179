package inspect

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// small has tiny limits, so that a few batches reach every edge case.
func small() commitlog.Config {
	c := commitlog.DefaultConfig()
	c.SegmentBytes, c.IndexIntervalBytes, c.RetentionAge = 4096, 200, -1
	return c
}

func openTest(t testing.TB, fs vfs.FS, change ...func(*commitlog.Options)) *commitlog.Log {
	t.Helper()
	l, err := tryOpen(fs, change...)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	return l
}

func tryOpen(fs vfs.FS, change ...func(*commitlog.Options)) (*commitlog.Log, error) {
	o := commitlog.Options{FS: fs, Dir: fixture.PartitionDir, Topic: "t", Config: small(), Wall: func() time.Time { return fixture.BaseTime }}
	for _, f := range change {
		f(&o)
	}
	return commitlog.Open(o)
}

func recoveryPointAt(at int64) func(*commitlog.Options) {
	return func(o *commitlog.Options) { o.RecoveryPoint = at }
}

func mustAppend(t testing.TB, l *commitlog.Log, s fixture.BatchSpec) commitlog.AppendResult {
	t.Helper()
	a, err := l.Append(s.Build(), commitlog.AppendOptions{Epoch: max(s.Leader, l.LastEpoch(), 0), Now: fixture.BaseTime})
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return a
}

func mustClose(t testing.TB, l *commitlog.Log) commitlog.ShutdownState {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	return l.ShutdownState()
}

func sampleLog(t testing.TB, mem *vfs.Mem) ([]batch.Batch, []files.AbortedTxn, commitlog.ShutdownState) {
	l := openTest(t, mem)
	logtest.WriteSampleBatches(t, func(b batch.Batch, epoch int32) error {
		_, err := l.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: fixture.BaseTime, Marker: b.Control()})
		return err
	})
	l.SetHighWatermark(l.End())
	aborted, err := l.AbortedTxns(0, l.End())
	if err != nil || len(l.Segments()) < 3 || len(aborted) < 4 {
		t.Fatalf("%d segments, %d aborted, %v", len(l.Segments()), len(aborted), err)
	}
	return logtest.ReadAll(t, l, 0), aborted, mustClose(t, l)
}
