package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// syncs counts how often the files of a partition's log were synced.
func (r *testHost) syncs(tp files.TopicPartition) int {
	n := 0
	for _, op := range r.f.RecordedOps() {
		if op.Kind == vfs.OpSync && strings.Contains(op.Path, "/"+tp.String()+"/") && strings.HasSuffix(op.Path, ".log") {
			n++
		}
	}
	return n
}

func TestFlusherBoundsTheAgeOfUnsyncedBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l, slow := r.log(d, orders, 1), r.log(d, clicks, 2)
		c := small()
		c.FlushInterval = 20 * time.Second
		d.SetLogConfig(clicks, c)
		stop := r.run(d)
		after(time.Minute)
		if got := r.syncs(orders); got != 0 {
			t.Errorf("%d syncs of a log with nothing to sync", got)
		}
		for i := range 100 {
			if n := r.syncs(clicks); i < 95 && n > 0 {
				t.Fatalf("%d syncs with flush.ms of 20 s", n)
			}
			r.fill(l, 1)
			r.fill(slow, 1)
			after(100 * time.Millisecond)
			if at := l.OldestUnsynced(); !at.IsZero() && time.Since(at) > time.Second {
				t.Fatalf("a byte is unsynced for %s", time.Since(at))
			}
		}
		after(time.Second)
		if l.SyncedEnd() != 100 || r.synced[orders] != 100 {
			t.Errorf("synced to %d, told %d", l.SyncedEnd(), r.synced[orders])
		}
		if n := r.syncs(orders); n < 10 || n > 30 {
			t.Errorf("%d syncs in 11 seconds", n)
		}
		after(20 * time.Second)
		if slow.SyncedEnd() != 100 {
			t.Errorf("flush.ms: synced to %d", slow.SyncedEnd())
		}
		stop()
		r.close(d)
	})
}

// Requests that arrive during a sync share the next sync, and none is lost.
func TestConcurrentSyncRequestsShareOneSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.FlushInterval = 0
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		slow := 10 * time.Millisecond
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSync && strings.HasSuffix(op.Path, ".log") {
				time.Sleep(slow)
			}
			return nil
		})
		began := r.syncs(orders)
		for range 200 { // one a millisecond
			r.fill(l, 1)
			d.RequestSync(l)
			after(time.Millisecond)
		}
		after(time.Second)
		if l.SyncedEnd() != 200 {
			t.Errorf("synced to %d of 200", l.SyncedEnd())
		}
		if n := r.syncs(orders) - began; n < 15 || n > 30 {
			t.Errorf("%d syncs of 10 ms for 200 requests in 200 ms", n)
		}
		stop()
		r.close(d)
	})
}

// A sync that hangs in one partition does not delay the syncs of other partitions, or any append.
func TestSlowSyncOfOnePartitionDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.FlushInterval = 0
		d := r.start()
		l, other := r.log(d, orders, 1), r.log(d, clicks, 2)
		stop := r.run(d)
		open := make(chan struct{})
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSync && strings.Contains(op.Path, "orders") {
				<-open
			}
			return nil
		})
		r.fill(l, 1)
		d.RequestSync(l)
		synctest.Wait()
		r.fill(l, 1) // does not wait
		for range 10 {
			r.fill(other, 1)
			d.RequestSync(other)
			synctest.Wait()
		}
		if other.SyncedEnd() != 10 || l.SyncedEnd() != 0 {
			t.Errorf("synced to %d and %d", other.SyncedEnd(), l.SyncedEnd())
		}
		close(open)
		stop()
		r.close(d)
	})
}

func TestFailedSyncTakesOnlyItsDirectoryOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		d := r.start()
		l, other := r.log(d, orders, 1), r.log(d, clicks, 2)
		var reported []string
		d.OnOffline(func(path string, err error, lost []files.TopicPartition) {
			reported = append(reported, fmt.Sprint(path, lost, errors.Is(err, syscall.EIO)))
		})
		stop := r.run(d)
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSync && strings.HasPrefix(op.Path, "/a/orders") {
				return &vfs.Fault{Err: eio}
			}
			return nil
		})
		r.fill(l, 10)
		d.RequestSync(l)
		synctest.Wait()
		if d := cmp.Diff([]string{"/a[orders-0] true"}, reported); d != "" {
			t.Error(d)
		}
		r.f.ClearFaults() // the next sync would falsely succeed
		r.f.RecordOps(vfs.MutatingOpKinds()...)
		var offline *files.OfflineError
		if err := fill(l, 1); !errors.As(err, &offline) {
			t.Errorf("append: %v", err)
		}
		if err := l.Sync(); !errors.As(err, &offline) {
			t.Errorf("sync: %v", err)
		}
		if _, err := d.Open(orders, r.id(1), small()); !errors.As(err, &offline) {
			t.Errorf("open: %v", err)
		}
		after(2 * time.Minute)
		for _, op := range r.f.RecordedOps() {
			if strings.HasPrefix(op.Path, "/a") {
				t.Errorf("in the failed directory: %s", op)
			}
		}
		r.fill(other, 10)
		d.RequestSync(other)
		synctest.Wait()
		if other.SyncedEnd() != 10 {
			t.Errorf("the other directory: synced to %d", other.SyncedEnd())
		}
		if err := d.Describe()[0].Err; !errors.Is(err, syscall.EIO) || len(d.Offline()) != 1 {
			t.Errorf("described as %v, offline %v", err, d.Offline())
		}
		// goes to the other directory, because the contents of the failed one are known
		r.log(d, files.TopicPartition{Topic: "more", Partition: 0}, 3)
		stop()
		r.close(d)
		if state, err := dirstate.Read(r.disk, "/a"); err != nil || state.Shutdown.Clean {
			t.Error("the failed directory has a marker of a clean stop")
		}
		d = r.start() // a restart reads it again
		if len(d.Offline()) != 0 {
			t.Errorf("offline after a restart: %v", d.Offline())
		}
		r.close(d)
	})
}

// An I/O error in any kind of operation takes the directory offline, even one that the log would
// have survived.
func TestWriteErrorTakesTheDirectoryOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		r.fill(l, 10)
		r.f.FailNth(1, eio, vfs.OpWrite)
		if err := fill(l, 1); err == nil {
			t.Error("the append succeeded")
		}
		synctest.Wait()
		if len(d.Offline()) != 1 {
			t.Errorf("offline: %v", d.Offline())
		}
		stop()
		r.close(d)
	})
}

func TestStalledDiskDoesNotBlockOtherDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1, "/a", "/b")
		r.o.StallTimeout = 10 * time.Second
		d := r.start()
		l, other := r.log(d, orders, 1), r.log(d, clicks, 2)
		stop := r.run(d)
		open := make(chan struct{})
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpWrite && strings.HasPrefix(op.Path, "/a/orders") {
				<-open
			}
			return nil
		})
		var wg sync.WaitGroup
		wg.Go(func() { _ = fill(l, 1) })
		after(9 * time.Second)
		if err := l.CheckWritable(); err != nil {
			t.Errorf("stalled early: %v", err)
		}
		after(4 * time.Second)
		var stall *files.StallError
		if err := fill(l, 1); !errors.As(err, &stall) || stall.Dir != "/a" {
			t.Errorf("not stalled: %v", err)
		}
		r.fill(other, 5)
		after(2 * time.Second)
		if other.SyncedEnd() != 5 {
			t.Errorf("the other directory: synced to %d", other.SyncedEnd())
		}
		began := time.Now()
		stop()
		r.close(d)
		if took := time.Since(began); took > time.Second {
			t.Errorf("stopping took %s", took)
		}
		close(open)
		wg.Wait()
	})
}

func TestFullDiskRejectsAppendsUntilSpaceIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.disk.SetCapacity(2 << 20)
		r.o.Reserve = DiskReserve{Percent: 25, MaxBytes: 1 << 30}
		d := r.start()
		l := r.log(d, orders, 1)
		c := small()
		c.SegmentBytes, c.RetentionBytes = 64<<10, -1
		l.SetConfig(c)
		stop := r.run(d)
		var full *files.FullError
		var err error
		for err == nil { // fills the disk between two measurements of the free space
			_, err = l.Append(fixture.BatchSpec{Size: 1000}.Build(), nowIn(0))
		}
		if !errors.As(err, &full) || full.Err != nil {
			t.Fatalf("append: %v", err)
		}
		if _, free, _ := r.disk.Space("/d"); free < 1<<19-1<<16 {
			t.Errorf("%d bytes are free, the reserve is %d", free, 1<<19)
		}
		if reserve := d.DescribeSpace()[0].Reserve; reserve != 1<<19 {
			t.Errorf("the directory reports a reserve of %d bytes", reserve)
		}
		end := l.End()
		r.expectOffsets(l, 0, end)
		if err := d.checkpointAll(); err != nil {
			t.Errorf("checkpoints: %v", err)
		}
		after(10 * time.Second)
		if err := fill(l, 1); !errors.As(err, &full) {
			t.Errorf("append after a while: %v", err)
		}
		l.SetHighWatermark(end)
		if err := errors.Join(l.AdvanceStartOffset(end/2), l.ApplyRetention(time.Now()),
			l.ApplyRetention(time.Now().Add(2*time.Minute))); err != nil {
			t.Errorf("retention: %v", err)
		}
		after(3 * time.Second)
		if err := fill(l, 1); err != nil {
			t.Errorf("append when space is back: %v", err)
		}
		if len(d.Offline()) != 0 {
			t.Errorf("offline: %v", d.Offline())
		}
		stop()
		r.close(d)
		l = r.log(r.start(), orders, 1)
		r.expectOffsets(l, end/2, end+1)
	})
}

// A disk that fills up despite the reserve also rejects appends, and does not go offline.
func TestDiskFilledByOtherProgramsRejectsAppends(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 20)
	_, free, _ := r.disk.Space("/d")
	r.disk.SetCapacity(1<<40 - free + 100)
	var full *files.FullError
	if err := fill(l, 5); !errors.As(err, &full) || full.Err == nil {
		t.Errorf("append: %v", err)
	}
	r.disk.SetCapacity(1 << 40)
	d.dirs[0].measureSpace()
	r.fill(l, 5)
	if err := l.Sync(); err != nil || len(d.Offline()) != 0 {
		t.Errorf("sync: %v, offline %v", err, d.Offline())
	}
	r.kill()
	l = r.log(r.start(), orders, 1)
	r.expectOffsets(l, 0, l.End())
	if l.End() < 25 {
		t.Errorf("ends at %d", l.End())
	}
}

func TestCheckpointsAreWrittenWhenTheyChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		r.fill(l, 30)
		l.SetHighWatermark(20)
		if err := l.AdvanceStartOffset(8); err != nil {
			t.Fatal(err)
		}
		after(6 * time.Second)
		read := func(kind int) int64 {
			m, err := files.ReadCheckpoint(r.disk, "/d/"+dirstate.CheckpointFile(kind))
			if err != nil {
				return -1
			}
			return m[orders]
		}
		if hw, start := read(dirstate.CheckpointHighWatermark), read(dirstate.CheckpointLogStart); hw != 20 || start != 8 {
			t.Errorf("after 6 s: high watermark %d, log start %d", hw, start)
		}
		after(time.Minute)
		if p := read(dirstate.CheckpointRecoveryPoint); p != 30 {
			t.Errorf("after a minute: recovery point %d", p)
		}
		r.f.RecordOps(vfs.MutatingOpKinds()...)
		after(10 * time.Minute)
		if ops := r.f.RecordedOps(); len(ops) != 0 {
			t.Errorf("in ten idle minutes: %v", ops)
		}
		stop()
		r.close(d)
	})
}

// The checkpointed recovery point is lowered before a log is truncated, and no higher value is
// written during the truncation.
func TestCheckpointedRecoveryPointNeverExceedsATruncation(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	l := r.log(d, orders, 1)
	r.fill(l, 30)
	if err := errors.Join(l.Sync(), d.checkpointAll()); err != nil {
		t.Fatal(err)
	}
	dir := d.dirs[0]
	if err := l.TruncateTo(fixture.AnyEpoch, 20); err != nil {
		t.Fatal(err)
	}
	on := func() int64 {
		m, err := files.ReadCheckpoint(r.disk, "/d/"+files.RecoveryPointFile)
		if err != nil {
			t.Fatal(err)
		}
		return m[orders]
	}
	if on() != 20 {
		t.Errorf("on record: %d", on())
	}
	resume := r.pauseTruncation(d, l, 10)
	// the log's own recovery point is still 20
	if err := dir.checkpoints.writeLocked(dirstate.CheckpointRecoveryPoint, false); err != nil || on() != 10 {
		t.Errorf("on record, written while the cut is under way: %d, %v", on(), err)
	}
	resume()
	r.fill(l, 15)
	if err := errors.Join(l.Sync(), dir.checkpoints.write(dirstate.CheckpointRecoveryPoint)); err != nil {
		t.Fatal(err)
	}
	if err := dir.checkpoints.write(dirstate.CheckpointRecoveryPoint); err != nil || on() != 25 {
		t.Errorf("on record in the end: %d, %v", on(), err)
	}
	r.close(d)
}

func TestRetentionRunsAtItsInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.log(d, orders, 1)
		c := small()
		c.RetentionAge = 10 * time.Minute
		l.SetConfig(c)
		for range 50 {
			if _, err := l.Append(fixture.BatchSpec{Size: 500, Time: time.Now().UnixMilli()}.Build(), nowIn(0)); err != nil {
				t.Fatal(err)
			}
		}
		l.SetHighWatermark(50)
		stop := r.run(d)
		after(9 * time.Minute)
		if l.Start() != 0 {
			t.Errorf("start %d after 9 minutes", l.Start())
		}
		after(8 * time.Minute)
		if l.Start() != 50 {
			t.Errorf("start %d after 17 minutes", l.Start())
		}
		stop()
		r.close(d)
	})
}

// A wall clock jump expires no session and deletes no data.
func TestRetentionUsesTheExpiryClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		var step atomic.Int64
		r.o.Wall = func() time.Time { return time.Now().Add(time.Duration(step.Load())) }
		r.o.ExpiryClock = time.Now
		d := r.start()
		l := r.log(d, orders, 1)
		c := small()
		c.RetentionAge = 7 * 24 * time.Hour
		l.SetConfig(c)
		for range 50 {
			if _, err := l.Append(fixture.BatchSpec{Size: 500, Time: time.Now().UnixMilli()}.Build(), nowIn(0)); err != nil {
				t.Fatal(err)
			}
		}
		l.SetHighWatermark(50)
		stop := r.run(d)
		after(time.Hour)
		step.Store(int64(365 * 24 * time.Hour))
		after(12 * time.Hour)
		if l.Start() != 0 {
			t.Errorf("start %d", l.Start())
		}
		after(7 * 24 * time.Hour)
		if l.Start() != 50 {
			t.Errorf("start %d after a week", l.Start())
		}
		stop()
		r.close(d)
	})
}

func TestRunLeaksNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the bubble fails if a goroutine is left
		r := newTestHost(t, 1, "/a", "/b")
		d := r.start()
		r.log(d, orders, 1)
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan error)
		go func() { ended <- d.Run(ctx) }()
		after(time.Minute)
		began := time.Now()
		cancel()
		if err := <-ended; err != nil || time.Since(began) > 100*time.Millisecond {
			t.Errorf("ended with %v after %s", err, time.Since(began))
		}
		r.close(d)
		if err := d.Close(); err != nil {
			t.Errorf("second close: %v", err)
		}
		if _, err := d.Open(orders, r.id(1), small()); !errors.Is(err, ErrClosed) {
			t.Errorf("open after close: %v", err)
		}
	})
}

func TestMetricsReportDiskActivity(t *testing.T) {
	r := newTestHost(t, 1)
	registry := prometheus.NewRegistry()
	r.o.Registerer = registry
	d := r.start()
	r.fill(r.log(d, orders, 1), 1)
	d.takeOffline(d.dirs[0], eio)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]*dto.Metric{}
	for _, f := range families {
		got[f.GetName()] = f.GetMetric()[0]
	}
	if got["karst_storage_dir_offline"].GetGauge().GetValue() != 1 || got["karst_storage_logs"].GetGauge().GetValue() != 1 || len(got) < 9 {
		t.Errorf("%v", got)
	}
	r.close(d)
}

// After many bytes have been synced, the recovery points are written immediately, so that crash
// recovery need not read those bytes again.
func TestRecoveryPointsAreWrittenEarlyAfterLargeSyncs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.HighWatermarkInterval = time.Hour
		r.o.RecoveryPointInterval = time.Hour
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		defer stop()
		onRecord := func() int64 {
			points, err := files.ReadCheckpoint(r.disk, "/d/"+files.RecoveryPointFile)
			if errors.Is(err, fs.ErrNotExist) {
				return -1
			}
			if err != nil {
				t.Fatal(err)
			}
			return points[orders]
		}
		r.fill(l, 10)
		after(time.Second)
		p := &d.dirs[0].checkpoints.progress
		if got := p.bytes.Load(); got != l.Size() || onRecord() != -1 {
			t.Fatalf("%d bytes count as synced of %d, recovery point %d", got, l.Size(), onRecord())
		}
		p.bytes.Store(recoveryPointBytes - 100)
		r.fill(l, 10)
		after(400 * time.Millisecond)
		if got := onRecord(); got != -1 {
			t.Errorf("recovery point %d on record before the sync", got)
		}
		after(200 * time.Millisecond)
		if got := onRecord(); got != 20 || p.bytes.Load() != 0 {
			t.Errorf("recovery point %d on record, want 20; %d bytes since", got, p.bytes.Load())
		}
	})
}
