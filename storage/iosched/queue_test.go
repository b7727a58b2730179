package iosched

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

const ms = time.Millisecond

// volume is a disk in a synctest bubble, which serves requests in their order of arrival.
type volume struct {
	perSecond float64
	latency   time.Duration

	mu   sync.Mutex
	free time.Time
}

func (v *volume) serve(n int64) {
	v.mu.Lock()
	wait := max(0, time.Until(v.free)) + time.Duration(float64(n)/v.perSecond*1e9)
	v.free = time.Now().Add(wait)
	v.mu.Unlock()
	<-time.After(wait + v.latency)
}

// coldFile is an endless file on a volume, of which nothing is cached.
type coldFile struct {
	vfs.File
	v     *volume
	moved atomic.Int64
	err   error // of WriteBack
}

func (f *coldFile) Prefetch(_, n int64)                  { f.v.serve(n); f.moved.Add(n) }
func (f *coldFile) WriteBack(off, n int64) error         { f.Prefetch(off, n); return f.err }
func (f *coldFile) Sync() error                          { f.v.serve(0); return nil }
func (f *coldFile) SyncPrefix(int64) (bool, error)       { return true, f.Sync() }
func (*coldFile) Size() (int64, error)                   { return 1 << 40, nil }
func (*coldFile) CachedUntil(off, _ int64) int64         { return off }
func (*coldFile) ReadAt(p []byte, _ int64) (int, error)  { return len(p), nil }
func (*coldFile) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }

// compete runs continuous background work of the given classes, while a client makes four requests
// in a row after each thinkTime. It returns the client's median latency, and each class's share of
// the volume's bytes.
func compete(t *testing.T, v *volume, thinkTime time.Duration, classes ...iopolicy.Class) (time.Duration, []float64) {
	t.Helper()
	const length = 10 * time.Second
	var took []time.Duration
	var shares []float64
	synctest.Test(t, func(*testing.T) {
		q, end, buf := New(iopolicy.MaxStepBytes), time.Now().Add(length), make([]byte, 1<<20)
		q.mu.disk = iopolicy.New(4)
		q.BeginClientIO()()
		var wg sync.WaitGroup
		repeat := func(work func()) {
			wg.Go(func() {
				for time.Now().Before(end) {
					work()
				}
			})
		}
		var files []*coldFile
		for _, class := range classes {
			f := &coldFile{v: v}
			files = append(files, f)
			for range []int{iopolicy.ClassSync: 1, iopolicy.ClassColdRead: 4, iopolicy.ClassMaintenance: 4}[class] {
				out := q.BackgroundFile(f)
				repeat([]func(){
					iopolicy.ClassSync:        func() { _ = q.Sync(f, 0, 256<<20) },
					iopolicy.ClassColdRead:    func() { q.Prefetch(iopolicy.ClassColdRead, f, 0, 1) },
					iopolicy.ClassMaintenance: func() { _, _ = out.WriteAt(buf, 1<<30) },
				}[class])
			}
		}
		repeat(func() {
			<-time.After(thinkTime)
			began := time.Now()
			for range 4 {
				done := q.BeginClientIO()
				v.serve(4096)
				done()
			}
			took = append(took, time.Since(began))
		})
		<-time.After(length)
		for _, f := range files {
			shares = append(shares, float64(f.moved.Load())/length.Seconds()/v.perSecond)
		}
		wg.Wait()
		if q.mu.retry != nil {
			t.Error("an idle queue has a timer")
		}
	})
	slices.Sort(took)
	t.Logf("%.0f MB/s, %v: the client takes %v; shares %.2f", v.perSecond/1e6, v.latency, took[len(took)/2], shares)
	return took[len(took)/2], shares
}

func TestClientIOOvertakesEachClassOfBackgroundWork(t *testing.T) {
	for class := range iopolicy.NumClasses {
		took, shares := compete(t, &volume{perSecond: 125e6, latency: ms}, 100*ms, class)
		if took > 15*ms || shares[0] < 0.85 {
			t.Errorf("class %d: want at most 15 ms and a share of 0.85", class)
		}
	}
}

func TestSyncsKeepTheDiskBusyUnderContinuousClientIO(t *testing.T) {
	for v, want := range map[*volume]float64{
		{perSecond: 3e9, latency: ms / 10}:   0.8,
		{perSecond: 60e6, latency: 4 * ms}:   0.8,
		{perSecond: 200e6, latency: 30 * ms}: 0.58, // as with one step of MaxStepBytes after the other
	} {
		if _, shares := compete(t, v, 0, iopolicy.ClassSync); shares[0] < want {
			t.Errorf("want a share of %v", want)
		}
	}
}

func TestSyncsHavePriorityWithoutStarvingOtherClasses(t *testing.T) {
	took, shares := compete(t, &volume{perSecond: 125e6, latency: ms}, 100*ms,
		iopolicy.ClassSync, iopolicy.ClassColdRead, iopolicy.ClassMaintenance)
	if took > 20*ms || shares[0] < 0.7 || slices.Min(shares) < 0.02 {
		t.Error("want at most 20 ms, a share of 0.7 for the syncs, and 0.02 for each other class")
	}
}

// The kernel reports a write error once, so the sync after a failed write-back succeeds.
func TestAFailedWriteBackFailsTheSync(t *testing.T) {
	q, f := New(1<<20), &coldFile{v: &volume{perSecond: 1e12}, err: syscall.EIO}
	_, copyErr := q.BackgroundFile(f).WriteAt(make([]byte, 1<<20), 0)
	if err := q.Sync(f, 0, 1<<20); !errors.Is(err, syscall.EIO) || !errors.Is(copyErr, syscall.EIO) {
		t.Errorf("sync: %v; copy: %v", err, copyErr)
	}
}

func TestReadsAreScheduledOnlyAfterAClientHasWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, f := New(1<<20), &coldFile{v: &volume{perSecond: 1e9}}
		q.BeginClientIO()()
		for _, want := range []bool{true, false} {
			_, _ = q.BackgroundFile(f).ReadAt(make([]byte, 1), 0)
			if got := f.moved.Swap(0) > 0; got != want {
				t.Errorf("took a turn: %t, want %t", got, want)
			}
			<-time.After(time.Minute)
		}
	})
}

func TestDirectoriesOfOneDeviceShareAQueue(t *testing.T) {
	var d Devices
	a, b := t.TempDir(), t.TempDir()
	if d.QueueFor(vfs.OS(), a) != d.QueueFor(vfs.OS(), b) {
		t.Error("one device has two queues")
	}
	if mem := vfs.NewMem(1); d.QueueFor(mem, "/a") == d.QueueFor(mem, "/b") {
		t.Error("unknown devices share a queue")
	}
}
