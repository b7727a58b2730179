package commitlog

import (
	"errors"
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// Only the log's size shows the loss, because the segment lay among compacted ones.
func TestFillerForLostSegmentSurvivesCompaction(t *testing.T) {
	disk := fixture.NewDisk(1)
	compacted := func(o *Options) { compacting(&o.Config) }
	l := openTest(t, disk, compacted)
	for range 4 {
		mustAppend(t, l, fixture.Spec{N: 2, Size: 1500})
	}
	ends := mustClose(t, l)
	err := errors.Join(l.gaps.compacted.raise(disk, fixture.Dir, 6), removeFiles(disk, fixture.Dir, 2))
	s, scanErr := NewCorruptionScan(Options{FS: disk, Dir: fixture.Dir, GapsTracked: true, AtShutdown: &ends}, false)
	for i := range s.Bases {
		err = errors.Join(err, s.ScanSegment(i))
	}
	s.Finish()
	if err = errors.Join(err, scanErr, s.FillGaps(0)); err != nil {
		t.Fatal(err)
	}
	// The segments must merge, because the last batch of each stays anyway.
	l = openTest(t, disk, compacted, func(o *Options) { o.Config.SegmentBytes = 1 << 20 })
	defer l.Abandon()
	cleanLogAt(t, l, fixture.T0)
	fills := func(b batch.Batch) bool { return b.IsFiller() && b.BaseOffset() == 2 }
	if !slices.ContainsFunc(logtest.ReadAll(t, l, 0), fills) {
		t.Error("no filler has the lost offsets")
	}
}

func TestHoleLongerThanASegmentIsFilled(t *testing.T) {
	const end = 2*files.MaxRelOffset + 5
	disk := fixture.NewDisk(1)
	s, err := NewCorruptionScan(Options{FS: disk, Dir: fixture.Dir, HighWatermark: end}, true)
	s.Finish()
	if err = errors.Join(err, files.MakeDir(disk, fixture.Dir), s.FillGaps(end)); err != nil {
		t.Fatal(err)
	}
	l := openTest(t, disk, func(o *Options) { o.GapsTracked = true })
	defer l.Abandon()
	if l.Start() != 0 || l.End() != end {
		t.Errorf("the log has the offsets %d to %d", l.Start(), l.End())
	}
}

func TestRepairedHolesStayClearedUntilNextRepair(t *testing.T) {
	disk, holes := fixture.NewDisk(1), incomplete.Range{From: 2, To: 4}
	l := openTest(t, disk)
	for epoch := range int32(2) {
		err := l.ChangeMark(incomplete.Mark{LossPoint: incomplete.LossPoint{Epoch: 1 + epoch, Holes: holes}}.Merge)
		before := l.HoleRange()
		err = errors.Join(err, l.MarkHolesRepaired(), l.Close())
		l = openTest(t, disk)
		if err != nil || before != holes || !l.HoleRange().Empty() {
			t.Errorf("the holes %v became %v, %v", before, l.HoleRange(), err)
		}
	}
	l.Abandon()
}
