package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

const eio = syscall.EIO

// crashScenario is the work of one process in the crash tests: it writes to two topics, deletes and
// recreates one of them, writes checkpoints, and shuts down cleanly. It records what must be
// durable, and stops at the first error.
type crashScenario struct {
	r    *testHost
	ends map[byte]int64 // the synced end offset, by topic id
	gone bool           // the clicks topic with id 2 was deleted
	made bool           // the clicks topic with id 3 was created
}

func (v *crashScenario) run() error {
	d, err := OpenDirs(v.r.o)
	if err != nil {
		return err
	}
	return v.runIn(d)
}

func (v *crashScenario) runIn(d *Dirs) error {
	l, err := d.Open(orders, v.r.id(1), small())
	if err != nil {
		return err
	}
	if err := v.write(l, 1, 25); err != nil {
		return err
	}
	l.SetHighWatermark(20)
	if err := l.AdvanceStartOffset(5); err != nil {
		return err
	}
	if !v.gone {
		if err := v.replace(d); err != nil {
			return err
		}
	}
	c, err := d.Open(clicks, v.r.id(3), small())
	if err != nil {
		return err
	}
	v.made = true
	if err := v.write(c, 3, 7); err != nil {
		return err
	}
	if err := d.checkpointAll(); err != nil {
		return err
	}
	if err := c.TruncateTo(fixture.AnyEpoch, c.End()-2); err != nil {
		return err
	}
	v.ends[3] = min(v.ends[3], c.End())
	if err := v.write(c, 3, 3); err != nil {
		return err
	}
	return d.Close()
}

// replace creates the clicks topic with one id, a log start offset and a high recovery point, and
// then deletes it.
func (v *crashScenario) replace(d *Dirs) error {
	c, err := d.Open(clicks, v.r.id(2), small())
	if err != nil {
		return err
	}
	if err := v.write(c, 2, 50); err != nil {
		return err
	}
	c.SetHighWatermark(50)
	if err := c.AdvanceStartOffset(45); err != nil {
		return err
	}
	if err := d.checkpointAll(); err != nil {
		return err
	}
	v.gone = true
	return d.DeleteLog(clicks)
}

func (d *Dirs) checkpointAll() error {
	var errs []error
	for kind := range dirstate.NumCheckpointKinds {
		errs = append(errs, d.dirs[0].checkpoints.write(kind))
	}
	return errors.Join(errs...)
}

func (v *crashScenario) write(l *commitlog.Log, id byte, n int) error {
	if err := fill(l, n); err != nil {
		return err
	}
	if err := l.Sync(); err != nil {
		return err
	}
	v.ends[id] = l.End()
	return fill(l, 2) // not synced
}

// check starts once more, on a healthy disk, and verifies everything that must be durable.
func (v *crashScenario) check() error {
	d, err := OpenDirs(v.r.o)
	if err != nil {
		return err
	}
	l, err := d.Open(orders, v.r.id(1), small())
	if err != nil {
		return err
	}
	if _, err := logtest.TryReadAll(l, l.Start(), 1<<20); err != nil || l.Start() > 5 || l.End() < v.ends[1] {
		return fmt.Errorf("orders: %d-%d, %d was synced, %w", l.Start(), l.End(), v.ends[1], err)
	}
	id := byte(2)
	if v.made || v.gone {
		id = 3
	}
	c, err := d.Open(clicks, v.r.id(id), small())
	if err != nil {
		return err
	}
	got, err := logtest.TryReadAll(c, c.Start(), 1<<20)
	switch {
	case err != nil || c.End() < v.ends[id]:
		return fmt.Errorf("clicks: %d-%d, %d was synced, %w", c.Start(), c.End(), v.ends[id], err)
	case id == 3 && (c.Start() != 0 || len(got) > 40):
		return fmt.Errorf("clicks: the new topic begins at %d with %d batches of the old one", c.Start(), len(got))
	}
	return d.Close()
}

// The process may crash at any operation, through a kill or a power loss. Synced records survive, a
// deleted log is not mistaken for another one, and startup never fails.
func TestDirectoriesSurviveACrashAtEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for _, power := range []bool{false, true} {
		for n := 1; ; n++ {
			seeds := []uint64{0, overlaySeed}
			if power {
				seeds = append(seeds, 1, 2)
			}
			done := true
			for _, seed := range seeds {
				done = crashDirs(t, n, seed, power) && done
			}
			if done {
				t.Logf("power %v: %d operations", power, n-1)
				break
			}
		}
	}
}

// overlaySeed runs on a file system that ignores case and cannot rename directories.
const overlaySeed = 4

func crashDirs(t *testing.T, n int, seed uint64, power bool) (done bool) {
	r := newTestHost(t, seed)
	if seed == 2 {
		r.o.SharedSyncThreshold = 1
	}
	v := &crashScenario{r: r, ends: map[byte]int64{}}
	end := func() {
		r.f.Crash()
		if power {
			r.disk.PowerLoss()
		} else {
			r.disk.KillProcess()
		}
	}
	if seed%2 == 1 { // run the scenario once first, so that the crashing run starts with existing logs
		r.f = vfs.NewFaulty(r.disk)
		r.o.FS = r.f
		if err := v.run(); err != nil {
			t.Fatal(err)
		}
		v.gone = true
	}
	r.f = vfs.NewFaulty(r.disk)
	r.f.CrashAt(n, vfs.MutatingOpKinds()...)
	if seed == overlaySeed {
		r.disk.IgnoreCase()
		r.f.SetHook(vfs.FailDirRenames(r.disk))
	}
	r.o.FS = r.f
	err := v.run()
	done = !r.f.Crashed()
	if done && err != nil {
		t.Fatal(err)
	}
	end()
	for range 2 { // the second startup checks what the first one left
		r.f = vfs.NewFaulty(r.disk)
		r.o.FS = r.f
		if err := v.check(); err != nil {
			t.Fatalf("crash at %d, seed %d, power %v: %v", n, seed, power, err)
		}
		end()
	}
	return done
}

// Any operation may fail once. Either the scenario continues, or the directory goes offline. After
// a restart on a healthy disk, all synced records are present.
func TestEveryDirectoryOperationFailsOnce(t *testing.T) {
	testkit.Slow(t)
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		for n := 1; ; n++ {
			r := newTestHost(t, uint64(n))
			v := &crashScenario{r: r, ends: map[byte]int64{}}
			r.f = vfs.NewFaulty(r.disk)
			r.f.FailNth(n, cause)
			r.o.FS = r.f
			before := r.f.OpCount()
			err := v.run()
			hit := r.f.OpCount()-before >= n
			r.powerLoss()
			r.f = vfs.NewFaulty(r.disk)
			r.o.FS = r.f
			if cerr := v.check(); cerr != nil {
				t.Fatalf("operation %d fails with %v (%v): %v", n, cause, err, cerr)
			}
			if !hit {
				break
			}
		}
	}
}

// Records that OnSynced has reported survive the worst-case power loss.
func TestRecordsReportedAsSyncedSurvivePowerLoss(t *testing.T) {
	for seed := range uint64(20) {
		r := newTestHost(t, seed, "/a", "/b")
		d := r.start()
		rng := rand.New(rand.NewPCG(seed, 1))
		logs := []*commitlog.Log{r.log(d, orders, 1), r.log(d, clicks, 2)}
		for range 40 {
			l := logs[rng.IntN(2)]
			r.fill(l, 1+rng.IntN(5))
			if rng.IntN(4) == 0 {
				d.RequestSync(l)
				s := d.dirs[0].syncs.queue.pop(100)
				if s == nil {
					s = d.dirs[1].syncs.queue.pop(100)
				}
				s.dir.syncs.syncOne(s)
			}
		}
		r.f.Crash()
		r.disk.LoseUnsyncedData()
		d = r.start()
		for i, tp := range []files.TopicPartition{orders, clicks} {
			l := r.log(d, tp, byte(i+1))
			if l.End() < r.synced[tp] || r.synced[tp] == 0 {
				t.Fatalf("seed %d: %s ends at %d, %d was synced", seed, tp, l.End(), r.synced[tp])
			}
			r.expectOffsets(l, 0, l.End())
		}
	}
}

// Starting at any operation, the disk fails in the ways that the kernel allows. The broker restarts
// without a reboot and continues. A later power loss destroys no synced record.
func TestSyncedRecordsSurviveKernelFaultsAtEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for name, fault := range map[string]func(vfs.Op) *vfs.Fault{
		"full at the sync": vfs.FailSyncs(syscall.ENOSPC), "read-only": vfs.FailAsReadOnly,
	} {
		for n, hit := 1, true; hit; n++ {
			r := newTestHost(t, uint64(n))
			v := &crashScenario{r: r, ends: map[byte]int64{}}
			r.f = vfs.NewFaulty(r.disk)
			r.f.SetHook(func(op vfs.Op) *vfs.Fault {
				if r.f.OpCount(vfs.MutatingOpKinds()...) < n || strings.HasPrefix(op.Path, "/karst.") { // DataDir is on a healthy disk
					return nil
				}
				return fault(op)
			})
			r.o.FS, r.o.DataDir = r.f, "/"
			hit = v.run() != nil
			r.kill()
			r.o.FS = r.disk
			err := v.run()
			r.powerLoss()
			if err := errors.Join(err, v.check()); err != nil {
				t.Fatalf("%s from operation %d: %v", name, n, err)
			}
		}
	}
}

// The disk stalls at any operation and later responds again. Operations during the stall are
// rejected with a *StallError, the directory returns to service, and a later crash destroys no
// synced record.
func TestDirectoryRecoversFromAStallAtEveryOperation(t *testing.T) {
	testkit.Slow(t)
	for _, end := range []func(*testHost){(*testHost).kill, (*testHost).powerLoss} {
		for n, hit := 1, true; hit && !t.Failed(); n++ {
			synctest.Test(t, func(t *testing.T) { hit = stallDirs(t, n, end) })
		}
	}
}

func stallDirs(t *testing.T, n int, end func(*testHost)) (hit bool) {
	r := newTestHost(t, uint64(n))
	r.o.StallTimeout = time.Second
	v, d := &crashScenario{r: r, ends: map[byte]int64{}}, r.start()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go d.watchDisks(ctx)
	unstalled, finished, from := make(chan struct{}), make(chan error, 1), r.f.OpCount(vfs.MutatingOpKinds()...)+n
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if r.f.OpCount(vfs.MutatingOpKinds()...) < from {
			return nil
		}
		return vfs.StallUntil(unstalled)(op)
	})
	go func() { finished <- v.runIn(d) }()
	after(2 * time.Second)
	hit = r.f.OpCount(vfs.MutatingOpKinds()...) >= from
	during := d.Problems()
	close(unstalled)
	if err := <-finished; err != nil && !errors.As(err, new(*files.StallError)) || hit && len(during) == 0 {
		t.Fatalf("stall at %d: %v, problems %v", n, err, during)
	}
	after(time.Second)
	if l, err := d.Open(orders, r.id(1), small()); !errors.Is(err, ErrClosed) { // a shutdown does not wait for the disk
		r.must(err)
		r.must(v.write(l, 1, 3), d.checkpointAll())
	}
	end(r)
	r.o.FS = r.disk
	if err := v.check(); err != nil {
		t.Fatalf("stall at %d: %v", n, err)
	}
	return hit
}
