package commitlog

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// small has tiny limits, so that a few batches reach every edge case.
func small() Config {
	c := DefaultConfig()
	c.SegmentBytes, c.IndexIntervalBytes, c.RetentionAge = 4096, 200, -1
	return c
}

func openTest(t testing.TB, fs vfs.FS, change ...func(*Options)) *Log {
	t.Helper()
	l, err := tryOpen(fs, change...)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	return l
}

func tryOpen(fs vfs.FS, change ...func(*Options)) (*Log, error) {
	o := Options{FS: fs, Dir: fixture.PartitionDir, Topic: "t", Config: small(), Wall: func() time.Time { return fixture.BaseTime }}
	for _, f := range change {
		f(&o)
	}
	return Open(o)
}

func recoveryPointAt(at int64) func(*Options) { return func(o *Options) { o.RecoveryPoint = at } }

func afterCleanShutdown(e ShutdownState) func(*Options) {
	return func(o *Options) { o.CleanShutdown, o.AtShutdown = true, &e }
}

func with(f func(*Config)) func(*Options) { return func(o *Options) { f(&o.Config) } }

func mustAppend(t testing.TB, l *Log, s fixture.BatchSpec) AppendResult {
	t.Helper()
	a, err := l.Append(s.Build(), inEpoch(max(s.Leader, l.epochs.Load().newest(), 0)))
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return a
}

func mustClose(t testing.TB, l *Log) ShutdownState {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	return l.ShutdownState()
}

func firstBatch(p []byte) (b batch.Batch, rest []byte, ok bool) {
	b, rest, err := batch.SplitFirst(p)
	return b, rest, err == nil
}

// Aborted is AbortedTxns for tests in which it cannot fail. An error makes the log reject all later
// calls.
func (l *Log) Aborted(from, before int64) []files.AbortedTxn {
	all, err := l.AbortedTxns(from, before)
	if err != nil {
		l.health.rejectAllCalls(err)
	}
	return all
}

// DeepVerify runs inspect.Verify and returns the problems by file. Package inspect imports this one, so TestMain sets it.
var DeepVerify func(fsys vfs.FS, dir string) (end int64, problems map[string]string, err error)

func mustAbort(t *testing.T, l *Log) {
	t.Helper()
	if _, err := l.Append(fixture.EndTxnMarker(1, 0, false, 1), markerIn(0)); err != nil {
		t.Fatal(err)
	}
}

func inEpoch(epoch int32) AppendOptions { return AppendOptions{Epoch: epoch, Now: fixture.BaseTime} }

func markerIn(epoch int32) AppendOptions {
	return AppendOptions{Epoch: epoch, Now: fixture.BaseTime, Marker: true}
}
