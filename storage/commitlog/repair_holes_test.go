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
		mustAppend(t, l, fixture.BatchSpec{N: 2, Size: 1500})
	}
	ends := mustClose(t, l)
	err := errors.Join(l.gaps.compacted.raise(disk, fixture.PartitionDir, 6), removeFiles(disk, fixture.PartitionDir, 2))
	s, scanErr := NewCorruptionScan(Options{FS: disk, Dir: fixture.PartitionDir, GapsTracked: true, AtShutdown: &ends}, false)
	for i := range s.Bases {
		err = errors.Join(err, s.ScanSegment(i))
	}
	s.CheckLogEnd()
	if err = errors.Join(err, scanErr, s.FillOffsetGaps(0)); err != nil {
		t.Fatal(err)
	}
	// The segments must merge, because the last batch of each stays anyway.
	l = openTest(t, disk, compacted, func(o *Options) { o.Config.SegmentBytes = 1 << 20 })
	defer l.CloseWithoutSync()
	cleanLogAt(t, l, fixture.BaseTime)
	fills := func(b batch.Batch) bool { return b.IsGapFiller() && b.BaseOffset() == 2 }
	if !slices.ContainsFunc(logtest.ReadAll(t, l, 0), fills) {
		t.Error("no filler has the lost offsets")
	}
}

func TestHoleLongerThanASegmentIsFilled(t *testing.T) {
	const end = 2*files.MaxRelOffset + 5
	disk := fixture.NewDisk(1)
	s, err := NewCorruptionScan(Options{FS: disk, Dir: fixture.PartitionDir, HighWatermark: end}, true)
	s.CheckLogEnd()
	if err = errors.Join(err, files.MakeDir(disk, fixture.PartitionDir), s.FillOffsetGaps(end)); err != nil {
		t.Fatal(err)
	}
	l := openTest(t, disk, func(o *Options) { o.GapsTracked = true })
	defer l.CloseWithoutSync()
	if l.Start() != 0 || l.End() != end {
		t.Errorf("the log has the offsets %d to %d", l.Start(), l.End())
	}
}

func TestRepairedHolesStayClearedUntilNextRepair(t *testing.T) {
	disk, holes := fixture.NewDisk(1), incomplete.Range{From: 2, To: 4}
	l := openTest(t, disk)
	for epoch := range int32(2) {
		err := l.UpdateIncompleteMark(incomplete.Mark{LossPoint: incomplete.LossPoint{Epoch: 1 + epoch, Holes: holes}}.Merge)
		before := l.RepairHoleRange()
		err = errors.Join(err, l.MarkHolesRepaired(), l.Close())
		l = openTest(t, disk)
		if err != nil || before != holes || !l.RepairHoleRange().Empty() {
			t.Errorf("the holes %v became %v, %v", before, l.RepairHoleRange(), err)
		}
	}
	l.CloseWithoutSync()
}
