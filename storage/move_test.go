package storage

import (
	"errors"
	"io"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// A log is moved during writes and reads. Nothing is lost, reads continue, and a restart finds the
// log in its new directory.
func TestMoveBetweenDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		d := r.start()
		stop := r.run(d)
		l := r.log(d, orders, 1)
		if l.Dir() != "/a/orders-0" {
			t.Fatalf("made in %s", l.Dir())
		}
		r.fill(l, 200)
		l.SetHighWatermark(200)
		if err := l.AdvanceStartOffset(3); err != nil {
			t.Fatal(err)
		}
		held, err := l.Read(commitlog.ReadOptions{From: 3, Before: math.MaxInt64, MaxBytes: 1000})
		if err != nil {
			t.Fatal(err)
		}
		writes := make(chan error)
		go func() {
			for range 100 {
				if err := fill(l, 10); err != nil {
					writes <- err
					return
				}
				time.Sleep(time.Millisecond)
			}
			writes <- nil
		}()
		if err := d.MoveLog(orders, "/b/"); err != nil {
			t.Fatal(err)
		}
		if err := <-writes; err != nil {
			t.Fatal(err)
		}
		after(time.Second)
		if l.Dir() != "/b/orders-0" || l.TopicPartition() != orders {
			t.Fatalf("is in %s", l.Dir())
		}
		r.expectOffsets(l, 3, 1200)
		if p, err := held.Append(nil); err != nil || len(p) != 1000 {
			t.Errorf("who held on reads %d bytes, %v", len(p), err)
		}
		held.Release()
		r.fill(l, 1)
		after(2 * time.Second) // the flusher syncs the log in its new directory
		if l.SyncedEnd() != 1201 {
			t.Errorf("synced up to %d", l.SyncedEnd())
		}
		for _, i := range d.Describe() {
			if (i.Path == "/b") != (len(i.Logs) == 1) {
				t.Errorf("%s holds %v", i.Path, i.Logs)
			}
		}
		after(2 * time.Minute)
		if got := r.names("/a"); len(got) != 0 {
			t.Errorf("%v is left", got)
		}
		stop()
		r.kill()
		d = r.start()
		l = r.log(d, orders, 1)
		r.expectOffsets(l, 3, 1201)
		if l.Dir() != "/b/orders-0" {
			t.Errorf("after a crash it is in %s", l.Dir())
		}
		r.close(d)
	})
}

// A move respects its rate limit, even if the limit changes during the move, and can be canceled
// however slow it is.
func TestMoveRespectsItsRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		d := r.start()
		stop := r.run(d)
		l := r.log(d, orders, 1)
		large := small()
		large.SegmentBytes = 1 << 20
		l.SetConfig(large)
		for l.Size() < 3<<20 {
			if _, err := l.Append(fixture.BatchSpec{Size: 100_000}.Build(), nowIn(0)); err != nil {
				t.Fatal(err)
			}
		}
		move := func(to string) {
			t.Helper()
			if err := d.MoveLog(orders, to); err != nil {
				t.Fatal(err)
			}
		}
		at := func(want string) {
			t.Helper()
			if l.Dir() != want {
				t.Errorf("the log is in %s", l.Dir())
			}
		}
		rate := l.Size() / 30
		d.SetMoveRate(rate)
		move("/b")
		after(19 * time.Second)
		at("/a/orders-0") // the last MiB is copied without throttling
		after(12 * time.Second)
		at("/b/orders-0")

		d.SetMoveRate(1)
		move("/a")
		after(time.Hour)
		at("/b/orders-0")
		d.SetMoveRate(rate)
		after(32 * time.Second)
		at("/a/orders-0")

		d.SetMoveRate(0)
		move("/b")
		after(time.Hour)
		if info := d.Describe()[1]; len(info.Logs) != 1 || !info.Logs[0].Future {
			t.Errorf("%+v", info)
		}
		move("/a") // cancels the move
		after(time.Second)
		if info := d.Describe()[1]; len(info.Logs) != 0 {
			t.Errorf("%+v", info)
		}
		at("/a/orders-0")
		move("/b")
		d.SetMoveRate(math.MaxInt64)
		after(2 * time.Second)
		at("/b/orders-0")
		r.expectOffsets(l, 0, l.End())
		stop()
		r.close(d)
	})
}

func TestInvalidMovesAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		d := r.start()
		r.log(d, orders, 1)
		var noDir *NoSuchDirError
		var noLog *NoSuchLogError
		if err := d.MoveLog(orders, "/c"); !errors.As(err, &noDir) {
			t.Error(err)
		}
		if err := d.MoveLog(clicks, "/b"); !errors.As(err, &noLog) {
			t.Error(err)
		}
		if err := d.MoveLog(orders, "/b"); err != nil {
			t.Error(err)
		}
		if i := d.Describe()[1]; len(i.Logs) != 1 || !i.Logs[0].Future {
			t.Errorf("%+v", i)
		}
		if err := d.MoveLog(orders, "/a"); err != nil { // cancels the move
			t.Error(err)
		}
		if i := d.Describe()[1]; len(i.Logs) != 0 {
			t.Errorf("%+v", i)
		}
		r.close(d)
	})
}

// The process is killed, or the power is lost, at every operation of a move. After a restart, all
// synced records are present, and the log is in one of the directories.
func TestCrashAtEveryOperationOfAMove(t *testing.T) {
	for _, power := range []bool{false, true} {
		for n := 1; !crashWhileMoving(t, n, power); n++ {
			if n > 500 {
				t.Fatal("no end")
			}
		}
	}
}

func crashWhileMoving(t *testing.T, n int, power bool) (done bool) {
	t.Helper()
	r := newTestHost(t, uint64(n), "/a", "/b")
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 60)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	l.SetHighWatermark(60)
	r.f.CrashAt(n, vfs.MutatingOpKinds()...)
	err := d.mover.moveOne(t.Context(), moveJob{orders, d.dirs[1]})
	written := int64(60)
	if err == nil && !r.f.Crashed() {
		done = true
	}
	if fill(l, 5) == nil && l.Sync() == nil {
		written += 5
	}
	if power {
		r.powerLoss()
	} else {
		r.kill()
	}
	d = r.start()
	l = r.log(d, orders, 1)
	if l.End() < written {
		t.Fatalf("crash at %d (power %v): ends at %d, want %d (%v)", n, power, l.End(), written, err)
	}
	if _, rerr := logtest.TryReadAll(l, 0, 1<<20); rerr != nil {
		t.Fatalf("crash at %d: %v", n, rerr)
	}
	for _, name := range append(r.names("/a"), r.names("/b")...) {
		if strings.HasSuffix(name, files.DirSuffixFuture) && d.dirs[1].deletions.pending() == 0 {
			t.Fatalf("crash at %d: %s stays", n, name)
		}
	}
	r.close(d)
	return done
}

// pending is how many directories will be unlinked.
func (r *deletionQueue) pending() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.dirs)
}

// A move whose operations fail leaves the log where it was, in service.
func TestFailedMoveLeavesTheLogInService(t *testing.T) {
	for n := 1; ; n++ {
		r := newTestHost(t, uint64(n), "/a", "/b")
		d := r.start()
		l := r.log(d, orders, 1)
		r.fill(l, 60)
		r.f.FailNth(n, io.ErrNoProgress, vfs.OpCreate, vfs.OpWrite, vfs.OpRename, vfs.OpTruncate, vfs.OpMkdir)
		err := d.mover.moveOne(t.Context(), moveJob{orders, d.dirs[1]})
		if want := "/a/orders-0"; err != nil && l.Dir() != want {
			t.Fatalf("operation %d: in %s after %v", n, l.Dir(), err)
		}
		r.fill(l, 3)
		r.expectOffsets(l, 0, 63)
		r.close(d)
		if err == nil {
			if n < 5 {
				t.Fatal("nothing failed")
			}
			return
		}
	}
}
