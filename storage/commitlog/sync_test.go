package commitlog

import (
	"bytes"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// An append starts during a sync, and its write lands after that sync has passed the file. The next
// sync must not treat the file as clean.
func TestWriteDuringSyncIsCoveredByNextSync(t *testing.T) {
	for _, suffix := range []string{files.SuffixLog, files.SuffixTxnIndex} {
		t.Run(suffix, func(t *testing.T) {
			for seed := range uint64(10) {
				mem, name := fixture.NewDisk(seed), files.SegmentName(0)+suffix
				disk := vfs.NewFaulty(mem)
				l := openTest(t, disk)
				mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(0, 0, 1)))
				disk.SetHook(func(op vfs.Op) *vfs.Fault {
					if op.Kind == vfs.OpWrite && strings.HasSuffix(op.Path, name) {
						if err := l.syncer.syncSegments(l.segments.all()); err != nil { // the part that runs concurrently with appends
							t.Error(err)
						}
					}
					return nil
				})
				mustAbort(t, l)
				if err := l.Sync(); err != nil {
					t.Fatal(err)
				}
				want := logtest.ReadFile(t, mem, name)
				mem.PowerLoss()
				if got := logtest.ReadFile(t, mem, name); !bytes.Equal(got, want) {
					t.Fatalf("seed %d: the power cut left %x of the synced %x", seed, got, want)
				}
			}
		})
	}
}

func TestSyncThatRanOutOfDescriptorsIsCompletedByTheNext(t *testing.T) {
	for n := 1; ; n++ {
		disk := vfs.NewFaulty(fixture.NewDisk(1))
		l := openTest(t, disk)
		mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(0, 0, 1)))
		mustAbort(t, l)
		mustAppend(t, l, fixture.BatchSpec{Size: 4000}) // rolls
		left, synced := n, map[string]bool{}
		disk.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpSync {
				synced[filepath.Ext(op.Path)] = true
			}
			if op.Kind == vfs.OpOpen {
				if left--; left == 0 {
					return &vfs.Fault{Err: syscall.EMFILE}
				}
			}
			return nil
		})
		if l.Sync() != nil {
			if err := l.Sync(); err != nil {
				t.Fatal(err)
			}
		}
		if !synced[files.SuffixTxnIndex] || !synced[files.SuffixIndex] || !synced[files.SuffixTimeIndex] {
			t.Errorf("open %d failed, and only these were synced: %v", n, synced)
		}
		if left > 0 {
			return
		}
	}
}

func TestSyncReportsWriteBackErrorSeenByEviction(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk)
	mustAppend(t, l, fixture.BatchSpec{})
	file, syncs := l.segments.active().file, 0
	disk.SetHook(func(op vfs.Op) *vfs.Fault {
		if isLogSync(op) {
			if syncs++; syncs == 2 {
				return &vfs.Fault{Err: syscall.EIO}
			}
			mustAppend(t, l, fixture.BatchSpec{})
			file.beforeEvict(file.v)
		}
		return nil
	})
	if err := l.Sync(); err == nil || l.SyncedEnd() != 0 {
		t.Errorf("%v, synced up to %d; want an error and nothing synced", err, l.SyncedEnd())
	}
}
