package storage

import (
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// evictionCounter counts the evicted bytes of the logs orders and clicks.
type evictionCounter struct {
	vfs.FS
	orders, clicks atomic.Int64
}

type countedFile struct {
	vfs.File
	evicted *atomic.Int64
}

func (c *evictionCounter) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := c.FS.OpenFile(name, flag, perm)
	if strings.Contains(name, orders.Topic) {
		return countedFile{f, &c.orders}, err
	}
	return countedFile{f, &c.clicks}, err
}

func (f countedFile) Evict(_, n int64) { f.evicted.Add(n) }

func TestFastestLogIsEvictedFromThePageCacheFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		counter := &evictionCounter{FS: r.disk}
		r.o.FS, r.o.PageCacheWindow = counter, 20<<20
		d, err := OpenDirs(r.o)
		if err != nil {
			t.Fatal(err)
		}
		fast, slow := r.logOfSize(d, orders, 8<<20), r.logOfSize(d, clicks, 8<<20)
		defer r.run(d)()
		b := fixture.BatchSpec{Size: 1 << 20}.Build()
		write := func(mib int) {
			for i := range mib {
				l := map[bool]*commitlog.Log{true: slow, false: fast}[i%8 == 0]
				if _, err := l.Append(b, nowIn(0)); err != nil {
					t.Fatal(err)
				}
				l.SetHighWatermark(l.End())
				time.Sleep(200 * time.Millisecond)
			}
		}
		write(24) // the first round begins the window
		if n := counter.orders.Load(); n > 0 {
			t.Fatalf("%d bytes were evicted within the window", n)
		}
		write(32)
		evicted := counter.orders.Load()
		if evicted < 24<<20 || evicted > 30<<20 || counter.clicks.Load() > 0 {
			t.Fatalf("evicted %d and %d bytes; want 28 MiB of the fast log", evicted, counter.clicks.Load())
		}
		d.SetLimits(DirsLimits{FlushInterval: time.Second})
		write(16)
		if counter.orders.Load() != evicted {
			t.Error("pages were evicted without a window")
		}
	})
}

// With two windows, the log would get only half of its share of the page cache.
func TestMovedLogHasOnePageCacheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		r.o.PageCacheWindow = 20 << 20
		d := r.start()
		stop := r.run(d)
		l := r.logOfSize(d, orders, 64<<20)
		for _, to := range []string{"/b", "/a"} {
			mustAppend(t, l, fixture.BatchSpec{Size: trimEvery})
			after(time.Second)
			r.must(d.MoveLog(orders, to))
			after(time.Second)
		}
		stop()
		if len(d.pageCache.windows) != 1 {
			t.Errorf("%d windows", len(d.pageCache.windows))
		}
	})
}

func TestFairShare(t *testing.T) {
	for _, c := range []struct {
		sizes []int64
		want  int64
	}{{nil, 90}, {[]int64{40, 50}, 90}, {[]int64{100}, 90}, {[]int64{70, 10, 50}, 40}, {[]int64{70, 10, 30}, 50}} {
		if got := fairShare(90, c.sizes); got != c.want {
			t.Errorf("%v: share %d, want %d", c.sizes, got, c.want)
		}
	}
}

func TestDefaultPageCacheWindowScalesWithMemory(t *testing.T) {
	for memory, want := range map[int64]int64{0: 0, 512 << 20: 256 << 20, 8 << 30: 1 << 30, 100 << 30: 5 << 30} {
		if got := DefaultPageCacheWindow(memory); got != want {
			t.Errorf("%d bytes of memory: window %d, want %d", memory, got, want)
		}
	}
}
