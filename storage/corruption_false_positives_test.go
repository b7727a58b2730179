package storage

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A full XFS, or any file system without free inodes, cannot create even an empty file.
func TestRetentionWithoutFreeInodesIsNotCorruption(t *testing.T) {
	for _, end := range []func(*testHost){(*testHost).kill, (*testHost).powerLoss} {
		for n, crashed := 1, true; crashed; n++ {
			r := newTestHost(t, uint64(n))
			d, l := r.startWithRecords()
			r.must(d.checkpointAll(), l.AdvanceStartOffset(46))
			r.f.SetHook(failingAll(vfs.OpCreate, syscall.ENOSPC))
			r.f.CrashAt(n, vfs.MutatingOpKinds()...)
			_ = l.ApplyRetention(fixture.BaseTime)
			if crashed = r.f.Crashed(); !crashed && (r.exists(segmentPath(23)) || r.exists(segmentPath(23)+files.SuffixDeleted)) {
				t.Fatal("no room was freed")
			}
			end(r)
			_, l = r.restartIntact()
			r.expectOffsets(l, min(46, l.Start()), 80)
		}
	}
}

func TestTruncationLowersACheckpointWhoseSyncFailed(t *testing.T) {
	r := newTestHost(t, 1)
	d, l := r.startWithRecords()
	r.f.FailNth(1, syscall.EMFILE, vfs.OpSyncDir)
	if d.dirs[0].checkpoints.write(dirstate.CheckpointRecoveryPoint) == nil {
		t.Fatal("no error")
	}
	r.must(l.TruncateTo(fixture.AnyEpoch, 30))
	r.kill()
	_, l = r.restartIntact()
	r.expectOffsets(l, 0, 30)
}

func TestInterruptedMoveIsNotCorruption(t *testing.T) {
	testkit.Slow(t)
	for _, overlay := range []bool{false, true} {
		for how, end := range map[string]func(*testHost){"kill": (*testHost).kill, "power cut": (*testHost).powerLoss} {
			for n, crashed := 1, true; crashed; n++ {
				r := newTestHost(t, uint64(n), "/d", "/e")
				d, l := r.startWithRecords()
				r.must(l.AdvanceStartOffset(23), l.ApplyRetention(fixture.BaseTime), d.checkpointAll())
				r.f.SetHook(func(op vfs.Op) *vfs.Fault {
					if overlay && op.Path == ordersDir {
						return vfs.FailDirRenames(r.disk)(op)
					}
					return nil
				})
				r.f.CrashAt(n, vfs.MutatingOpKinds()...)
				for _, to := range []*directory{d.dirs[1], d.dirs[0]} {
					err := d.mover.moveOne(t.Context(), moveJob{orders, to})
					if !r.f.Crashed() {
						r.must(err)
					}
				}
				crashed = r.f.Crashed()
				for range 2 {
					end(r)
					l, err := r.start().Open(orders, r.id(1), small())
					if err != nil {
						t.Fatalf("overlay %v, %s at %d: %v", overlay, how, n, err)
					}
					r.expectOffsets(l, 23, 80)
				}
			}
		}
	}
}

func TestPartitionDirectoryMayBeASymbolicLink(t *testing.T) {
	root, elsewhere := t.TempDir(), join(t.TempDir(), "moved")
	r := newTestHost(t, 1, root)
	d := r.startOn(vfs.OS())
	l := r.log(d, orders, 1)
	r.fill(l, 3)
	r.must(d.Close(), os.Rename(l.Dir(), elsewhere), os.Symlink(elsewhere, l.Dir()))
	if found, err := inspect.ScanKafkaLogDirs(vfs.OS(), []string{root}); err != nil || len(found.Topics) != 1 {
		t.Errorf("an import finds %+v, %v", found, err)
	}
	d = r.startOn(vfs.OS())
	r.expectOffsets(r.log(d, orders, 1), 0, 3)
	r.must(d.Close(), os.RemoveAll(elsewhere))
	d = r.startOn(vfs.OS())
	if _, err := d.Open(orders, r.id(1), small()); !files.IsCorrupt(err) {
		t.Errorf("link without a target: %v", err)
	}
	r.close(d)
}

// A batch begins with zeros, so it can be intact even though its first bytes are in a lost sector.
func TestLostSectorMayOverlapTheNextIntactBatch(t *testing.T) {
	const sectorSize = 512
	r := newTestHost(t, 1)
	l := r.log(r.start(), orders, 1)
	mustAppend(t, l, fixture.BatchSpec{Size: 2*sectorSize - 4 - (batchBytes - 100)})
	r.fill(l, 1)
	r.edit(segmentPath(0), func(p []byte) []byte { clear(p[sectorSize : 2*sectorSize]); return p })
	r.powerLoss()
	r.expectOffsets(r.log(r.start(), orders, 1), 0, 0)
}

func TestManifestIsNotRewrittenForEachOfManyLogs(t *testing.T) {
	r := newTestHost(t, 1)
	d := r.start()
	var all []files.TopicPartition
	var requests []OpenLogRequest
	for i := range largeManifest + 10 {
		all = append(all, files.TopicPartition{Topic: fmt.Sprint("t", i), Partition: 0})
		requests = append(requests, OpenLogRequest{TopicPartition: all[i], TopicID: r.id(1), Config: small()})
	}
	r.must(d.OpenAll(t.Context(), requests[10:], func(_ files.TopicPartition, _ *commitlog.Log, err error) { r.must(err) }))
	r.f.RecordOps(vfs.OpRename)
	for _, tp := range all[:10] {
		r.log(d, tp, 1)
	}
	r.must(d.QuarantineLogs(all[5:25]...))
	if n := strings.Count(fmt.Sprint(r.f.RecordedOps()), dirstate.ManifestFile+files.SuffixTmp); n != 1 {
		t.Errorf("written %d times", n)
	}
	r.powerLoss()
	state, err := dirstate.Read(r.disk, "/d")
	r.must(err)
	if len(state.MissingPartitionDirs()) > 0 || len(state.ManifestEntries) != len(all)-20 {
		t.Errorf("%d listed, missing %v", len(state.ManifestEntries), state.MissingPartitionDirs())
	}
}
