package storage

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// testHost is a simulated machine with a disk, on which log directories can be opened repeatedly.
type testHost struct {
	t    testing.TB
	disk *vfs.Mem
	o    DirsOptions
	f    *vfs.Faulty // what the running process sees

	mu     sync.Mutex
	synced map[files.TopicPartition]int64
}

var (
	orders = files.TopicPartition{Topic: "orders", Partition: 0}
	clicks = files.TopicPartition{Topic: "clicks", Partition: 3}
)

func newTestHost(t testing.TB, seed uint64, paths ...string) *testHost {
	if len(paths) == 0 {
		paths = []string{"/d"}
	}
	r := &testHost{t: t, disk: vfs.NewMem(seed), synced: map[files.TopicPartition]int64{}}
	r.o = DirsOptions{
		Paths: paths, ClusterID: "c", NodeID: 1, Wall: time.Now,
		Rand: rand.NewChaCha8([32]byte{byte(seed), 1}), FlushInterval: time.Second, SyncWorkers: 2,
		OnSynced: func(l *commitlog.Log, end int64) {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.synced[l.TopicPartition()] = end
		},
	}
	return r
}

func (r *testHost) id(n byte) uuid.UUID { return uuid.UUID{n} }

// tryStart starts a process.
func (r *testHost) tryStart() (*Dirs, error) {
	r.f = vfs.NewFaulty(r.disk)
	r.o.FS = r.f
	return OpenDirs(r.o)
}

func (r *testHost) start() *Dirs {
	r.t.Helper()
	d, err := r.tryStart()
	if err != nil {
		r.t.Fatalf("open directories: %v", err)
	}
	return d
}

// run runs d in a synctest bubble, and returns a function that stops it.
func (r *testHost) run(d *Dirs) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = d.Run(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

func (r *testHost) log(d *Dirs, tp files.TopicPartition, id byte) *commitlog.Log {
	r.t.Helper()
	l, err := d.Open(tp, r.id(id), small())
	if err != nil {
		r.t.Fatalf("open %s: %v", tp, err)
	}
	return l
}

func (r *testHost) close(d *Dirs) {
	r.t.Helper()
	if err := d.Close(); err != nil {
		r.t.Fatalf("close: %v", err)
	}
}

// kill simulates kill -9 of the process.
func (r *testHost) kill() {
	r.f.Crash()
	r.disk.KillProcess()
}

func (r *testHost) powerLoss() {
	r.f.Crash()
	r.disk.PowerLoss()
}

// fill appends n batches of one record.
func fill(l *commitlog.Log, n int) error {
	for range n {
		if _, err := l.Append(fixture.BatchSpec{Size: 100}.Build(), nowIn(0)); err != nil {
			return err
		}
	}
	return nil
}

func (r *testHost) fill(l *commitlog.Log, n int) {
	r.t.Helper()
	if err := fill(l, n); err != nil {
		r.t.Fatal(err)
	}
}

func (r *testHost) expectOffsets(l *commitlog.Log, start, end int64) {
	r.t.Helper()
	got, err := logtest.TryReadAll(l, l.Start(), 1<<20)
	if err != nil {
		r.t.Fatalf("read: %v", err)
	}
	if l.Start() != start || l.End() != end || int64(len(got)) != end-start {
		r.t.Fatalf("log is %d-%d with %d batches, want %d-%d", l.Start(), l.End(), len(got), start, end)
	}
}

func (r *testHost) exists(path string) bool {
	_, err := r.disk.Stat(path)
	return err == nil
}

// names lists the partition directories in a log directory, including deleted and stray ones.
func (r *testHost) names(dir string) []string {
	es, err := r.disk.ReadDir(dir)
	if err != nil {
		r.t.Fatal(err)
	}
	var out []string
	for _, e := range es {
		if e.IsDir() {
			out = append(out, e.Name())
		}
	}
	return out
}

// flip changes one bit of a file.
func (r *testHost) flip(path string, bit int) {
	f, err := r.disk.OpenFile(path, 2, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	b := make([]byte, 1)
	_, err = f.ReadAt(b, int64(bit/8))
	b[0] ^= 1 << (bit % 8)
	_, werr := f.WriteAt(b, int64(bit/8))
	if err := errors.Join(err, werr, f.Sync(), f.Close()); err != nil {
		r.t.Fatal(err)
	}
}

func (r *testHost) size(path string) int {
	i, err := r.disk.Stat(path)
	if err != nil {
		r.t.Fatal(err)
	}
	return int(i.Size())
}

// after advances the time in a synctest bubble, and waits for all work that is due.
func after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func join(parts ...string) string { return filepath.Join(parts...) }

// Offline lists the paths of the directories that are offline.
func (d *Dirs) Offline() []string {
	var out []string
	for _, dir := range d.dirs {
		if dir.offline() != nil {
			out = append(out, dir.path)
		}
	}
	return out
}

// small returns a configuration with tiny limits, so that a few batches reach every boundary.
func small() commitlog.Config {
	c := commitlog.DefaultConfig()
	c.SegmentBytes, c.IndexIntervalBytes, c.RetentionAge = 4096, 200, -1
	return c
}

// compacting configures small segments that are compacted as soon as there is anything to compact.
func compacting(c *commitlog.Config) {
	c.Delete, c.Compact, c.MinDirtyRatio, c.DeleteRetention = false, true, 0, time.Hour
}

func mustAppend(t testing.TB, l *commitlog.Log, s fixture.BatchSpec) commitlog.AppendResult {
	t.Helper()
	a, err := l.Append(s.Build(), commitlog.AppendOptions{Epoch: max(s.Leader, l.LastEpoch(), 0), Now: fixture.BaseTime})
	if err != nil {
		t.Fatalf("append: %v", err)
	}
	return a
}

const kafkaMarker = `{"version":0,"brokerEpoch":-1}`

// makeCompactable makes all records eligible for compaction: in closed segments, replicated and synced.
func makeCompactable(l *commitlog.Log) error {
	l.SetHighWatermark(l.End())
	c := l.Config()
	defer l.SetConfig(c)
	c.Delete, c.SegmentAge = false, 1
	l.SetConfig(c)
	return errors.Join(l.ApplyRetention(time.Now().Add(time.Millisecond)), l.Sync())
}

// pauseTruncation starts to truncate l and stops it at the lock of the checkpoints, which the caller holds until resume.
func (r *testHost) pauseTruncation(d *Dirs, l *commitlog.Log, to int64) (resume func()) {
	l.SetHighWatermark(l.End())
	d.dirs[0].checkpoints.mu.Lock()
	done := make(chan error)
	go func() { done <- l.TruncateTo(fixture.AnyEpoch, to) }()
	for l.CheckpointOffsets().HighWatermark > to {
		runtime.Gosched()
	}
	return func() {
		d.dirs[0].checkpoints.mu.Unlock()
		r.must(<-done)
	}
}

func nowIn(epoch int32) commitlog.AppendOptions {
	return commitlog.AppendOptions{Epoch: epoch, Now: time.Now()}
}
