package storage

import (
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/journal"
)

// isCommit reports whether an operation is on a journal file that accepts commits.
func isCommit(op vfs.Op) bool {
	return strings.Contains(op.Path, "/d/karst.journal") && !strings.HasSuffix(op.Path, ".retired")
}

// runWithJournal runs a directory whose journal is in use, and returns a log with one durable record.
func (r *testHost) runWithJournal(segmentBytes int32) (d *Dirs, l *commitlog.Log, stop func()) {
	d = r.start()
	config := commitlog.DefaultConfig()
	config.Fsync, config.SegmentBytes = true, segmentBytes
	l, err := d.Open(orders, r.id(1), config)
	r.must(err)
	stop = r.run(d)
	r.appendAndRequest(d, l, 100)
	return d, l, stop
}

func (r *testHost) appendAndRequest(d *Dirs, l *commitlog.Log, bytes int) {
	mustAppend(r.t, l, fixture.BatchSpec{Size: bytes})
	d.RequestSync(l)
	synctest.Wait()
}

// delayFirstCommit makes the next write of a commit take a millisecond, and then end with fault.
func (r *testHost) delayFirstCommit(fault *vfs.Fault) (commits *atomic.Int32) {
	commits = new(atomic.Int32)
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpWrite && isCommit(op) && commits.Add(1) == 1 {
			time.Sleep(time.Millisecond)
			return fault
		}
		return nil
	})
	return commits
}

// The second commit does not wait for the first one to be written, but is acknowledged only after
// it.
func TestCommitsOverlapAndFinishInOrder(t *testing.T) {
	for name, c := range map[string]struct {
		fault *vfs.Fault
		cut   bool
		want  int64
	}{
		"success": {want: 3}, "failure": {fault: &vfs.Fault{Err: syscall.ENOSPC}, want: 3}, "power loss": {cut: true, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			d, l, stop := r.runWithJournal(1 << 30)
			commits := r.delayFirstCommit(c.fault)
			r.appendAndRequest(d, l, 100)
			r.appendAndRequest(d, l, 100)
			if commits.Load() != 2 || l.SyncedEnd() != 1 {
				t.Errorf("%s: %d commits have begun, synced up to %d", name, commits.Load(), l.SyncedEnd())
			}
			if !c.cut {
				after(time.Millisecond)
			}
			synced := l.SyncedEnd()
			r.loseUnsynced()
			stop()
			if synced != c.want {
				t.Errorf("%s: synced up to %d", name, synced)
			}
			r.expectOffsets(r.reopenIntact(), 0, c.want)
		})
	}
}

func (r *testHost) reopenIntact() *commitlog.Log {
	r.t.Helper()
	d := r.start()
	if suspected := d.BrokerRunHistory().SuspectedLosses; len(suspected) > 0 {
		r.t.Errorf("doubts %v", suspected)
	}
	return r.log(d, orders, 1)
}

// A commit in the next file would be replayed without the interrupted one before it, and leave a
// hole in the segment.
func TestCommitToTheNextFileWaitsForEarlierOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d, l, stop := r.runWithJournal(1 << 30)
		r.delayFirstCommit(nil)
		r.appendAndRequest(d, l, 100)
		d.dirs[0].journal.BeginFileRemoval(journal.ScopeUsedFiles)
		r.appendAndRequest(d, l, 100)
		r.loseUnsynced()
		stop()
		r.expectOffsets(r.reopenIntact(), 0, 1)
	})
}

// All syncs other than those of commits hang here, and no record waits for one.
func TestRequestsWaitOnlyForTheJournal(t *testing.T) {
	for name, work := range map[string]func(*testHost, *Dirs, *commitlog.Log){
		"background sync": func(_ *testHost, _ *Dirs, l *commitlog.Log) { _ = l.Sync() },
		"roll": func(r *testHost, d *Dirs, l *commitlog.Log) {
			mustAppend(r.t, l, fixture.BatchSpec{Size: 8000})
			d.RequestSync(l)
		},
		"retirement": func(_ *testHost, d *Dirs, _ *commitlog.Log) {
			_ = finish(d, d.dirs[0].journal.BeginFileRemoval(journal.ScopeUsedFiles))
		},
		"topic creation": func(r *testHost, d *Dirs, _ *commitlog.Log) { _, _ = d.Open(clicks, r.id(2), small()) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			d, l, stop := r.runWithJournal(8 << 10)
			defer stop()
			r.appendAndRequest(d, l, 500)
			hung := make(chan struct{})
			defer close(hung)
			var hangs atomic.Bool
			r.f.SetHook(func(op vfs.Op) *vfs.Fault {
				if op.Kind == vfs.OpSyncDir || op.Kind == vfs.OpSync && !isCommit(op) {
					hangs.Store(true)
					<-hung
				}
				return nil
			})
			go work(r, d, l) // the bubble waits for it
			synctest.Wait()
			r.appendAndRequest(d, l, 50)
			if !hangs.Load() || l.SyncedEnd() != l.End() {
				t.Errorf("%s: a sync hangs: %t; synced up to %d of %d", name, hangs.Load(), l.SyncedEnd(), l.End())
			}
		})
	}
}

// A busy journal overwrites its files and stays within its bound. Nothing of a file's earlier use is
// replayed, and a record leaves the journal within two minutes.
func TestBusyJournalReusesItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = largeSyncBytes - 1000
		r := newTestHost(t, 1)
		d, l, stop := r.runWithJournal(1 << 30)
		var reused atomic.Bool
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpRename && strings.HasSuffix(op.Path, ".retired") && strings.HasSuffix(op.To, ".retired") {
				reused.Store(true)
			}
			return nil
		})
		for !reused.Load() && l.Size() < 2*journalRetireBytes {
			r.appendAndRequest(d, l, size)
			after(time.Millisecond)
		}
		r.must(l.TruncateTo(0, 1))
		for range 120 {
			r.appendAndRequest(d, l, 100)
			after(time.Second)
		}
		length := 0
		for _, path := range r.journalFiles() {
			length += r.size(path)
		}
		if !reused.Load() || length > 2<<20 {
			t.Errorf("a file was reused: %t; the files still have %d bytes", reused.Load(), length)
		}
		r.loseUnsynced()
		stop()
		r.expectOffsets(r.reopenIntact(), 0, 121)
	})
}

// Appends, rolls, syncs of segments and a power loss all come at the same time, on a disk that
// completes commits in any order.
func TestConcurrentSyncsSurviveAPowerLoss(t *testing.T) {
	for seed := range uint64(40) {
		synctest.Test(t, func(t *testing.T) { loseConcurrentSyncs(t, seed) })
	}
}

func loseConcurrentSyncs(t *testing.T, seed uint64) {
	r := newTestHost(t, seed)
	d := r.start()
	logs := r.many(d, 4)
	stop := r.run(d)
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 1))
	draw := func(n int) int { mu.Lock(); defer mu.Unlock(); return random.IntN(n) }
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if isCommit(op) && (op.Kind == vfs.OpWrite || op.Kind == vfs.OpSync) {
			time.Sleep(time.Duration(draw(3000)) * time.Microsecond)
		}
		return nil
	})
	var writers sync.WaitGroup
	synced := make([]int64, len(logs))
	for i, l := range logs {
		writers.Go(func() {
			for {
				b := fixture.BatchSpec{Size: 100 + draw(900)}.Build()
				if _, err := l.Append(b, nowIn(0)); err != nil {
					return
				}
				synced[i] = l.SyncedEnd()
				d.RequestSync(l)
				time.Sleep(time.Duration(draw(2000)) * time.Microsecond)
			}
		})
	}
	time.Sleep(time.Duration(10+draw(100)) * time.Millisecond)
	r.powerLoss()
	writers.Wait()
	stop()
	for i, l := range r.many(r.start(), 4) {
		if l.End() < synced[i] {
			t.Fatalf("seed %d: log %d ends at %d, but was synced up to %d", seed, i, l.End(), synced[i])
		}
		r.expectOffsets(l, 0, l.End())
	}
}

// The journal accepts the records of a new segment before the segment's name is durable. A power
// loss may lose that name, but keep the name of a newer segment.
func TestJournalAcrossTwoRolls(t *testing.T) {
	for seed := range uint64(40) {
		r := newTestHost(t, seed)
		d := r.start()
		l, js := r.log(d, orders, 1), &d.dirs[0].journal
		r.must(js.PrepareNextFile())
		for range 3 { // each record needs a segment of its own
			mustAppend(t, l, fixture.BatchSpec{Size: 3000})
			r.must(js.Sync([]journal.SyncRequest{{Log: l}}))
		}
		if l.SyncedEnd() != 2 || l.RecoveryPoint() != 0 {
			t.Fatalf("synced up to %d, recovery point %d", l.SyncedEnd(), l.RecoveryPoint())
		}
		r.powerLoss()
		if end := r.reopenIntact().End(); end < 2 {
			t.Fatalf("seed %d: the log ends at %d", seed, end)
		}
	}
}
