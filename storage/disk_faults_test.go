package storage

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// captureLogs collects the log lines of the host's processes. Read the buffer only while they are
// idle.
func (r *testHost) captureLogs() *bytes.Buffer {
	var b bytes.Buffer
	r.o.Logger = slog.New(slog.NewTextHandler(&b, nil))
	return &b
}

// startOn starts a process on another view of the disk.
func (r *testHost) startOn(fsys vfs.FS) *Dirs {
	r.t.Helper()
	r.o.FS = fsys
	d, err := OpenDirs(r.o)
	r.must(err)
	return d
}

func failingAll(kind vfs.OpKind, err error) func(vfs.Op) *vfs.Fault {
	return func(op vfs.Op) *vfs.Fault {
		if op.Kind == kind {
			return &vfs.Fault{Err: err}
		}
		return nil
	}
}

func TestStallEndsWhenTheDiskResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.StallTimeout = 2 * time.Second
		d := r.start()
		l := r.log(d, orders, 1)
		r.log(d, clicks, 2)
		stop := r.run(d)
		end, written := make(chan struct{}), make(chan error)
		r.f.SetHook(vfs.StallUntil(end))
		go func() { written <- fill(l, 1) }()
		after(20 * time.Second)
		r.must(d.DeleteLog(clicks))
		_, created := d.Open(files.TopicPartition{Topic: "new", Partition: 0}, r.id(3), small())
		_, reopened := d.Open(clicks, r.id(2), small())
		guard, guarded := l.TxnGuard(1)
		_, appended := l.Append(nil, commitlog.AppendOptions{Now: time.Now(), Guard: &guard})
		_, marked := l.Append(nil, commitlog.AppendOptions{Now: time.Now(), Marker: true, Guard: &guard})
		for i, err := range []error{
			l.CheckWritable(), fill(l, 1), l.TruncateTo(fixture.AnyEpoch, 0), created, reopened, d.Problems()[0].Err, guarded, appended, marked,
		} {
			if !errors.As(err, new(*files.StallError)) {
				t.Errorf("call %d during the stall: %v", i, err)
			}
		}
		close(end)
		r.must(<-written)
		after(time.Second)
		if len(d.Problems()) > 0 || r.exists("/d/clicks-3") {
			t.Errorf("after the stall: %v, %v", d.Problems(), r.names("/d"))
		}
		r.must(l.CheckWritable(), fill(l, 1))
		after(time.Second)
		stop()
		r.powerLoss()
		r.expectOffsets(r.log(r.start(), orders, 1), 0, 2)
	})
}

func TestProcessPauseIsNotADiskStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		var paused atomic.Int64
		r.o.StallTimeout, r.o.Mono = 10*time.Second, func() time.Time { return time.Now().Add(time.Duration(paused.Load())) }
		d := r.start()
		l := r.log(d, orders, 1)
		defer r.run(d)()
		end := make(chan struct{})
		defer close(end)
		r.f.SetHook(vfs.StallUntil(end))
		go func() { _ = fill(l, 1) }()
		after(time.Second)
		paused.Store(int64(time.Minute))
		after(8 * time.Second)
		r.must(l.CheckWritable())
		after(8 * time.Second)
		if l.CheckWritable() == nil {
			t.Error("a disk that still hangs is not stalled")
		}
	})
}

func TestDirectoryThatCannotBeRenamed(t *testing.T) {
	for _, names := range []bool{true, false} { // whether its files can be renamed
		for _, suffix := range []string{files.DirSuffixDelete, files.DirSuffixStray} {
			r := newTestHost(t, 1)
			d, _ := r.startWithRecords()
			r.f.SetHook(func(op vfs.Op) *vfs.Fault {
				if !names && op.Kind == vfs.OpRename && op.Path == segmentPath(23) {
					return &vfs.Fault{Err: syscall.EXDEV}
				}
				return vfs.FailDirRenames(r.disk)(op)
			})
			r.must(d.remove(orders, suffix))
			if suffix == files.DirSuffixStray {
				if report, err := inspect.Verify(r.disk, join("/d", r.names("/d")[0]), inspect.VerifyOptions{}); err != nil || report.Records != 80 {
					t.Errorf("files %v: the stray has %d records, %v", names, report.Records, err)
				}
			}
			if names || suffix == files.DirSuffixDelete {
				r.expectOffsets(r.log(d, orders, 2), 0, 0)
			} else if _, err := d.Open(orders, r.id(2), small()); err == nil || !strings.Contains(err.Error(), "from an earlier log") {
				t.Errorf("a new topic in the place of a stray: %v", err)
			}
		}
	}
}

func TestNamesThatDifferInCaseShareNoDirectory(t *testing.T) {
	r := newTestHost(t, 1)
	r.disk.IgnoreCase()
	d, _ := r.startWithRecords()
	upper := files.TopicPartition{Topic: "Orders", Partition: 0}
	if _, err := d.Open(upper, r.id(2), small()); err == nil || !strings.Contains(err.Error(), "Orders-0 and orders-0 would share a directory") {
		t.Fatalf("open: %v", err)
	}
	r.must(d.DeleteLog(upper), d.Close())
	_, l := r.restartIntact()
	r.expectOffsets(l, 0, 80)
}

func TestFailedCreationCanBeRetried(t *testing.T) {
	for n := 1; ; n++ {
		r := newTestHost(t, 1)
		d := r.start()
		r.f.FailNth(n, syscall.ENOSPC, vfs.OpMkdir, vfs.OpCreate, vfs.OpWrite, vfs.OpRename)
		if _, err := d.Open(orders, r.id(1), small()); err == nil {
			return
		}
		r.expectOffsets(r.log(d, orders, 1), 0, 0)
	}
}

func TestSyncOfAReadOnlyDiskAcknowledgesNothing(t *testing.T) {
	r := newTestHost(t, 1)
	d, l := r.startWithRecords()
	r.fill(l, 1)
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpWrite { // index writes succeed
			return nil
		}
		return vfs.FailAsReadOnly(op)
	})
	d.dirs[0].syncs.syncShared(d.table.slotsOf(d.dirs[0]))
	if l.SyncedEnd() != 80 || len(d.Offline()) != 1 {
		t.Errorf("synced to %d, %v", l.SyncedEnd(), d.Problems())
	}
}

type sizelessFS struct{ vfs.FS }

func (sizelessFS) Space(string) (total, free int64, err error) { return 0, 0, nil }

func TestDiskThatReportsNoSizeIsNotFull(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.startOn(sizelessFS{r.disk})
	r.fill(r.log(d, orders, 1), 200)
	if info := d.Describe()[0]; info.Total != -1 || info.Usable != -1 {
		t.Errorf("%+v", info)
	}
}

func TestUnsupportedCallsAreWorkedAround(t *testing.T) {
	for _, c := range []struct {
		kind     vfs.OpKind
		err      error
		warnings int
		ballast  bool
	}{
		{vfs.OpPreallocate, syscall.EOPNOTSUPP, 0, true},
		{vfs.OpPreallocate, syscall.EDQUOT, 1, false},
		{vfs.OpSyncDir, syscall.EINVAL, 1, true},
	} {
		r := newTestHost(t, 1)
		r.o.BallastBytes = 1 << 16
		lines, f := r.captureLogs(), vfs.NewFaulty(r.disk)
		f.SetHook(failingAll(c.kind, c.err))
		d := r.startOn(f)
		r.fill(r.log(d, orders, 1), 50)
		d.dirs[0].measureSpace()
		r.close(d)
		if strings.Count(lines.String(), "WARN") != c.warnings || r.exists("/d/"+ballastFile) != c.ballast {
			t.Errorf("%+v: %s", c, lines)
		}
	}
}

func TestErrorsOfABrokenFileSystemTakeTheDirectoryOffline(t *testing.T) {
	for _, cause := range []error{syscall.EBADMSG, syscall.ENOTCONN} {
		r := newTestHost(t, 1)
		d, l := r.startWithRecords()
		r.f.SetHook(failingAll(vfs.OpWrite, cause))
		if fill(l, 1) == nil || len(d.Offline()) != 1 {
			t.Errorf("%v: %v", cause, d.Problems())
		}
	}
}

func TestRepeatedReadsDetectCorruption(t *testing.T) {
	const recheckAfter, recheckInterval = 8, time.Second
	for name, c := range map[string]struct{ pos, reads int }{"record": {100, recheckAfter}, "base offset": {5, 1}} {
		r := newTestHost(t, 1)
		var found []commitlog.Corruption
		now := fixture.BaseTime
		r.o.Wall, r.o.OnCorruption = func() time.Time { return now }, func(_ *commitlog.Log, d commitlog.Corruption) { found = append(found, d) }
		_, l := r.startWithRecords()
		read := func(times int) {
			for range times {
				s, err := l.Read(commitlog.ReadOptions{From: 23, Before: math.MaxInt64, MaxBytes: 1 << 20})
				if len(found) == 0 {
					r.must(err)
				}
				s.Release()
			}
		}
		read(2 * recheckAfter)
		if len(found) > 0 {
			t.Fatalf("damage in a sound log: %v", found)
		}
		r.xor(segmentPath(23), c.pos, 1)
		now = now.Add(recheckInterval)
		read(c.reads)
		if len(found) != 1 || found[0].From != 23 || l.KnownCorruption() == nil {
			t.Errorf("%s: %+v", name, found)
		}
	}
}

func TestMovedLogKeepsItsGapMarkers(t *testing.T) {
	r := newTestHost(t, 1, "/e", "/d")
	d, l := r.startWithRecords()
	_, err := l.AppendAsFollower(fixture.AnyEpoch, fixture.BatchSpec{At: 90}.Build())
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if !strings.HasPrefix(op.Path, "/e/") {
			return nil
		}
		return vfs.FailDirRenames(r.disk)(op)
	})
	r.must(err, d.mover.moveOne(t.Context(), moveJob{orders, d.dirs[1]}))
	r.kill()
	if l = r.log(r.start(), orders, 1); l.End() != 91 || r.exists("/e/orders-0") {
		t.Errorf("end %d, left behind %v", l.End(), r.names("/e"))
	}
}
