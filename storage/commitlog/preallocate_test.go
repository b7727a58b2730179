package commitlog

import (
	"bytes"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func preallocated(o *Options) {
	o.Config = DefaultConfig()
	o.Config.SegmentBytes, o.Config.RetentionAge, o.Config.Preallocate = 16<<10, -1, true
}

// A sync makes the zeros of a preallocated file durable, and then the next append rolls the
// segment. A power loss must not restore the zeros in the middle of the log, below the recovery
// point, where recovery does not check.
func TestPowerLossDoesNotRestorePaddingOfClosedSegment(t *testing.T) {
	for seed := range uint64(20) {
		disk := fixture.NewDisk(seed)
		l := openTest(t, disk, preallocated)
		for l.Size()+1100 < 16<<10 {
			mustAppend(t, l, fixture.BatchSpec{Size: 1000})
		}
		if i, err := disk.Stat(l.Dir() + "/" + files.SegmentName(0) + files.SuffixLog); err != nil || i.Size() == l.Size() {
			t.Fatalf("no zeros behind the end (%v)", err)
		}
		if err := l.Sync(); err != nil {
			t.Fatal(err)
		}
		at := l.End()
		mustAppend(t, l, fixture.BatchSpec{Size: 5000})
		if len(l.Segments()) != 2 {
			t.Fatal("not rolled")
		}
		disk.PowerLoss()
		l = openTest(t, disk, preallocated, recoveryPointAt(at))
		if n := int64(len(logtest.ReadAll(t, l, 0))); n < at {
			t.Fatalf("seed %d: %d batches of %d can be read", seed, n, at)
		}
		mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	}
}

// After a kill the zeros are truncated without a warning.
func TestPaddingAfterKillIsNotCorruption(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, preallocated)
	for l.Size() < 8<<10 {
		mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	}
	end, size := l.End(), l.Size()
	disk.KillProcess()
	var logged bytes.Buffer
	l = openTest(t, disk, preallocated, func(o *Options) { o.Logger = slog.New(slog.NewTextHandler(&logged, nil)) })
	if l.End() != end || l.Size() != size {
		t.Errorf("log of %d bytes up to %d, want %d up to %d", l.Size(), l.End(), size, end)
	}
	if strings.Contains(logged.String(), "incomplete write") {
		t.Errorf("said %s", logged.String())
	}
	mustAppend(t, l, fixture.BatchSpec{Size: 1000})
	if n := int64(len(logtest.ReadAll(t, l, 0))); n != end+1 {
		t.Errorf("%d batches, want %d", n, end+1)
	}
}

func TestCrashAtEveryOperationOfAPaddedLog(t *testing.T) {
	testkit.Slow(t)
	crashPadded(t, 1500, func(*Options) {})
}

// crashPadded opens one padded log repeatedly. Each run ends with a kill or a power loss before
// some operation, which may be part of recovery.
func crashPadded(t *testing.T, seeds uint64, change func(*Options)) {
	t.Helper()
	for seed := range seeds {
		r, mem := rand.New(rand.NewPCG(seed, 7)), fixture.NewDisk(seed)
		h, sameBoot := &history{seqs: map[int64]int32{}}, true
		mustClose(t, openTest(t, mem, h.applyOptions))
		for attempt := range 6 {
			faulty, left := vfs.NewFaulty(mem), r.IntN(12<<r.IntN(5))
			faulty.SetHook(func(op vfs.Op) *vfs.Fault {
				if slices.Contains(vfs.MutatingOpKinds(), op.Kind) {
					if left--; left < 0 {
						faulty.Crash()
					}
				}
				return nil
			})
			l, err := tryOpen(faulty, h.applyOptions, func(o *Options) { o.SameBoot = sameBoot }, change)
			if err == nil {
				sameBoot, err = true, h.check(l)
			}
			if err == nil {
				h.rebase(l)
				err = runPadded(h, l, r)
			}
			if !faulty.Crashed() {
				t.Fatalf("seed %d, life %d: %v", seed, attempt, err)
			}
			mem.KillProcess()
			if r.IntN(2) == 0 {
				mem.PowerLoss()
				sameBoot = false
			}
		}
	}
}

// runPadded repeats history.run until an error, with preallocation enabled.
func runPadded(h *history, l *Log, r *rand.Rand) (err error) {
	for err == nil {
		switch r.IntN(8) {
		case 0:
			l.ReleasePreallocatedSpace()
		case 1:
			err = l.FinishSegmentRolls()
		default:
			l.SetWritePadding(512 << r.IntN(3))
			err = h.run(l, r, 3)
		}
	}
	return err
}

func TestFlippedBitBeforePaddingIsCorruption(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	l.SetWritePadding(1024)
	mustAppend(t, l, fixture.BatchSpec{Size: 2000, Content: strings.Repeat("\x00", 1999) + "x"}) // looks like a hole
	disk.KillProcess()
	logtest.FlipBit(t, disk, files.SegmentName(0)+files.SuffixLog, 100, 3)
	if _, err := tryOpen(disk); !files.IsCorrupt(err) {
		t.Errorf("open: %v, want damage", err)
	}
}

func TestTransactionIndexOfALostSegmentIsRemoved(t *testing.T) {
	disk, name := fixture.NewDisk(1), files.SegmentName(5)+files.SuffixTxnIndex
	mustAppend(t, openTest(t, disk), fixture.BatchSpec{N: 5})
	disk.KillProcess()
	logtest.WriteFile(t, disk, name, files.EncodeTxnIndex(nil, []files.TxnIndexEntry{{ProducerID: 1, First: 5, Last: 6, Stable: 7}}))
	openTest(t, disk)
	if names := logtest.ListFiles(t, disk); slices.Contains(names, name) {
		t.Errorf("files: %v", names)
	}
}

func TestRollRemovesPadding(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	l.SetWritePadding(1024)
	mustAppend(t, l, fixture.BatchSpec{Size: 1500})
	want := l.Size()
	mustAppend(t, l, fixture.BatchSpec{Size: 3000})
	if got := len(logtest.ReadFile(t, disk, files.SegmentName(0)+files.SuffixLog)); int64(got) != want {
		t.Errorf("the closed segment has %d bytes, want %d", got, want)
	}
}

func TestWalkFileToleratesConcurrentAppendsIntoPadding(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 1 << 20 }))
	l.SetWritePadding(pageSize)
	mustAppend(t, l, fixture.BatchSpec{Size: 3000})
	seen := 0
	err := WalkSegmentFile(disk, l.segments.active().path, 0, func(_ int64, _ batch.Batch, bad error) error {
		seen++
		mustAppend(t, l, fixture.BatchSpec{Size: 3000})
		return bad
	})
	if err != nil || seen != 2 {
		t.Errorf("%d batches, %v; want the two that begin within the first size", seen, err)
	}
}

// compressingDisk is a file system on which reserved space costs more than it gains.
type compressingDisk struct{ vfs.FS }

func (d compressingDisk) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	return compressingFile{f}, err
}

type compressingFile struct{ vfs.File }

func (compressingFile) PreallocationHelps() bool { return false }

func TestBlocksAreReservedOnlyIfFileSystemBenefits(t *testing.T) {
	for disk, want := range map[vfs.FS]bool{fixture.NewDisk(1): true, compressingDisk{fixture.NewDisk(1)}: false} {
		l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 1 << 30 }))
		mustAppend(t, l, fixture.BatchSpec{Size: reserveFrom})
		if got := l.Preallocate(1 << 20); got != want {
			t.Errorf("%T: reserved is %v", disk, got)
		}
	}
}
