package quorum

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

// Brokers that share a storage system stall together. All must survive, and one must lead afterwards.
func TestQuorumSurvivesStallOfAllDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var disks []*hangingStore
		tr := begin(t, quorumConfig{nodes: 3, pipes: true, tune: func(q *Quorum) {
			h := &hangingStore{LogStore: q.log.LogStore}
			q.log.LogStore, disks = h, append(disks, h)
			q.o.Fatal = func(err error) { t.Errorf("node %d: %v", q.o.LocalID, err) }
		}})
		tr.leader().create(t, 0, 1)
		tr.awaitSameImage()
		for _, d := range disks {
			time.AfterFunc(50*time.Second, d.hang())
		}
		if err := tr.leader().Propose(t.Context(), topic(1)); err == nil {
			t.Error("committed without a disk")
		}
		time.Sleep(2 * time.Minute)
		tr.leader().create(t, 2, 3)
		tr.awaitSameImage()
	})
}

// failsAfterTruncation fails the first append that follows a truncation.
type failsAfterTruncation struct {
	raft.LogStore
	armed, failed atomic.Bool
}

func (f *failsAfterTruncation) DeleteRange(first, last uint64) error {
	f.armed.Store(true)
	return f.LogStore.DeleteRange(first, last)
}

func (f *failsAfterTruncation) StoreLogs(logs []*raft.Log) error {
	if f.armed.Swap(false) {
		f.failed.Store(true)
		return syscall.ENOSPC
	}
	return f.LogStore.StoreLogs(logs)
}

func TestFollowerCatchesUpWhenTheAppendAfterATruncationFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disks := map[metadata.BrokerID]*failsAfterTruncation{}
		tr := begin(t, quorumConfig{nodes: 3, pipes: true, tune: func(q *Quorum) {
			disks[q.o.LocalID] = &failsAfterTruncation{LogStore: q.log.LogStore}
			q.log.LogStore = disks[q.o.LocalID]
		}})
		old, other := tr.leader(), tr.followers()[0]
		old.create(t, 0, 1)
		tr.awaitSameImage()
		tr.isolate(old.id, true)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := old.Propose(ctx, topic(99)); err == nil {
			t.Fatal("committed without a majority")
		}
		other.create(t, 1, 11)
		tr.isolate(old.id, false)
		tr.awaitSameImage()
		if !disks[old.id].failed.Load() {
			t.Error("no append failed")
		}
	})
}

func TestOpenRemovesUnfinishedFiles(t *testing.T) {
	dir := t.TempDir()
	r := start(t, Options{Dir: dir})
	r.create(t, 0, 1)
	r.mustStop(t)
	snapshot, compacted := filepath.Join(dir, snapshotsDir, "2-9-17.tmp"), filepath.Join(dir, boltName+".compact")
	err := errors.Join(os.Mkdir(snapshot, 0o755), os.WriteFile(filepath.Join(snapshot, "state.bin"), []byte("x"), 0o644),
		os.WriteFile(compacted, []byte("x"), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	start(t, Options{Dir: dir}).create(t, 1, 2)
	for _, path := range []string{snapshot, compacted} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// A directory in the place of a file makes reads fail with an errno, as a failing disk does.
func TestReadErrorIsNotReportedAsCorruption(t *testing.T) {
	for _, pattern := range []string{boltName, "snapshots/*/meta.json", "snapshots/*/state.bin"} {
		dir := t.TempDir()
		r := start(t, Options{Dir: dir})
		r.create(t, 0, 1)
		if err := r.node.Load().Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		r.mustStop(t)
		paths, _ := filepath.Glob(filepath.Join(dir, pattern))
		if err := errors.Join(os.Remove(paths[0]), os.MkdirAll(filepath.Join(paths[0], "x"), 0o755)); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(Options{Dir: dir, LocalID: 1}); !errors.Is(err, syscall.EISDIR) || errors.As(err, new(*CorruptionError)) {
			t.Errorf("%s: %v", pattern, err)
		}
	}
}

// fullStable cannot store the term while full is set.
type fullStable struct {
	raft.StableStore
	full atomic.Bool
}

func (f *fullStable) SetUint64(key []byte, value uint64) error {
	if f.full.Load() {
		return syscall.ENOSPC
	}
	return f.StableStore.SetUint64(key, value)
}

func TestFailedTermWriteIsRetried(t *testing.T) {
	for name, then := range map[string]func(*testing.T, *running, *fullStable){
		"is retried": func(t *testing.T, r *running, disk *fullStable) {
			disk.full.Store(false)
			r.create(t, 0, 1)
		},
		"does not hold up a stop": func(t *testing.T, r *running, _ *fullStable) { r.mustStop(t) },
		"is fatal after the limit": func(t *testing.T, r *running, _ *fullStable) {
			time.Sleep(time.Minute)
			if err := r.stop(); !errors.Is(err, syscall.ENOSPC) {
				t.Errorf("ended with %v", err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, err := Open(Options{LocalID: 1})
				if err != nil {
					t.Fatal(err)
				}
				disk := &fullStable{StableStore: q.stable}
				disk.full.Store(true)
				q.stable = disk
				r := run(t, q)
				time.Sleep(20 * time.Second)
				if r.IsLeader() || r.Term() != 1 {
					t.Errorf("went on to term %d without storing it", r.Term())
				}
				then(t, r, disk)
			})
		})
	}
}

// karst.metadata.stall.ms may be raised while a write hangs.
func TestExceedingStallLimitStopsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fatal := make(chan error, 1)
		q, h := openHanging(t, func(err error) { fatal <- err })
		r := run(t, q)
		r.create(t, 0, 1)
		defer h.hang()()
		began := time.Now()
		if err := r.Propose(t.Context(), topic(1)); err == nil || !errors.As(r.LogWriteError(), new(*StallError)) {
			t.Errorf("proposal: %v, problem: %v", err, r.LogWriteError())
		}
		r.SetWriteStallLimit(90 * time.Second)
		if err := <-fatal; !errors.As(err, new(*StallError)) || time.Since(began).Round(time.Second) != 90*time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

func TestOnlyHeldLockIsReportedAsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, errno := range []syscall.Errno{syscall.EWOULDBLOCK, syscall.ENOLCK, syscall.ENOSYS, syscall.EIO} {
			err := awaitLock(boltName, func() error { return errno })
			if locked := errors.As(err, new(*LockedError)); locked != (errno == syscall.EWOULDBLOCK) || !locked && !errors.Is(err, errno) {
				t.Errorf("%v: %v", errno, err)
			}
		}
		free := time.Now().Add(lockTimeout / 2)
		err := awaitLock(boltName, func() error {
			if time.Now().Before(free) {
				return syscall.EWOULDBLOCK
			}
			return nil
		})
		if err != nil {
			t.Errorf("a lock that is released in time: %v", err)
		}
	})
}

func TestProcessSuspensionIsNotDiskStall(t *testing.T) {
	w := &watchdog{timeout: 2 * time.Second, logger: slog.New(slog.DiscardHandler), fatal: func(err error) { t.Error(err) }}
	suspend := exec.Command("sh", "-c", "kill -STOP $PPID; sleep 2.5; kill -CONT $PPID")
	err := w.write(func() error {
		defer time.Sleep(10 * time.Millisecond) // timers that are due fire first
		return suspend.Run()
	})
	if err != nil {
		t.Fatal(err)
	}
}
