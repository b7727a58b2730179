package commitlog

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// timeShapes give the timestamps of a segment's batches. The largest is 5000, first at peak.
var timeShapes = map[string]struct {
	after func(int64) int64
	peak  int64
}{
	"rising":            {func(i int64) int64 { return 5001 - sealBatches + i }, sealBatches - 1},
	"one timestamp":     {func(int64) int64 { return 5000 }, 0},
	"early peak":        {only(300, 5000), 300},
	"peak near the end": {func(i int64) int64 { return max(i, only(995, 5000)(i)) }, 995},
}

func closedSegment(t *testing.T, after func(int64) int64) (*vfs.Faulty, ShutdownState) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, largeSegments)
	fillWithTimes(t, l, after)
	rollByAge(t, l)
	return disk, mustClose(t, l)
}

func TestSearchByTimeReadsOnlyTheEndsOfOlderIndexes(t *testing.T) {
	for name, shape := range timeShapes {
		disk, e := closedSegment(t, shape.after)
		l := openTest(t, disk, largeSegments, afterCleanShutdown(e))
		disk.RecordOps(vfs.OpRead)
		got, _, err := l.OffsetForTime(fixture.BaseTime.UnixMilli()+5001, noLimit)
		read := map[string]int{}
		for _, op := range disk.RecordedOps() {
			read[op.Path] += op.Len
		}
		first := l.segments.all()[0]
		indexes := read[first.stem+files.SuffixIndex] + read[first.stem+files.SuffixTimeIndex]
		if err != nil || got.Offset != sealBatches || indexes > 512 || read[first.path] > 32<<10 {
			t.Errorf("%s: %+v, %v, after reading %v", name, got, err, read)
		}
		if first.indexSize() < sealBatches {
			t.Errorf("%s: compaction takes the index for %d bytes", name, first.indexSize())
		}
	}
}

// The files keep their modification times, and so their seals.
func TestSearchByTimeToleratesCorruptLastIndexEntries(t *testing.T) {
	other, _ := closedSegment(t, func(i int64) int64 { return i / 2 })
	for name, shape := range timeShapes {
		disk, e := closedSegment(t, shape.after)
		for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex} {
			file, path := files.SegmentName(0)+suffix, files.SegmentPath(fixture.PartitionDir, 0, suffix)
			good := logtest.ReadFile(t, disk, file)
			info, err := disk.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			wrong := [][]byte{{}, good[:len(good)/48*24], slices.Concat(good, make([]byte, 48)), logtest.ReadFile(t, other, file)}
			for i := max(0, len(good)-24); i < len(good); i++ {
				wrong = append(wrong, good[:i])
				for _, bit := range []byte{1, 0x80} {
					wrong = append(wrong, slices.Concat(good[:i], []byte{good[i] ^ bit}, good[i+1:]))
				}
			}
			for i, p := range append(wrong, good) {
				logtest.WriteFile(t, disk, file, p)
				if err := disk.SetModTime(path, info.ModTime()); err != nil {
					t.Fatal(err)
				}
				l := openTest(t, disk, largeSegments, afterCleanShutdown(e))
				want := fixture.BaseTime.UnixMilli() + 5000
				largest := l.Segments()[0].MaxTimestamp
				if got, _, err := l.OffsetForTime(want, noLimit); err != nil || got.Offset != shape.peak || largest != want {
					t.Errorf("%s, %s, case %d: %+v, %v, largest timestamp %d", name, suffix, i, got, err, largest)
				}
				mustClose(t, l)
			}
		}
	}
}

func TestIndexMappingsStayBoundedWithManyDescriptors(t *testing.T) {
	disk, e := closedSegment(t, only(0, 0))
	cache := NewFileCache(500_000)
	l := openTest(t, disk, largeSegments, afterCleanShutdown(e), func(o *Options) { o.Cache = cache })
	l.Segments()
	before := cache.OpenCount()
	for range maxIndexMappings + 10 {
		if err := readMapped(l.segments.all()[0].indexMapping(files.SuffixIndex, 8), 1, func([]byte) {}); err != nil {
			t.Fatal(err)
		}
	}
	if n := cache.OpenCount() - before; n != maxIndexMappings {
		t.Errorf("%d mappings", n)
	}
}

func TestOpeningALogLoadsNoIndexForItsLeaderEpochs(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	for i := range int32(200) {
		mustAppend(t, l, fixture.BatchSpec{Size: 100, Leader: i / 7})
	}
	l = openTest(t, disk, afterCleanShutdown(mustClose(t, l)))
	if n := len(l.Segments()); n < 5 || l.LastEpoch() != 28 {
		t.Fatalf("%d segments, epoch %d", n, l.LastEpoch())
	}
	for _, s := range l.segments.all() {
		if s.disk.Load() != nil {
			t.Errorf("the index of %s was loaded", s.path)
		}
	}
}
