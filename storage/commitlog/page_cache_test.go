package commitlog

import (
	"bytes"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// pageCacheFixture is a log whose batches have 1 MiB each, so that an offset is also a position in
// MiB. Its file system records which batches are evicted from the page cache.
type pageCacheFixture struct {
	*vfs.Faulty
	t       *testing.T
	l       *Log
	w       *PageCacheWindow
	now     time.Time
	mib     batch.Batch
	reader  uint64
	evicted [64]bool
}

func newPageCacheFixture(t *testing.T, segmentMiB int32) *pageCacheFixture {
	r := &pageCacheFixture{Faulty: vfs.NewFaulty(vfs.NewMem(1)), t: t, now: fixture.BaseTime}
	r.mib = fixture.BatchSpec{Size: 1<<20 - 100}.Build()
	r.mib = fixture.BatchSpec{Size: 2<<20 - 100 - len(r.mib)}.Build()
	r.l = openTest(t, r, func(o *Options) {
		o.Config.SegmentBytes, o.Wall = segmentMiB<<20, func() time.Time { return r.now }
	})
	r.l.dir().cache.Evictions.Enabled.Store(true)
	r.w = NewPageCacheWindow(r.l, r.now)
	return r
}

type pageCacheFile struct {
	vfs.File
	evicted []bool // from the segment's base on
}

func (r *pageCacheFixture) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := r.Faulty.OpenFile(name, flag, perm)
	stem, isLog := strings.CutSuffix(name, files.SuffixLog)
	if err != nil || !isLog {
		return f, err
	}
	base, err := strconv.Atoi(stem[len(stem)-2:])
	return &pageCacheFile{f, r.evicted[base:]}, err
}

func (f *pageCacheFile) Cached(off int64) bool { return !f.evicted[off>>20] }

func (f *pageCacheFile) Evict(off, n int64) {
	for i := off >> 20; i<<20 < off+n; i++ {
		f.evicted[i] = true
	}
}

// write appends n batches, and commits and syncs them.
func (r *pageCacheFixture) write(n int) {
	r.append(n)
	r.l.SetHighWatermark(r.l.End())
	r.must(r.l.Sync())
}

func (r *pageCacheFixture) append(n int) {
	for range n {
		_, err := r.l.Append(r.mib, inEpoch(0))
		r.must(err)
	}
}

// read fetches the offsets from one to before, one at a time.
func (r *pageCacheFixture) read(from, before int64) {
	for ; from < before; from++ {
		s, err := r.l.Read(ReadOptions{From: from, Before: noLimit, MaxBytes: 1 << 20, Reader: r.reader})
		r.must(err)
		s.Release()
		r.evicted[from] = false
	}
}

func (r *pageCacheFixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// evictsTo evicts as much as possible, and expects that to be the offsets before end, apart from
// rounding.
func (r *pageCacheFixture) evictsTo(end int) {
	r.t.Helper()
	size, _ := r.w.Measure(r.now)
	r.w.Evict(size)
	r.evictedUpTo(end-2, end)
}

// evictedUpTo checks that the offsets below least are evicted, and none at or above most.
func (r *pageCacheFixture) evictedUpTo(least, most int) {
	r.t.Helper()
	if slices.Contains(r.evicted[:max(0, least)], false) || slices.Contains(r.evicted[most:r.l.End()], true) {
		r.t.Fatalf("want the first %d to %d evicted, got %v", least, most, r.evicted[:r.l.End()])
	}
}

func TestCacheWindowEvictsOldestBytes(t *testing.T) {
	r := newPageCacheFixture(t, 5)
	r.write(12)
	if n := r.w.Evict(8 << 20); n != 7<<20 { // a whole segment, and a whole unit of the next
		t.Errorf("trimmed %d bytes", n)
	}
	r.evictedUpTo(7, 7)
	if size, alive := r.w.Measure(r.now); size != 5<<20 || !alive || r.l.dir().cache.Evictions.AfterWrite.Load() != 7<<20 {
		t.Errorf("%d bytes are left, alive %t", size, alive)
	}
}

func TestOnlySyncedPagesAreEvicted(t *testing.T) {
	r := newPageCacheFixture(t, 4)
	r.write(7)
	r.append(6)
	r.l.SetHighWatermark(r.l.End())
	r.evictsTo(7)
	r.must(r.l.Sync())
	r.evictsTo(13)
}

func TestNothingIsEvictedAfterAFailedSync(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(6)
	r.append(1)
	r.FailNth(1, syscall.EIO, vfs.OpSync)
	if r.l.Sync() == nil {
		t.Fatal("the sync did not fail")
	}
	r.evictsTo(0)
}

func TestRecordsThatReplaceTruncatedOnesAreNotEvictedBeforeTheirSync(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(9)
	r.evictsTo(9)
	r.must(r.l.TruncateTo(0, 3))
	clear(r.evicted[2:])
	r.evictsTo(3)
	r.append(6)
	r.l.SetHighWatermark(r.l.End())
	r.evictsTo(3)
	r.must(r.l.Sync())
	r.evictsTo(9)
}

// Pages stay for followers, active readers, uploads and slow logs.
func TestCacheWindowKeepsPagesThatReadersNeed(t *testing.T) {
	configured := func(change func(*Config)) func(*pageCacheFixture) {
		return func(r *pageCacheFixture) {
			r.write(6)
			c := r.l.Config()
			change(&c)
			r.l.SetConfig(c)
		}
	}
	for _, c := range []struct {
		name string
		then func(*pageCacheFixture)
		want int
	}{
		{"followers in the ISR", func(r *pageCacheFixture) { r.append(6); r.must(r.l.Sync()) }, 3},
		{"readers of an open transaction", func(r *pageCacheFixture) {
			mustAppend(t, r.l, fixture.TransactionalSpec(fixture.IdempotentSpec(0, 0, 1)))
			r.write(6)
		}, 3},
		{"an upload", configured(func(c *Config) { c.Archive = ArchiveConfig{Exists: true, End: 5} }), 5},
		{"the first upload", configured(func(c *Config) { c.Archive.Tiered = true }), 0},
		{"the cleaner", configured(func(c *Config) { c.Compact = true }), 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newPageCacheFixture(t, 64)
			r.t = t
			r.write(3)
			c.then(r)
			r.evictsTo(c.want)
		})
	}
}

func TestCacheWindowKeepsPagesForPausedConsumer(t *testing.T) {
	r := newPageCacheFixture(t, 4)
	r.write(14)
	for offset := range int64(6) { // two readers in step, across a roll; one repeats its reads
		for _, r.reader = range []uint64{1, 2, 2} {
			r.read(offset, offset+1)
		}
	}
	r.read(6, 11)
	r.now = r.now.Add(consumerTimeout - time.Second)
	r.read(11, 12)
	r.evictsTo(5)
	r.now = r.now.Add(time.Second)
	r.evictsTo(11)
}

func TestInactiveFollowerDoesNotPreventEviction(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(9)
	r.reader = FollowerReaderID(2)
	r.read(0, 3)
	r.evictsTo(2)
	r.now = r.now.Add(readerTimeout)
	r.evictsTo(9)
}

func TestEvictionTracksSlowestOfManyReaders(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(2*maxTrackedReaders + 8)
	for offset := r.l.End() - 1; offset >= 3; offset -= 2 {
		r.read(offset, offset+1)
	}
	r.evictsTo(3)
	if n := len(r.l.reader.tracker.Load().all); n != maxTrackedReaders {
		t.Errorf("%d positions", n)
	}
}

func TestOldBytesAreLeftToTheKernel(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(4)
	for _, want := range []struct {
		size  int64
		alive bool
	}{{4 << 20, true}, {0, false}} {
		r.now = r.now.Add(windowAge)
		if size, alive := r.w.Measure(r.now); size != want.size || alive != want.alive {
			t.Fatalf("%d bytes, alive %t; want %+v", size, alive, want)
		}
	}
	r.evictsTo(0)
}

func TestReaderEvictsOnlyWhatItLoaded(t *testing.T) {
	r := newPageCacheFixture(t, 10)
	r.write(60)
	restart := func(cold int) {
		r.now = r.now.Add(readerTimeout)
		for i := range r.evicted {
			r.evicted[i] = i < cold
		}
	}
	r.read(0, 60)
	r.evictedUpTo(0, 0)

	restart(40)
	r.read(0, 60)
	r.evictedUpTo(40-cacheCheckBytes>>20, 40)

	restart(40)
	r.read(0, 2)
	r.read(0, 30) // the first reader is close behind
	if slices.Contains(r.evicted[2:30], true) {
		t.Fatalf("evicted ahead of a reader: %v", r.evicted)
	}
	r.read(2, 60) // it overtakes the second, which has stopped
	r.evictedUpTo(30-cacheCheckBytes>>20, 30)

	restart(40)
	r.l.dir().cache.Evictions.Enabled.Store(false)
	r.read(0, 60)
	r.evictedUpTo(0, 0)
}

// breakingSocket fails at its twentieth write.
type breakingSocket struct {
	bytes.Buffer
	writes int
}

func (c *breakingSocket) Write(p []byte) (int, error) {
	if c.writes++; c.writes == 20 {
		return 0, syscall.EPIPE
	}
	return c.Buffer.Write(p)
}

func TestUncachedReadReturnsSameBytes(t *testing.T) {
	r := newPageCacheFixture(t, 64)
	r.write(20)
	for _, cold := range []bool{false, true} {
		r.reader++
		r.evicted[probeDistance>>20] = cold
		s, err := r.l.Read(ReadOptions{Before: noLimit, MaxBytes: 1<<20 - 7, Reader: r.reader})
		r.must(err)
		want, err := s.Append(nil)
		r.must(err)
		var got breakingSocket
		if n, err := s.WriteTo(&got); s.cold != cold || err != nil || n != 1<<20-7 || !bytes.Equal(got.Bytes(), want) {
			t.Errorf("cold %t, want %t; sent %d bytes: %v", s.cold, cold, n, err)
		}
		if n, err := s.WriteTo(&got); err != syscall.EPIPE || int(n) != got.Len()-len(want) {
			t.Errorf("a failed write gave %d, %v", n, err)
		}
		s.Release()
	}
}
