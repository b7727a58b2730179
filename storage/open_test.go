package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// A directory that Kafka shut down cleanly is opened without recovery and accepts writes. Any other
// directory is recovered.
func TestKafkaLogDirectoryIsOpened(t *testing.T) {
	for _, clean := range []bool{true, false} {
		r := newTestHost(t, 1)
		fixture.UnpackKafkaDir(t, r.disk, "/k")
		if !clean {
			if err := r.disk.Remove("/k/" + dirstate.KafkaCleanShutdownFile); err != nil {
				t.Fatal(err)
			}
		}
		r.o.Paths, r.o.ClusterID = []string{"/k"}, fixture.KafkaClusterID
		d := r.start()
		if n := len(d.LogsFoundAtStartup()); n != 59 {
			t.Errorf("%d partitions", n)
		}
		ends := map[string][2]int64{"plain": {0, 3000}, "trimmed": {60, 100}, "txn": {0, 36}, "stamped": {0, 50}, "zstd": {0, 200}}
		found := map[string]uuid.UUID{}
		for _, f := range d.LogsFoundAtStartup() {
			found[f.Topic] = f.TopicID
		}
		for topic, want := range ends {
			l, err := d.Open(files.TopicPartition{Topic: topic, Partition: 0}, found[topic], commitlog.DefaultConfig())
			if err != nil {
				t.Fatalf("clean %v: %s: %v", clean, topic, err)
			}
			if l.Start() != want[0] || l.End() != want[1] || l.HighWatermark() != want[1] {
				t.Errorf("clean %v: %s is %d-%d, high watermark %d", clean, topic, l.Start(), l.End(), l.HighWatermark())
			}
			if _, err := l.Append(fixture.BatchSpec{N: 3}.Build(), commitlog.AppendOptions{Epoch: 5, Now: fixture.BaseTime}); err != nil {
				t.Errorf("clean %v: %s: %v", clean, topic, err)
			}
		}
		r.close(d)
		d = r.start()
		for topic, want := range ends {
			l, err := d.Open(files.TopicPartition{Topic: topic, Partition: 0}, found[topic], commitlog.DefaultConfig())
			if err != nil || l.End() != want[1]+3 || l.Start() != want[0] {
				t.Errorf("clean %v: %s again: %v", clean, topic, err)
			}
		}
		r.close(d)
		if fixture.ReadFile(t, r.disk, "/k/"+dirstate.KafkaCleanShutdownFile) != kafkaMarker {
			t.Error("Kafka would recover what was closed")
		}
	}
}

func TestOpenAllReportsEachLog(t *testing.T) {
	r := newTestHost(t, 1, "/a", "/b")
	d := r.start()
	rs := []OpenLogRequest{
		{Topic: "../evil", Partition: 0, Config: small()},
		{TopicPartition: orders, Config: small()},
		{TopicPartition: orders, Config: small()},
	}
	for i := range int32(50) {
		rs = append(rs, OpenLogRequest{Topic: "t", Partition: i, TopicID: r.id(1), Config: small()})
	}
	got, failed := map[files.TopicPartition]*commitlog.Log{}, 0
	err := d.OpenAll(context.Background(), rs, func(tp files.TopicPartition, l *commitlog.Log, err error) {
		if err != nil {
			failed++
			return
		}
		got[tp] = l
	})
	if err != nil || len(got) != 51 || failed != 2 {
		t.Errorf("%d opened, %d failed, %v", len(got), failed, err)
	}
	again := 0
	err = d.OpenAll(context.Background(), rs[3:], func(tp files.TopicPartition, l *commitlog.Log, err error) {
		if l == got[tp] {
			again++
		}
	})
	if err != nil || again != 50 {
		t.Errorf("%d are the same log, %v", again, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	reported := 0
	if err := d.OpenAll(ctx, rs, func(files.TopicPartition, *commitlog.Log, error) {
		reported++
	}); !errors.Is(err, context.Canceled) || reported != len(rs) {
		t.Errorf("told %d times, %v", reported, err)
	}
	r.close(d)
}

// Each new log costs two syncs: one of the file with the topic id, and one of the partition's
// directory, which also covers the first segment's name. One more sync covers the names of all new
// directories. The cost matters because three brokers that share a disk create each topic three
// times.
func TestNewLogsCostTwoSyncsEach(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	before := map[vfs.OpKind]int{}
	count := func(counts map[vfs.OpKind]int) {
		for _, op := range r.f.RecordedOps() {
			counts[op.Kind]++
		}
	}
	count(before)
	const n = 20
	var rs []OpenLogRequest
	for i := range int32(n) {
		rs = append(rs, OpenLogRequest{Topic: "t", Partition: i, TopicID: r.id(1), Config: small(), New: true})
	}
	if err := d.OpenAll(context.Background(), rs, func(_ files.TopicPartition, _ *commitlog.Log, err error) {
		if err != nil {
			t.Error(err)
		}
	}); err != nil {
		t.Fatal(err)
	}
	after := map[vfs.OpKind]int{}
	count(after)
	if names, dirs := after[vfs.OpSync]-before[vfs.OpSync], after[vfs.OpSyncDir]-before[vfs.OpSyncDir]; names != n+1 ||
		dirs != n+2 { // one of each is for the manifest
		t.Errorf("%d files and %d directories synced for %d logs", names, dirs, n)
	}
	l, _ := d.Get(files.TopicPartition{Topic: "t", Partition: 3})
	r.fill(l, 10)
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	r.powerLoss()
	d = r.start()
	for _, found := range d.LogsFoundAtStartup() {
		if found.TopicID != r.id(1) {
			t.Errorf("%v after a power cut", found)
		}
	}
	if got := len(d.LogsFoundAtStartup()); got != n {
		t.Errorf("%d logs after a power cut", got)
	}
	r.close(d)
}

func TestConcurrentOpensAndDeletesAreSerialized(t *testing.T) {
	r := newTestHost(t, 1, "/a", "/b")
	d := r.start()
	stop := r.run(d)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range 50 {
				tp := files.TopicPartition{Topic: "t", Partition: int32(i % 3)}
				switch (g + i) % 4 {
				case 0:
					_ = d.DeleteLog(tp)
				case 1:
					_ = d.Describe()
					_ = d.LogsFoundAtStartup()
				default:
					l, err := d.Open(tp, r.id(byte(1+i%2)), small())
					if err != nil {
						t.Errorf("open: %v", err)
						return
					}
					if fill(l, 1) == nil {
						d.RequestSync(l)
					}
				}
			}
		})
	}
	wg.Wait()
	stop()
	r.close(d)
	if d := r.start(); len(d.Offline()) != 0 {
		t.Error("offline")
	}
}

// Recovery leaves one processor free, however many threads are configured.
func TestRecoveryConcurrencyIsBounded(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	r := newTestHost(t, 1, "/a", "/b")
	r.o.RecoveryThreads = 2
	d := r.start()
	for i := range int32(40) {
		r.fill(r.log(d, files.TopicPartition{Topic: "t", Partition: i}, 1), 5)
	}
	r.kill()
	d = r.start()
	var running, maximum atomic.Int32
	var mu sync.Mutex
	busy := map[string]int{}
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpRead && strings.HasSuffix(op.Path, ".log") {
			dir := filepath.Dir(op.Path)
			mu.Lock()
			busy[dir]++
			n := int32(len(busy))
			mu.Unlock()
			running.Store(n)
			maximum.Store(max(maximum.Load(), n))
			runtime.Gosched()
			mu.Lock()
			delete(busy, dir)
			mu.Unlock()
		}
		return nil
	})
	var rs []OpenLogRequest
	for i := range int32(40) {
		rs = append(rs, OpenLogRequest{Topic: "t", Partition: i, TopicID: r.id(1), Config: small()})
	}
	err := d.OpenAll(context.Background(), rs, func(_ files.TopicPartition, l *commitlog.Log, err error) {
		if err != nil || l.End() != 5 {
			t.Errorf("open: %v", err)
		}
	})
	if err != nil || maximum.Load() > 3 {
		t.Errorf("%d recoveries at a time with 4 processors, %v", maximum.Load(), err)
	}
	r.close(d)
}

// Ten thousand partitions run under a cap of a hundred files.
func TestTenThousandPartitionsWithFewFiles(t *testing.T) {
	n := int32(10_000)
	if testing.Short() {
		n = 1000
	}
	r := newTestHost(t, 1, "/a", "/b")
	r.o.MaxOpenFiles = 100
	r.o.FS = r.disk
	d, err := OpenDirs(r.o)
	if err != nil {
		t.Fatal(err)
	}
	var rs []OpenLogRequest
	for i := range n {
		rs = append(rs, OpenLogRequest{
			Topic: "t", Partition: i, TopicID: r.id(1), Config: commitlog.DefaultConfig(),
			New: true,
		})
	}
	open := func() {
		t.Helper()
		maximum := 0
		err := d.OpenAll(context.Background(), rs, func(_ files.TopicPartition, l *commitlog.Log, err error) {
			if err == nil {
				err = fill(l, 1)
			}
			if err != nil {
				t.Fatal(err)
			}
			maximum = max(maximum, d.cache.OpenCount())
		})
		if err != nil || maximum > 110 {
			t.Fatalf("%d files open, %v", maximum, err)
		}
	}
	open()
	r.close(d)
	if d, err = OpenDirs(r.o); err != nil {
		t.Fatal(err)
	}
	if f := d.LogsFoundAtStartup(); len(f) != int(n) || f[n-1].End != 1 {
		t.Fatalf("%d found", len(f))
	}
	open()
	for _, dir := range d.dirs {
		for kind := range dirstate.NumCheckpointKinds {
			if err := dir.checkpoints.write(kind); err != nil {
				t.Fatal(err)
			}
		}
	}
	r.close(d)
}

func TestDirsOnTheRealFileSystem(t *testing.T) {
	root := t.TempDir()
	o := DirsOptions{Paths: []string{filepath.Join(root, "a"), filepath.Join(root, "deep", "b")}, ClusterID: "c", NodeID: 1}
	for round := range int64(3) {
		d, err := OpenDirs(o)
		if err != nil {
			t.Fatal(err)
		}
		for p := range int32(4) {
			l, err := d.Open(files.TopicPartition{Topic: "t", Partition: p}, uuid.UUID{1}, small())
			if err != nil {
				t.Fatal(err)
			}
			if l.End() != 50*round {
				t.Fatalf("round %d: ends at %d", round, l.End())
			}
			if err := fill(l, 50); err != nil {
				t.Fatal(err)
			}
			if got, err := logtest.TryReadAll(l, 0, 1000); err != nil || int64(len(got)) != l.End() {
				t.Fatalf("%d batches, %v", len(got), err)
			}
		}
		if i := d.Describe()[0]; i.Total <= 0 || i.Usable <= 0 || len(i.Logs) != 2 || i.Logs[0].Size == 0 {
			t.Errorf("%+v", i)
		}
		if _, err := OpenDirs(o); !errors.Is(err, vfs.ErrLocked) {
			t.Errorf("second process: %v", err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if b, err := os.ReadFile(filepath.Join(root, "a", dirstate.KafkaCleanShutdownFile)); err != nil || string(b) != kafkaMarker {
		t.Error(string(b), err)
	}
}

// Three hundred partitions with a limit of 256 descriptors for the whole process.
func TestDescriptorLimitIsNotReached(t *testing.T) {
	testkit.Slow(t)
	var old unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 256, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Setrlimit(unix.RLIMIT_NOFILE, &old) }()
	o := DirsOptions{Paths: []string{t.TempDir()}, ClusterID: "c", NodeID: 1}
	var rs []OpenLogRequest
	for i := range int32(300) {
		rs = append(rs, OpenLogRequest{
			Topic: "t", Partition: i, TopicID: uuid.UUID{1},
			Config: commitlog.DefaultConfig(), New: true,
		})
	}
	for range 2 {
		d, err := OpenDirs(o)
		if err != nil {
			t.Fatal(err)
		}
		err = d.OpenAll(context.Background(), rs, func(tp files.TopicPartition, l *commitlog.Log, err error) {
			if err == nil {
				err = fill(l, 2)
			}
			if err != nil {
				t.Fatalf("%s: %v", tp, err)
			}
		})
		if err = errors.Join(err, d.Close()); err != nil || len(d.Offline()) != 0 {
			t.Fatal(err, d.Offline())
		}
	}
}
