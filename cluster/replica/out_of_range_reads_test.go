package replica

import (
	"testing"

	"github.com/karstlog/karst/storage/incomplete"
)

func TestOnlyCompleteJumpsCountAsSkippedOffsets(t *testing.T) {
	var p Partition
	for _, r := range [][2]int64{{50, 70}, {10, 20}, {10, 20}, {15, 25}, {30, 31}, {0, 70}} {
		p.noteOutOfRangeRead(incomplete.Range{From: r[0], To: r[1]})
	}
	for _, c := range [][3]int64{{5, 10, 0}, {5, 20, 10}, {5, 60, 15}, {5, 99, 35}, {25, 40, 0}, {0, 70, 70}} {
		if got := p.CountSkippedOffsets(c[0], c[1]); got != c[2] {
			t.Errorf("from %d to %d: %d offsets, want %d", c[0], c[1], got, c[2])
		}
	}
	for i := range int64(1000) {
		p.noteOutOfRangeRead(incomplete.Range{From: i, To: 1000})
	}
	if n := len(p.outOfRangeReads()); n != maxOutOfRangeReads || p.OutOfRangeFetchEnd() != 1000 {
		t.Errorf("%d reads below %d are remembered", n, p.OutOfRangeFetchEnd())
	}
}
