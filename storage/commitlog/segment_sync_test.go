package commitlog

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/iosched"
)

func TestCrashAtEveryStepOfASync(t *testing.T) {
	testkit.Slow(t)
	crashPadded(t, 500, func(o *Options) { o.Queue = iosched.New(128) })
}

func inSteps(o *Options) { o.Queue, o.Config.SegmentBytes = iosched.New(10_000), 1<<30 }

func isLogSync(op vfs.Op) bool {
	return op.Kind == vfs.OpSync && op.Path == files.SegmentPath(fixture.PartitionDir, 0, files.SuffixLog)
}

// wholeSyncsOnly is a file system that cannot sync a part of a file.
type wholeSyncsOnly struct{ vfs.FS }

type wholeSyncFile struct{ vfs.File }

func (w wholeSyncsOnly) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := w.FS.OpenFile(name, flag, perm)
	return wholeSyncFile{f}, err
}

func (wholeSyncFile) SyncPrefix(int64) (bool, error) { return false, nil }

func TestIncrementalSyncSurvivesPowerLoss(t *testing.T) {
	for name, c := range map[string]struct {
		bytes, steps int // steps are write-backs and syncs
		change       func(*Options)
	}{
		"small":          {1000, 1, inSteps},
		"large":          {45_000, 5 + 4, inSteps},
		"far behind":     {950_000, 96 + 15, inSteps},
		"fsync":          {45_000, 5 + 4, with(func(c *Config) { c.Fsync = true })},
		"flush.messages": {45_000, 1, with(func(c *Config) { c.FlushMessages = 1000 })},
		"unsupported":    {45_000, 5 + 1, func(o *Options) { o.FS = wholeSyncsOnly{o.FS} }},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(10) {
				mem, steps := fixture.NewDisk(seed), 0
				disk := vfs.NewFaulty(mem)
				l := openTest(t, disk, inSteps, c.change)
				disk.SetHook(func(op vfs.Op) *vfs.Fault {
					if isLogSync(op) {
						steps++
						mustAppend(t, l, fixture.BatchSpec{}) // does not wait, and this sync does not cover it
					}
					return nil
				})
				for range 2 {
					steps = 0
					end := mustAppend(t, l, fixture.BatchSpec{Size: c.bytes}).End
					if err := l.Sync(); err != nil || steps != c.steps || l.SyncedEnd() != end {
						t.Fatalf("synced up to %d in %d steps (%v), want %d in %d", l.SyncedEnd(), steps, err, end, c.steps)
					}
				}
				mem.PowerLoss()
				if end := openTest(t, mem, inSteps).End(); end < l.SyncedEnd() {
					t.Fatalf("seed %d: the log ends at %d, but was synced up to %d", seed, end, l.SyncedEnd())
				}
			}
		})
	}
}

func TestPrefixSyncSurvivesPowerLoss(t *testing.T) {
	for seed := range uint64(10) {
		mem := fixture.NewDisk(seed)
		disk := vfs.NewFaulty(mem)
		l := openTest(t, disk, inSteps)
		end := mustAppend(t, l, fixture.BatchSpec{Size: 45_000}).End
		disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if isLogSync(op) {
				mustAppend(t, l, fixture.BatchSpec{Size: 20_000}) // too large for the running sync to include
			}
			return nil
		})
		err := l.Sync()
		mem.PowerLoss()
		if got := openTest(t, mem, inSteps).End(); err != nil || got < end {
			t.Fatalf("seed %d: the log ends at %d, but was synced up to %d (%v)", seed, got, end, err)
		}
	}
}

func TestFailedIncrementalSyncTakesLogOffline(t *testing.T) {
	for failing := range 5 + 4 {
		disk, left := vfs.NewFaulty(fixture.NewDisk(1)), failing
		l := openTest(t, disk, inSteps)
		mustAppend(t, l, fixture.BatchSpec{Size: 45_000})
		disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if isLogSync(op) {
				if left--; left == -1 {
					return &vfs.Fault{Err: syscall.EIO}
				}
			}
			return nil
		})
		for range 2 {
			if err := l.Sync(); !errors.As(err, new(*files.OfflineError)) || l.SyncedEnd() != 0 {
				t.Errorf("step %d: %v, synced up to %d; want an offline log with nothing synced", failing, err, l.SyncedEnd())
			}
		}
	}
}

// XFS writes all of a file's unsynced bytes in one burst when the file is truncated.
func TestARolledSegmentIsWrittenBackBeforeItIsTruncated(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, inSteps, with(func(c *Config) { c.Delete, c.RetentionBytes = true, 4<<20 })) // rolls at 1 MiB
	l.segments.active().prealloc.block.Store(64 << 10)
	var written, atTruncation int
	disk.SetHook(func(op vfs.Op) *vfs.Fault {
		if isLogSync(op) {
			written++
		} else if op.Kind == vfs.OpTruncate && op.Path == files.SegmentPath(fixture.PartitionDir, 0, files.SuffixLog) {
			atTruncation = written
			if written == 0 {
				t.Error("the segment is truncated with all its bytes unsynced")
			}
		}
		return nil
	})
	for range 12 {
		mustAppend(t, l, fixture.BatchSpec{Size: 100_000})
	}
	if err := l.Sync(); err != nil || atTruncation < 100 {
		t.Errorf("truncated after %d steps: %v", atTruncation, err)
	}
}
