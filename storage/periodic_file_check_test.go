package storage

import (
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestExternallyDeletedFilesFailTheirLog(t *testing.T) {
	first := files.SegmentPath("/d/orders-0", 0, files.SuffixLog)
	for name, harm := range map[string]func(r *testHost, active string){
		"directory":      func(r *testHost, _ string) { r.must(r.disk.RemoveAll("/d/orders-0")) },
		"first segment":  func(r *testHost, _ string) { r.must(r.disk.Remove(first)) },
		"active segment": func(r *testHost, active string) { r.must(r.disk.Remove(active)) },
		"shortened":      func(r *testHost, _ string) { r.shorten(first, 500) },
	} {
		for _, how := range []string{"stop", "kill", "set aside", "unsynced", "not loaded"} {
			t.Run(name+", "+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testDeletedFiles(t, harm, how) })
			})
		}
	}
}

func testDeletedFiles(t *testing.T, harm func(r *testHost, active string), how string) {
	r := newTestHost(t, 1)
	var reported atomic.Int32
	r.o.OnCorruption = func(*commitlog.Log, commitlog.Corruption) { reported.Add(1) }
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 60)
	l.SetHighWatermark(60)
	segments := l.Segments()
	if how == "not loaded" {
		r.close(d)
		d = r.start()
		l = r.log(d, orders, 1)
	} else if how != "unsynced" {
		r.must(l.Sync())
	}
	other := r.log(d, clicks, 2)
	harm(r, files.SegmentPath(l.Dir(), segments[len(segments)-1].Base, files.SuffixLog))
	stop := r.run(d)
	after(time.Minute)
	stop()
	if reported.Load() != 1 || !files.IsCorrupt(fill(l, 1)) {
		t.Fatalf("told %d times, and the log has the error %v", reported.Load(), l.Err())
	}
	r.fill(other, 1)
	switch how {
	case "set aside":
		r.must(d.QuarantineLogs(orders))
		r.expectOffsets(r.log(d, orders, 1), 0, 0)
		return
	case "kill":
		r.kill()
	default:
		r.close(d)
	}
	if _, err := r.start().Open(orders, r.id(1), small()); !files.IsCorrupt(err) {
		t.Errorf("the next start opens the log with %v", err)
	}
}

func TestExternallyDeletedLogDirectoryGoesOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b", "/c")
		d := r.start()
		defer r.run(d)()
		r.must(r.disk.RemoveAll("/a"), r.disk.RemoveAll("/b"), r.disk.MkdirAll("/b", 0o755))
		after(time.Minute)
		if offline := d.Offline(); len(offline) != 2 || offline[1] != "/b" {
			t.Errorf("offline: %v", offline)
		}
	})
}

// A copy has the right size, but appends would not reach it.
func TestFilesThatAreReplacedByCopies(t *testing.T) {
	t.Run("with sendfile", func(t *testing.T) { testFilesThatAreReplacedByCopies(t, false) })
	t.Run("without sendfile", func(t *testing.T) { testFilesThatAreReplacedByCopies(t, true) })
}

func testFilesThatAreReplacedByCopies(t *testing.T, noSendfile bool) {
	root := join(t.TempDir(), "log")
	r := newTestHost(t, 1, root)
	d := r.startOn(vfs.OS())
	defer r.close(d)
	l := r.log(d, orders, 1)
	defer l.CloseWithoutSync()
	r.fill(l, 3)
	d.dirs[0].watch.noSendfile.Store(noSendfile)
	l.CheckSegmentFiles()
	r.must(l.Err(), d.dirs[0].checkRoot())
	r.must(os.Rename(root, root+".old"), os.CopyFS(root, os.DirFS(root+".old")))
	l.CheckSegmentFiles()
	if !l.FilesMissing() || d.dirs[0].checkRoot() == nil {
		t.Errorf("the log has the error %v, and offline are %v", l.Err(), d.Offline())
	}
}

// Each change comes after the check has listed the segments, and before it looks for their files.
func TestFileCheckIgnoresTheBrokersOwnChanges(t *testing.T) {
	for name, change := range map[string]func(*Dirs, *commitlog.Log) error{
		"truncation": func(_ *Dirs, l *commitlog.Log) error { return l.TruncateTo(fixture.AnyEpoch, 3) },
		"deletion":   func(d *Dirs, _ *commitlog.Log) error { return d.DeleteLog(orders) },
		"retention": func(_ *Dirs, l *commitlog.Log) error {
			c := l.Config()
			c.RetentionBytes = 1
			l.SetConfig(c)
			return l.ApplyRetention(time.Now())
		},
	} {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		r.fill(l, 60)
		l.SetHighWatermark(60)
		r.f.SetHook(func(vfs.Op) *vfs.Fault {
			r.f.SetHook(nil)
			r.must(change(d, l))
			return nil
		})
		l.CheckSegmentFiles()
		if l.FilesMissing() || len(l.Segments()) > 1 {
			t.Errorf("%s: %d segments, %v", name, len(l.Segments()), l.Err())
		}
	}
}
