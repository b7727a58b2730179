package storage

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// newBulkTestHost returns a testHost on which three logs are enough for a shared sync.
func newBulkTestHost(t testing.TB, seed uint64) *testHost {
	r := newTestHost(t, seed)
	r.o.SharedSyncThreshold = 3
	return r
}

// openThree opens three logs in one call. Those that fail to open are nil.
func (r *testHost) openThree(d *Dirs, c commitlog.Config, fresh bool) (logs [3]*commitlog.Log, err error) {
	var rs []OpenLogRequest
	for i := range int32(len(logs)) {
		tp := files.TopicPartition{Topic: "many", Partition: i}
		rs = append(rs, OpenLogRequest{TopicPartition: tp, TopicID: r.id(1), Config: c, New: fresh})
	}
	oerr := d.OpenAll(context.Background(), rs, func(tp files.TopicPartition, l *commitlog.Log, e error) {
		logs[tp.Partition], err = l, errors.Join(err, e)
	})
	return logs, errors.Join(oerr, err)
}

func (r *testHost) three(d *Dirs, c commitlog.Config, fresh bool) [3]*commitlog.Log {
	r.t.Helper()
	logs, err := r.openThree(d, c, fresh)
	r.must(err)
	return logs
}

// checkSurvivesPowerLoss syncs a record in each log, and checks that the record and the topic id
// survive the worst-case power loss.
func (r *testHost) checkSurvivesPowerLoss(logs [3]*commitlog.Log) {
	r.t.Helper()
	for _, l := range logs {
		r.fill(l, 1)
		r.must(l.Sync())
	}
	r.f.Crash()
	r.disk.LoseUnsyncedData()
	d := r.start()
	for _, found := range d.LogsFoundAtStartup() {
		if found.TopicID != r.id(1) {
			r.t.Fatalf("after a power cut: %+v", found)
		}
	}
	for _, l := range r.three(d, small(), false) {
		r.expectOffsets(l, 0, 1)
	}
}

// Logs that are created in bulk are used only after one sync of the file system, and their topic
// ids survive a power loss.
func TestManyNewLogsShareOneSync(t *testing.T) {
	r := newBulkTestHost(t, 1)
	d := r.start()
	r.f.RecordOps(vfs.MutatingOpKinds()...)
	logs := r.three(d, small(), true)
	if disks, own := r.f.OpCount(vfs.OpSyncDisk), syncsOf(r.f); disks != 1 || own != 0 {
		t.Errorf("%d syncs of the disk, %d of the logs", disks, own)
	}
	r.checkSurvivesPowerLoss(logs)
}

func TestCrashAtEveryOperationOfBulkCreation(t *testing.T) {
	for seed := range uint64(6) {
		for n, crashed := 1, true; crashed; n++ {
			r := newBulkTestHost(t, seed)
			d := r.start()
			r.f.CrashAt(n, vfs.MutatingOpKinds()...)
			_, _ = r.openThree(d, small(), true)
			crashed = r.f.Crashed()
			if seed == 0 {
				r.kill()
			} else {
				r.powerLoss()
			}
			d = r.start()
			logs := r.three(d, small(), false)
			if suspected := d.BrokerRunHistory().SuspectedLosses; len(suspected) > 0 {
				t.Fatalf("seed %d, crash at %d: %v", seed, n, suspected)
			}
			r.checkSurvivesPowerLoss(logs)
		}
	}
}

func TestFailedBulkCreationCanBeRetried(t *testing.T) {
	for n, failed := 1, true; failed; n++ {
		r := newBulkTestHost(t, 1)
		d := r.start()
		r.f.FailNth(n, syscall.ENOSPC, vfs.OpMkdir, vfs.OpCreate, vfs.OpWrite)
		_, err := r.openThree(d, small(), true)
		if failed = err != nil; failed {
			r.checkSurvivesPowerLoss(r.three(d, small(), true))
		}
	}
}

func TestNewLogsFailToOpenIfTheirSyncFails(t *testing.T) {
	r := newBulkTestHost(t, 1)
	d := r.start()
	r.f.FailNth(1, eio, vfs.OpSyncDisk)
	logs, err := r.openThree(d, small(), true)
	if !errors.As(err, new(*files.OfflineError)) || logs != [3]*commitlog.Log{} || d.cache.OpenCount() != 0 {
		t.Errorf("logs %v, %d open files, %v", logs, d.cache.OpenCount(), err)
	}
}

// Linux would report the error to only one of two overlapping syncs.
func TestOverlappingFileSystemSyncsBothReportAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBulkTestHost(t, 1)
		disk, errs := r.start().dirs[0].disk, make(chan error)
		var calls atomic.Int32
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind != vfs.OpSyncDisk || calls.Add(1) > 1 {
				return nil
			}
			time.Sleep(time.Second)
			return &vfs.Fault{Err: eio}
		})
		for range 2 {
			go func() { errs <- disk.Sync() }()
		}
		if first, second := <-errs, <-errs; first == nil || second == nil {
			t.Errorf("the syncs returned %v and %v", first, second)
		}
	})
}

// The process is killed before it has written the failure marker. The page cache contains records
// that never reached the disk, and the next sync has no error to report.
func TestRecordsOfAFailedSyncAreOnTheDiskOrGoneAfterAKill(t *testing.T) {
	// The last ones are too large to be written again, or have a second segment.
	for _, c := range []struct{ records, segmentBytes int32 }{{3, 1 << 20}, {200, 1 << 20}, {40, 4096}} {
		r, config := newBulkTestHost(t, 1), small()
		config.SegmentBytes = c.segmentBytes
		for _, l := range r.three(r.start(), config, true) {
			r.fill(l, int(c.records))
			f, err := r.f.OpenFile(files.SegmentPath(l.Dir(), 0, files.SuffixLog), 2, 0)
			r.must(err)
			r.f.FailNth(1, eio, vfs.OpSync)
			if f.Sync() == nil {
				t.Fatal("the sync has not failed")
			}
		}
		r.kill()
		served, _ := r.openThree(r.start(), config, false) // a log that fails to open serves nothing
		r.f.Crash()
		r.disk.LoseUnsyncedData()
		kept, _ := r.openThree(r.start(), config, false)
		for i, l := range served {
			if c.records == 3 && (l == nil || l.End() != 3) {
				t.Fatalf("log %d was not recovered from the cache", i)
			}
			if l != nil {
				r.expectOffsets(kept[i], 0, l.End())
			}
		}
	}
}

// The startup after a kill is interrupted by a power loss. Records that were synced earlier are
// still present.
func TestPowerLossAtEveryOperationOfBulkRecovery(t *testing.T) {
	for seed := range uint64(5) {
		for n, crashed := 1, true; crashed; n++ {
			r := newBulkTestHost(t, seed)
			for i, l := range r.three(r.start(), small(), true) {
				r.fill(l, 5)
				r.must(l.Sync())
				r.fill(l, []int{0, 3, 40}[i])
			}
			r.kill()
			d := r.start()
			r.f.CrashAt(n, vfs.MutatingOpKinds()...)
			served, _ := r.openThree(d, small(), false)
			crashed = r.f.Crashed()
			r.powerLoss()
			for i, l := range r.three(r.start(), small(), false) {
				r.expectOffsets(l, 0, max(5, l.End()))
				if served[i] != nil {
					r.expectOffsets(l, 0, served[i].End())
				}
			}
		}
	}
}

func TestCorruptionInOneOfManyLogsIsFoundAfterAKill(t *testing.T) {
	r := newBulkTestHost(t, 1)
	for _, l := range r.three(r.start(), small(), true) {
		r.fill(l, 3)
	}
	r.kill()
	r.flip(files.SegmentPath("/d/many-1", 0, files.SuffixLog), 8*100)
	d := r.start()
	logs, err := r.openThree(d, small(), false)
	if !files.IsCorrupt(err) || logs[0] == nil || logs[1] != nil || len(d.BrokerRunHistory().SuspectedLosses) == 0 {
		t.Errorf("logs %v, doubts %v, %v", logs, d.BrokerRunHistory().SuspectedLosses, err)
	}
}

// The transaction of log 0 is open, that of log 1 committed, and that of log 2 aborted.
func TestTransactionsOfManyLogsSurviveAKillAndPowerLoss(t *testing.T) {
	r := newBulkTestHost(t, 1)
	for i, l := range r.three(r.start(), small(), true) {
		mustAppend(t, l, fixture.TransactionalSpec(fixture.BatchSpec{Idempotent: true, PID: 1}))
		if i > 0 {
			_, err := l.Append(fixture.EndTxnMarker(1, 0, i == 1, 1), commitlog.AppendOptions{Now: fixture.BaseTime, Marker: true})
			r.must(err)
		}
	}
	for _, crash := range []func(){r.kill, r.powerLoss} {
		crash()
		for i, l := range r.three(r.start(), small(), false) {
			l.SetHighWatermark(l.End())
			aborted, err := l.AbortedTxns(0, l.End())
			if l.StableOffset() != []int64{0, 2, 2}[i] || len(aborted) != i/2 || len(l.Producers()) != 1 {
				t.Errorf("log %d is stable below %d; aborted %v, %v", i, l.StableOffset(), aborted, err)
			}
		}
	}
}

// A descriptor that no log owns would keep the space of its segment after retention has deleted it.
func TestAbandonedRecoveryLeavesNoFileOpen(t *testing.T) {
	r, c := newBulkTestHost(t, 1), commitlog.DefaultConfig()
	for _, l := range r.three(r.start(), c, true) {
		mustAppend(t, l, fixture.BatchSpec{Size: 100 << 10}) // too much to be written again
	}
	r.kill()
	d := r.start()
	r.three(d, c, false)
	r.close(d)
	if d.cache.OpenCount() != 0 {
		t.Errorf("%d files are open", d.cache.OpenCount())
	}
}

// Recovery leaves new epochs to the flusher. With karst.durability=fsync readers would wait for it.
func TestEpochsOfRecoveredLogsAreSyncedSoon(t *testing.T) {
	for fsync, within := range map[bool]time.Duration{false: time.Second, true: 0} {
		synctest.Test(t, func(t *testing.T) {
			r, c := newBulkTestHost(t, 1), small()
			c.Fsync = fsync
			for _, l := range r.three(r.start(), c, true) {
				r.fill(l, 1)
			}
			r.kill()
			d := r.start()
			defer r.run(d)()
			logs := r.three(d, c, false)
			after(within)
			for _, l := range logs {
				starts, err := files.ReadEpochFile(r.disk, join(l.Dir(), files.EpochFile))
				if l.SyncedEnd() != 1 || len(starts) != 1 {
					t.Errorf("fsync %v: synced to %d with the epochs %v, %v", fsync, l.SyncedEnd(), starts, err)
				}
			}
		})
	}
}

// Otherwise crash recovery would read each of these logs from the disk.
func TestRecoveryPointsOfManySmallLogsAreRecordedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBulkTestHost(t, 1)
		d := r.start()
		defer r.run(d)()
		d.dirs[0].checkpoints.progress.bytes.Store(recoveryPointBytes/16 - 3*minRecoveryRead)
		for _, l := range r.three(d, small(), true) {
			r.fill(l, 1)
		}
		after(6 * time.Second)
		points, err := files.ReadCheckpoint(r.disk, "/d/"+files.RecoveryPointFile)
		if points[files.TopicPartition{Topic: "many"}] != 1 {
			t.Errorf("recovery points %v, %v", points, err)
		}
	})
}

func TestOnlyLargeLogsAmongManyAreRecoveredOneByOne(t *testing.T) {
	for size, want := range map[int]int32{100: 3, 2 << 20: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, c := newBulkTestHost(t, 1), commitlog.DefaultConfig()
			r.o.RecoveryThreads, r.o.SyncWorkers = 1, 3
			for _, l := range r.three(r.start(), c, true) {
				mustAppend(t, l, fixture.BatchSpec{Size: size})
			}
			r.kill()
			d := r.start()
			var reading atomic.Int32
			r.f.SetHook(func(op vfs.Op) *vfs.Fault {
				if op.Kind == vfs.OpRead && strings.HasSuffix(op.Path, files.SuffixLog) {
					reading.Add(1)
					time.Sleep(time.Second)
				}
				return nil
			})
			done := make(chan error)
			go func() { _, err := r.openThree(d, c, false); done <- err }()
			synctest.Wait()
			if reading.Load() != want {
				t.Errorf("%d logs of %d bytes are read at a time, want %d", reading.Load(), size, want)
			}
			r.must(<-done)
		})
	}
}

// The index files of a log that is too small for an index entry are not touched while the broker
// runs. A power loss may have left entries for lost records in them, which Kafka would trust after
// a clean shutdown.
func TestIndexOfASmallLogIsWrittenAtShutdown(t *testing.T) {
	for kept := range int64(2) {
		r := newTestHost(t, 1)
		l := r.log(r.start(), orders, 1)
		r.fill(l, 10)
		r.must(l.Sync()) // it writes the index; the recovery point is not recorded
		f, err := r.disk.OpenFile(segmentPath(0), 2, 0)
		r.must(err)
		index := files.SegmentPath(ordersDir, 0, files.SuffixIndex)
		r.must(f.Truncate(kept*l.Size()/10), f.Sync(), files.Sync(r.disk, index), r.disk.SyncDir(ordersDir))
		r.powerLoss()
		stale := r.size(index)
		d := r.start()
		r.f.RecordOps(vfs.OpRead)
		l = r.log(d, orders, 1)
		r.expectOffsets(l, 0, kept)
		if ops := fmt.Sprint(r.f.RecordedOps()); strings.Contains(ops, ".index") {
			t.Errorf("the index files are used: %s", ops)
		}
		r.close(d)
		if stale == 0 || r.size(index) != 0 {
			t.Errorf("the index had %d bytes, and has %d after the stop", stale, r.size(index))
		}
	}
}
