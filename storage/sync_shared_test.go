package storage

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// manyOf opens n logs in one call.
func (r *testHost) manyOf(d *Dirs, n int32) ([]*commitlog.Log, error) {
	var rs []OpenLogRequest
	for i := range n {
		rs = append(rs, OpenLogRequest{Topic: "many", Partition: i, TopicID: r.id(1), Config: small()})
	}
	logs, err := make([]*commitlog.Log, n), error(nil)
	oerr := d.OpenAll(context.Background(), rs, func(tp files.TopicPartition, l *commitlog.Log, e error) {
		logs[tp.Partition], err = l, errors.Join(err, e)
	})
	return logs, errors.Join(oerr, err)
}

func (r *testHost) many(d *Dirs, n int32) []*commitlog.Log {
	r.t.Helper()
	logs, err := r.manyOf(d, n)
	if err != nil {
		r.t.Fatal(err)
	}
	return logs
}

// syncsOf counts the syncs of individual logs.
func syncsOf(f *vfs.Faulty) (n int) {
	for _, op := range f.RecordedOps() {
		if (op.Kind == vfs.OpSync || op.Kind == vfs.OpSyncDir) && strings.Contains(op.Path, "/many-") {
			n++
		}
	}
	return n
}

// Startup after kill -9 syncs many logs together. The records that it recovered, and may serve,
// survive a power loss that follows immediately.
func TestBulkRecoverySyncsTheFileSystem(t *testing.T) {
	for _, many := range []int{10, 11} {
		r := newTestHost(t, 1)
		r.o.SharedSyncThreshold = many
		d := r.start()
		for _, l := range r.many(d, 10) {
			r.fill(l, 20) // several segments, none of it synced
		}
		r.kill()
		d = r.start()
		r.f.RecordOps(vfs.MutatingOpKinds()...)
		r.many(d, 10)
		if disks, logs := r.f.OpCount(vfs.OpSyncDisk), syncsOf(r.f); (disks == 1) != (many == 10) || (disks == 1) == (logs >= 20) {
			t.Errorf("%d syncs of the disk, %d of the logs: %v", disks, logs, r.f.RecordedOps())
		}
		r.f.Crash()
		r.disk.LoseUnsyncedData()
		d = r.start()
		for _, l := range r.many(d, 10) {
			r.expectOffsets(l, 0, 20)
		}
	}
}

// Many dirty logs are flushed together, including their epochs and indexes, and their recovery
// points advance.
func TestManyLogsAreFlushedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.SharedSyncThreshold = 10
		d := r.start()
		logs := r.many(d, 30)
		stop := r.run(d)
		r.f.RecordOps(vfs.MutatingOpKinds()...)
		for i, l := range logs {
			r.fill(l, 1+i%3)
		}
		after(600 * time.Millisecond)
		if disks, syncs := r.f.OpCount(vfs.OpSyncDisk), syncsOf(r.f); disks == 0 || disks > 3 || syncs > 0 {
			t.Errorf("%d syncs of the disk, %d of logs: %v", disks, syncs, r.f.RecordedOps())
		}
		for i, l := range logs {
			if end := int64(1 + i%3); l.SyncedEnd() != end || r.synced[l.TopicPartition()] != end {
				t.Errorf("log %d is synced up to %d, told %d, want %d", i, l.SyncedEnd(), r.synced[l.TopicPartition()], end)
			}
		}
		r.f.Crash()
		stop()
		r.disk.LoseUnsyncedData()
		d = r.start()
		for i, l := range r.many(d, 30) {
			r.expectOffsets(l, 0, int64(1+i%3))
			if starts, err := files.ReadEpochFile(r.disk, join(l.Dir(), files.EpochFile)); err != nil || len(starts) != 1 {
				t.Errorf("log %d has the epochs %v, %v", i, starts, err)
			}
		}
	})
}

// A failed sync of the file system is final, like that of a file: nothing that it should have
// covered counts as synced.
func TestFailedFileSystemSyncIsFinal(t *testing.T) {
	r := newTestHost(t, 1)
	r.o.SharedSyncThreshold = 3
	d := r.start()
	logs := r.many(d, 5)
	var slots []*slot
	for _, l := range logs {
		r.fill(l, 3)
		slots = append(slots, d.table.slotOf(l))
	}
	r.f.FailNth(1, eio, vfs.OpSyncDisk)
	d.dirs[0].syncs.syncShared(slots)
	for _, l := range logs {
		if l.SyncedEnd() != 0 || r.synced[l.TopicPartition()] != 0 {
			t.Error("counts as synced")
		}
		var offline *files.OfflineError
		if err := fill(l, 1); !errors.As(err, &offline) {
			t.Errorf("an append after it: %v", err)
		}
	}
	r.kill()
	d = r.start()
	r.f.FailNth(1, eio, vfs.OpSyncDisk)
	var offline *files.OfflineError
	if _, err := r.manyOf(d, 5); !errors.As(err, &offline) {
		t.Errorf("logs are opened although it is not known what is on disk: %v", err)
	}
}

// A log that is being truncated is synced separately, after the others.
func TestLogBeingTruncatedIsSyncedSeparately(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	logs := r.many(d, 3)
	var slots []*slot
	for _, l := range logs {
		r.fill(l, 3)
		slots = append(slots, d.table.slotOf(l))
	}
	busy := slots[1]
	r.fill(logs[1], 1)
	resume := r.pauseTruncation(d, logs[1], 3)
	done := make(chan struct{})
	go func() {
		d.dirs[0].syncs.syncShared(slots)
		close(done)
	}()
	for logs[0].SyncedEnd() != 3 || logs[2].SyncedEnd() != 3 {
		time.Sleep(time.Millisecond)
	}
	if logs[1].SyncedEnd() != 0 || busy.syncing.state.Load() != syncRunning {
		t.Error("synced while it was cut")
	}
	resume()
	<-done
	if logs[1].SyncedEnd() != 3 {
		t.Error("not synced")
	}
}

// noDisk is a filesystem that can only be synced file by file.
type noDisk struct{ vfs.FS }

func (noDisk) OpenDisk(string) (vfs.Disk, error) { return nil, errors.ErrUnsupported }

func TestEachLogIsSyncedWithoutSyncfs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.SharedSyncThreshold = 2
		open := func() *Dirs {
			r.f = vfs.NewFaulty(r.disk)
			r.o.FS = noDisk{r.f}
			d, err := OpenDirs(r.o)
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		d := open()
		stop := r.run(d)
		for _, l := range r.many(d, 10) {
			r.fill(l, 3)
		}
		after(time.Second)
		r.f.Crash()
		stop()
		r.disk.KillProcess()
		d = open()
		for _, l := range r.many(d, 10) {
			r.expectOffsets(l, 0, 3)
		}
		r.f.Crash()
		r.disk.LoseUnsyncedData()
		d = open()
		for _, l := range r.many(d, 10) {
			r.expectOffsets(l, 0, 3)
		}
	})
}

// A sync of the whole file system may take long while the broker runs, but it must not block
// shutdown.
func TestHungFileSystemSyncDoesNotBlockShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.SharedSyncThreshold, r.o.StallTimeout = 2, 10*time.Second
		d := r.start()
		hang := make(chan struct{})
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSyncDisk {
				<-hang
			}
			return nil
		})
		logs := r.many(d, 5)
		stop := r.run(d)
		for _, l := range logs {
			r.fill(l, 1)
		}
		after(15 * time.Second)
		if off := d.Offline(); len(off) > 0 {
			t.Errorf("given up: %v", off)
		}
		began := time.Now()
		stop()
		if took := time.Since(began); took > time.Second || len(d.Offline()) == 0 {
			t.Errorf("the end took %s; offline %v", took, d.Offline())
		}
		close(hang)
		synctest.Wait()
	})
}
