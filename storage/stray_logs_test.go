package storage

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
)

func TestStrayIsListedAndProtectedByAKeepFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.StrayTTL = time.Minute
		d := r.start()
		l := r.log(d, orders, 1)
		r.fill(l, 10)
		size := l.Size()
		stop := r.run(d)
		r.must(d.QuarantineLogs(orders))
		s := d.StrayLogs()[0]
		if s.TopicPartition != orders || s.TopicID.IsZero() || s.Bytes < size || !s.ActiveThisRun ||
			d.DescribeSpace()[0].StrayBytes != s.Bytes {
			t.Errorf("the stray is %+v, of a log with %d bytes", s, size)
		}
		if last, err := d.StrayLogEnd(s); last.End != 10 || err != nil {
			t.Errorf("it ends at %+v, %v", last, err)
		}
		r.must(vfs.WriteAtomic(r.disk, filepath.Join(s.Path, dirstate.KeepStrayLogFile), nil))
		if d.DeleteStrayLog(s, "test") == nil {
			t.Error("it was deleted although it is kept")
		}
		after(2 * time.Minute)
		stop()
		r.close(d)

		d = r.start()
		s = d.StrayLogs()[0]
		if !s.HasKeepFile || s.ActiveThisRun {
			t.Errorf("after its time and a restart it is %+v", s)
		}
		r.must(d.DeleteStrayLog(s, "test"))
		if names := r.names("/d"); len(names)+len(d.StrayLogs()) > 0 {
			t.Errorf("left: %v", names)
		}
		r.close(d)
	})
}

func TestStrayDoesNotAgeWhileTheClusterIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const off = 48 * time.Hour
		r := newTestHost(t, 1)
		r.o.StrayTTL = time.Hour
		d := r.start()
		r.fill(r.log(d, orders, 1), 10)
		r.must(d.QuarantineLogs(orders))
		after(40 * time.Minute)
		r.close(d)
		after(off)
		r.o.Cutoff = func(term time.Duration) time.Time { return time.Now().Add(-term - off) }
		d = r.start()
		stop := r.run(d)
		for _, want := range []int{1, 0} {
			after(15 * time.Minute)
			if got := d.StrayLogs(); len(got) != want {
				t.Errorf("the strays are %+v, want %d", got, want)
			}
		}
		stop()
		r.close(d)
	})
}
