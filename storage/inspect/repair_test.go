package inspect

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// A log is corrupt in the middle of a segment, at the end of a segment and at the log end. After a
// repair it serves all intact records, and the corrupt files are kept.
func TestRepairDiscardsOnlyCorruptRecords(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	for i := range 20 {
		mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 400, Leader: int32(i / 10)})
	}
	mustClose(t, l)
	flip := func(base, pos int64) {
		f, err := disk.OpenFile(filepath.Join(fixture.PartitionDir, files.SegmentName(base)+files.SuffixLog), 2, 0)
		var b [1]byte
		if err == nil {
			_, err = f.ReadAt(b[:], pos)
			b[0] ^= 4
			_, werr := f.WriteAt(b[:], pos)
			err = errors.Join(err, werr, f.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	names := logtest.ListFiles(t, disk)
	var bases []int64
	for _, n := range names {
		if b, s, ok := files.ParseSegmentName(n); ok && s == files.SuffixLog {
			bases = append(bases, b)
		}
	}
	sizes := func(base int64) int64 {
		i, err := disk.Stat(filepath.Join(fixture.PartitionDir, files.SegmentName(base)+files.SuffixLog))
		if err != nil {
			t.Fatal(err)
		}
		return i.Size()
	}
	flip(bases[0], sizes(bases[0])/2)                        // in the middle
	flip(bases[1], sizes(bases[1])-10)                       // the last batch of a closed segment
	flip(bases[len(bases)-1], sizes(bases[len(bases)-1])-10) // the last batch of all
	found, err := Repair(disk, fixture.PartitionDir, true)
	if err != nil || len(found) != 3 || len(logtest.ListFiles(t, disk)) != len(names) {
		t.Fatalf("%+v %v", found, err)
	}
	if found, err = Repair(disk, fixture.PartitionDir, false); err != nil || len(found) != 3 {
		t.Fatalf("%+v %v", found, err)
	}
	if found[0].To-found[0].From != 2 || found[1].To != bases[2] || found[2].To != found[2].From {
		t.Fatalf("%+v", found)
	}
	if r, err := Verify(disk, fixture.PartitionDir, VerifyOptions{Deep: true}); err != nil || r.Corrupt() {
		t.Fatalf("%+v %v", r.Problems, err)
	}
	kept := 0
	for _, n := range logtest.ListFiles(t, disk) {
		if strings.HasSuffix(n, files.SuffixCorrupt) {
			kept++
		}
	}
	if kept != 3 {
		t.Errorf("%d damaged files are kept", kept)
	}
	for _, point := range []int64{0, 40} {
		l, err = tryOpen(vfs.NewFaulty(disk), func(o *commitlog.Options) { o.RecoveryPoint = point })
		if err != nil {
			t.Fatal(err)
		}
		records := int32(0)
		for _, b := range logtest.ReadAll(t, l, 0) {
			records += b.RecordCount()
		}
		if records != 34 || l.End() != 38 {
			t.Errorf("%d of 34 records, end %d", records, l.End())
		}
		l.CloseWithoutSync()
	}
	if found, err := Repair(disk, fixture.PartitionDir, false); err != nil || len(found) != 0 {
		t.Errorf("again: %+v %v", found, err)
	}
}

// Preallocated space that was never written is not corruption, unless records are missing before
// the next segment.
func TestZerosAfterLastBatchAreNotCorruption(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	for range 20 {
		mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 400})
	}
	mustClose(t, l)
	first, last := int64(-1), int64(-1)
	for _, n := range logtest.ListFiles(t, disk) {
		if b, s, ok := files.ParseSegmentName(n); ok && s == files.SuffixLog {
			if first < 0 {
				first = b
			}
			last = b
		}
	}
	resize := func(base, by int64) {
		t.Helper()
		f, err := disk.OpenFile(filepath.Join(fixture.PartitionDir, files.SegmentName(base)+files.SuffixLog), 2, 0)
		if err != nil {
			t.Fatal(err)
		}
		size, err := f.Size()
		if err = errors.Join(err, f.Truncate(size+by), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	resize(first, 3000)
	resize(last, 1<<20)
	names := logtest.ListFiles(t, disk)
	if found, err := Repair(disk, fixture.PartitionDir, false); err != nil || len(found) != 0 {
		t.Errorf("zeros count as damage: %+v %v", found, err)
	}
	if d := cmp.Diff(names, logtest.ListFiles(t, disk)); d != "" {
		t.Error(d)
	}
	resize(first, -3010) // the zeros, and the end of the last batch
	resize(first, 3000)
	found, err := Repair(disk, fixture.PartitionDir, true)
	if err != nil || len(found) != 1 || found[0].To <= found[0].From {
		t.Errorf("records that are missing behind zeros: %+v %v", found, err)
	}
}

// A higher log start offset would make the leader expire the archive, which may still have the lost
// records.
func TestRepairKeepsTheStartOfATieredLog(t *testing.T) {
	for name, lost := range map[string]string{"segment": files.SuffixLog, "producers": files.SuffixSnapshot} {
		disk := fixture.NewDisk(1)
		tracked := func(o *commitlog.Options) { o.GapsTracked = true }
		l := openTest(t, disk, func(o *commitlog.Options) {
			o.Config.Archive = commitlog.ArchiveConfig{Exists: true, End: 4, Tiered: true, Owned: func() bool { return true }}
		})
		for i := range 5 {
			mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 1500, Leader: int32(i / 2)})
		}
		l.SetHighWatermark(l.End())
		if err := errors.Join(l.ApplyRetention(fixture.BaseTime), l.Close()); err != nil {
			t.Fatal(err)
		}
		r, err := Verify(disk, fixture.PartitionDir, VerifyOptions{Deep: true})
		if err != nil || len(r.Problems) > 0 || r.Start != 4 {
			t.Fatalf("before the loss: %+v, %v", r, err)
		}
		if err := disk.Remove(files.SegmentPath(fixture.PartitionDir, 4, lost)); err != nil {
			t.Fatal(err)
		}
		if found, err := Repair(disk, fixture.PartitionDir, false); err != nil || len(found) == 0 {
			t.Fatalf("%s: %+v, %v", name, found, err)
		}
		if l = openTest(t, disk, tracked); l.Start() != 0 || l.End() != 10 || l.EpochAt(0) != 0 {
			t.Errorf("%s: the log has offsets %d to %d, the first of epoch %d", name, l.Start(), l.End(), l.EpochAt(0))
		}
	}
}

// No file shows whether this log is tiered, because it has deleted no segment yet.
func TestRepairKeepsTheStartAndTheEpochsOfLostSegments(t *testing.T) {
	for tiered, onDisk := range map[bool]int64{true: 4, false: 0} {
		disk := repairedWithout(t, 0, 2)
		for range 2 {
			l := openTest(t, disk, func(o *commitlog.Options) { o.GapsTracked, o.Config.Archive.Tiered = true, tiered })
			if l.Start() != 0 || l.LocalStart() != onDisk || l.End() != 10 {
				t.Errorf("tiered %v: offsets %d to %d, on the disk from %d", tiered, l.Start(), l.End(), l.LocalStart())
			}
			if !tiered && (l.EpochAt(1) != 0 || l.EpochAt(2) != 1) {
				t.Errorf("the hole has the epochs %d and %d", l.EpochAt(1), l.EpochAt(2))
			}
			l.CloseWithoutSync()
		}
	}
}

// repairedWithout writes five segments, each with two records of the next leader epoch and hour. It
// removes some, and repairs the log ten hours after the first.
func repairedWithout(t *testing.T, bases ...int64) *vfs.Mem {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	for i := range 5 {
		mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 1500, Leader: int32(i), Time: hour(i).UnixMilli()})
	}
	ends := mustClose(t, l)
	var err error
	for _, base := range bases {
		err = errors.Join(err, disk.Remove(files.SegmentPath(fixture.PartitionDir, base, files.SuffixLog)))
	}
	o := commitlog.Options{FS: disk, Dir: fixture.PartitionDir, GapsTracked: true, AtShutdown: &ends}
	s, scanErr := commitlog.NewCorruptionScan(o, false)
	for i := range s.Bases {
		err = errors.Join(err, s.ScanSegment(i))
	}
	s.CheckLogEnd()
	r := repair{scan: s, o: o, bases: s.Bases, fs: disk, dir: fixture.PartitionDir}
	err = errors.Join(err, scanErr, r.mark(), r.ensureSegment(), r.rewriteAll(), r.fillGaps(),
		r.removeRebuildableFiles(), disk.SetModTime(files.SegmentPath(fixture.PartitionDir, 0, files.SuffixLog), hour(10)))
	if err != nil {
		t.Fatal(err)
	}
	return disk
}

func hour(n int) time.Time { return fixture.BaseTime.Add(time.Duration(n) * time.Hour) }

func TestHoleExpiresByNextSegmentOrRepairTime(t *testing.T) {
	for name, c := range map[string]struct {
		lost  []int64
		due   int // the hour from which its age counts
		start int64
	}{
		"first": {[]int64{0}, 1, 4}, "second": {[]int64{2}, 2, 6}, "all": {[]int64{0, 2, 4, 6, 8}, 10, 10},
	} {
		l := openTest(t, repairedWithout(t, c.lost...), func(o *commitlog.Options) {
			o.GapsTracked, o.Config.RetentionAge = true, 72*time.Hour
		})
		l.SetHighWatermark(l.End())
		if err := l.ApplyRetention(hour(72 + c.due).Add(-time.Minute)); err != nil || l.Start() != 0 {
			t.Errorf("%s: the log starts at %d too early, %v", name, l.Start(), err)
		}
		if err := l.ApplyRetention(hour(72 + c.due).Add(time.Minute)); err != nil || l.Start() != c.start {
			t.Errorf("%s: the log still starts at %d, %v", name, l.Start(), err)
		}
		l.CloseWithoutSync()
	}
}
