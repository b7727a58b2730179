package storage

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func (r *testHost) logOfSize(d *Dirs, tp files.TopicPartition, segmentBytes int32) *commitlog.Log {
	l := r.log(d, tp, byte(1+tp.Partition))
	c := commitlog.DefaultConfig()
	c.SegmentBytes, c.RetentionAge = segmentBytes, -1
	l.SetConfig(c)
	return l
}

// Every sync hangs for a second, as does every operation that frees disk blocks. Virtual time
// advances only while all goroutines are blocked, so an append that takes no time has not waited.
// An append that waits for a lock hangs the test.
func TestNoAppendOrReadWaitsForASync(t *testing.T) {
	slow := []vfs.OpKind{vfs.OpSync, vfs.OpSyncDir, vfs.OpSyncDisk, vfs.OpTruncate, vfs.OpRemove, vfs.OpRename}
	for _, manyLogs := range []int{2, 200} {
		t.Run(fmt.Sprint("shared sync from ", manyLogs), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestHost(t, 1)
				r.o.SharedSyncThreshold = manyLogs
				d := r.start()
				leader, follower := r.logOfSize(d, orders, 2<<20), r.logOfSize(d, clicks, 2<<20)
				defer r.run(d)()
				r.f.SetHook(func(op vfs.Op) *vfs.Fault {
					if slices.Contains(slow, op.Kind) {
						time.Sleep(time.Second)
					}
					return nil
				})
				defer r.f.ClearFaults()
				for i := range int32(400) {
					began := time.Now()
					abortAndReplicate(t, leader, follower, i)
					if took := time.Since(began); took > 0 {
						t.Fatalf("round %d waited %s", i, took)
					}
					time.Sleep(47 * time.Millisecond)
				}
				if n := len(follower.Segments()); n < 5 || leader.SyncedEnd() == 0 || follower.SyncedEnd() == 0 {
					t.Errorf("%d segments, synced up to %d and %d; want rolls and syncs", n, leader.SyncedEnd(), follower.SyncedEnd())
				}
			})
		})
	}
}

// abortAndReplicate writes an aborted transaction, copies it to the follower and reads older records.
func abortAndReplicate(t *testing.T, leader, follower *commitlog.Log, round int32) {
	t.Helper()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	spec, epoch := fixture.TransactionalSpec(fixture.IdempotentSpec(0, round, 1)), round/50
	spec.Size = 60 << 10
	must(leader.Append(spec.Build(), nowIn(epoch)))
	how := commitlog.AppendOptions{Epoch: epoch, Now: time.Now(), Marker: true}
	must(leader.Append(fixture.EndTxnMarker(1, 0, false, 1), how))
	for _, b := range logtest.ReadAll(t, leader, follower.End()) {
		must(follower.AppendAsFollower(epoch, b))
	}
	old, err := leader.Read(commitlog.ReadOptions{From: leader.End() / 2, Before: leader.End(), WholeFirst: true})
	must(nil, err)
	old.Release()
	must(leader.AbortedTxns(leader.End()/2, leader.End()))
}

// stream appends a batch of size bytes every 10 ms.
func stream(t *testing.T, l *commitlog.Log, size int, duration time.Duration) {
	t.Helper()
	for range duration / (10 * time.Millisecond) {
		mustAppend(t, l, fixture.BatchSpec{Size: size})
		after(10 * time.Millisecond)
	}
}

// zeros is the length of the padding in a log's first segment.
func (r *testHost) zeros(l *commitlog.Log) int64 {
	return int64(r.size(files.SegmentPath(l.Dir(), 0, files.SuffixLog))) - l.Size()
}

func TestOnlyBusyLogsGetPreallocatedSpace(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *testHost, *commitlog.Log){
		"idle": func(*testing.T, *testHost, *commitlog.Log) { after(idleAfter + 2*time.Second) },
		"slow": func(t *testing.T, _ *testHost, l *commitlog.Log) { stream(t, l, 1, idleAfter+2*time.Second) },
		"near the reserve": func(t *testing.T, r *testHost, l *commitlog.Log) {
			r.disk.SetCapacity(minFreeBudget)
			stream(t, l, 20_000, 3*time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTestHost(t, 1)
				d := r.start()
				l := r.logOfSize(d, orders, 1<<30)
				defer r.run(d)()
				stream(t, l, 700, 20*time.Second)
				if n := r.f.OpCount(vfs.OpPreallocate); n > 0 || r.zeros(l) > 0 {
					t.Errorf("a slow log has %d reservations and %d zeros", n, r.zeros(l))
				}
				stream(t, l, 20_000, time.Second)
				if n := r.f.OpCount(vfs.OpPreallocate); n == 0 || r.zeros(l) == 0 {
					t.Errorf("a busy log has %d reservations and %d zeros", n, r.zeros(l))
				}
				r.f.RecordOps(vfs.OpPreallocate, vfs.OpTruncate)
				end(t, r, l)
				if ops := r.f.RecordedOps(); r.zeros(l) > 0 || len(ops) == 0 || ops[len(ops)-1].Kind != vfs.OpTruncate {
					t.Errorf("%d zeros are left after %v", r.zeros(l), ops)
				}
			})
		})
	}
}

func TestNoSpaceIsReservedDuringALargeSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		l := r.logOfSize(d, orders, 1<<30)
		defer r.run(d)()
		var syncing atomic.Bool
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpPreallocate && syncing.Load() {
				t.Errorf("%s during a sync", op)
			}
			whole := op.Len == 0 || int64(op.Len)+100_000 > l.Size() // not one of the steps before the sync
			if op.Kind == vfs.OpSync && whole && op.Path == files.SegmentPath(l.Dir(), 0, files.SuffixLog) {
				time.Sleep(time.Millisecond) // lets a preallocator run at the same instant finish
				syncing.Store(true)
				time.Sleep(470 * time.Millisecond)
				syncing.Store(false)
			}
			return nil
		})
		stream(t, l, 60_000, time.Second)
		before := r.f.OpCount(vfs.OpPreallocate)
		stream(t, l, 60_000, 4*time.Second)
		if r.f.OpCount(vfs.OpPreallocate) == before {
			t.Error("nothing was reserved between the syncs")
		}
	})
}
