package commitlog

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

const (
	sealBatches = 1000
	fewReads    = 60
)

func largeSegments(o *Options) { o.Config.SegmentBytes, o.Config.IndexIntervalBytes = 1<<30, 4096 }

// fillWithTimes writes batches whose timestamps lie the given number of milliseconds after
// fixture.BaseTime.
func fillWithTimes(t *testing.T, l *Log, after func(i int64) int64) {
	for i := range int64(sealBatches) {
		mustAppend(t, l, fixture.BatchSpec{Size: 2000, Time: fixture.BaseTime.UnixMilli() + after(i)})
	}
	l.SetHighWatermark(l.End())
}

// rollByAge closes the active segment.
func rollByAge(t *testing.T, l *Log) {
	mustAppend(t, l, fixture.BatchSpec{Time: fixture.BaseTime.Add(30 * 24 * time.Hour).UnixMilli()})
	if len(l.segments.all()) != 2 {
		t.Fatal("the log has not rolled")
	}
}

// firstUse opens a log and reads in its first segment. It returns the number of reads from files,
// and the segment's largest timestamp after fixture.BaseTime.
func firstUse(t *testing.T, disk *vfs.Faulty, how func(*Options)) (reads int, largest int64, e ShutdownState) {
	t.Helper()
	before := disk.OpCount(vfs.OpRead)
	l := openTest(t, disk, largeSegments, how)
	s, err := l.Read(ReadOptions{From: sealBatches / 2, Before: noLimit, MaxBytes: 1, WholeFirst: true})
	if err != nil || s.Len() == 0 {
		t.Fatalf("read %d bytes: %v", s.Len(), err)
	}
	s.Release()
	if largest, _, err = l.segments.all()[0].maxTime(); err != nil {
		t.Fatal(err)
	}
	return int(disk.OpCount(vfs.OpRead) - before), largest - fixture.BaseTime.UnixMilli(), mustClose(t, l)
}

func only(at, value int64) func(int64) int64 {
	return func(i int64) int64 {
		if i == at {
			return value
		}
		return 0
	}
}

func TestFirstReadDoesNotScanSegment(t *testing.T) {
	none := -1 - fixture.BaseTime.UnixMilli()
	for name, c := range map[string]struct {
		after   func(int64) int64
		largest int64
	}{
		"one timestamp":       {only(0, 0), 0},
		"the first is ahead":  {only(0, 5000), 5000},
		"the last is ahead":   {only(sealBatches-1, 5000), 5000},
		"from new to old":     {func(i int64) int64 { return -i }, 0},
		"without a timestamp": {func(int64) int64 { return none }, none},
	} {
		for _, rolled := range []bool{false, true} {
			if rolled && c.largest == none { // it would not roll by age
				continue
			}
			t.Run(fmt.Sprint(name, ", rolled ", rolled), func(t *testing.T) {
				disk := vfs.NewFaulty(fixture.NewDisk(1))
				l := openTest(t, disk, largeSegments)
				fillWithTimes(t, l, c.after)
				if rolled {
					rollByAge(t, l)
				}
				e := mustClose(t, l)
				for start := range 2 {
					if reads, largest, _ := firstUse(t, disk, afterCleanShutdown(e)); reads > fewReads || largest != c.largest {
						t.Errorf("start %d: %d reads, largest timestamp %d, want %d", start, reads, largest, c.largest)
					}
				}
			})
		}
	}
}

// The lost entry is the only record of the largest timestamp. The file keeps its modification time,
// as it may after a power loss.
func TestTruncatedTimeIndexIsNotTrusted(t *testing.T) {
	for _, rolled := range []bool{false, true} {
		for _, kept := range []int{0, files.TimeIndexEntrySize, files.TimeIndexEntrySize + 5} {
			for _, clean := range []bool{true, false} {
				disk := vfs.NewFaulty(fixture.NewDisk(1))
				l := openTest(t, disk, largeSegments)
				fillWithTimes(t, l, only(300, 5000))
				if rolled {
					rollByAge(t, l)
				}
				e := mustClose(t, l)
				name, path := files.SegmentName(0)+files.SuffixTimeIndex, files.SegmentPath(fixture.PartitionDir, 0, files.SuffixTimeIndex)
				info, err := disk.Stat(path)
				if err != nil {
					t.Fatal(err)
				}
				logtest.WriteFile(t, disk, name, logtest.ReadFile(t, disk, name)[:kept])
				if err := disk.SetModTime(path, info.ModTime()); err != nil {
					t.Fatal(err)
				}
				how := recoveryPointAt(e.End)
				if clean {
					how = afterCleanShutdown(e)
				}
				_, largest, e := firstUse(t, disk, how)
				if reads, _, _ := firstUse(t, disk, afterCleanShutdown(e)); largest != 5000 || reads > fewReads {
					t.Errorf("rolled %t, clean %t, %d bytes kept: largest timestamp %d, and %d reads at the next start",
						rolled, clean, kept, largest, reads)
				}
			}
		}
	}
}

// Kafka and earlier releases leave no seal.
func TestSegmentWithoutIndexChecksumIsScannedOnce(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, largeSegments)
	fillWithTimes(t, l, only(0, 5000))
	rollByAge(t, l)
	e := mustClose(t, l)
	if err := disk.SetModTime(files.SegmentPath(fixture.PartitionDir, 0, files.SuffixTimeIndex), fixture.BaseTime); err != nil {
		t.Fatal(err)
	}
	first, _, _ := firstUse(t, disk, afterCleanShutdown(e))
	if second, _, _ := firstUse(t, disk, afterCleanShutdown(e)); first < sealBatches/2 || second > fewReads {
		t.Errorf("%d reads, then %d", first, second)
	}
}

func TestCompactedSegmentIsNotScannedOnFirstRead(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, with(compacting), largeSegments)
	for i := range sealBatches {
		putAll(t, l, fixture.KV{Key: fmt.Sprint(i % (sealBatches - 1)), Value: string(make([]byte, 2000))})
	}
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	written := l.segments.all()[0]
	cleanLogAt(t, l, fixture.BaseTime)
	if l.segments.all()[0] == written {
		t.Fatal("the segment was not replaced")
	}
	if reads, _, _ := firstUse(t, disk, afterCleanShutdown(mustClose(t, l))); reads > fewReads {
		t.Errorf("%d reads", reads)
	}
}
