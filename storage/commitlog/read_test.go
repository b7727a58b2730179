package commitlog

import (
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A reader loads the segment's size before it searches the index. Appends in between leave entries beyond its limit.
func TestSearchDuringAppendsDoesNotScanSegment(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 1 << 30 }))
	for range 500 {
		mustAppend(t, l, fixture.BatchSpec{Size: 2000})
	}
	limit := l.Size()
	for range 3 {
		offset := mustAppend(t, l, fixture.BatchSpec{Size: 2000}).Last
		before := disk.OpCount(vfs.OpRead)
		b, found, err := l.segments.active().find(offset, limit)
		if reads := disk.OpCount(vfs.OpRead) - before; found || err != nil || reads > 2 {
			t.Errorf("offset %d: %+v, %v after %d reads; want nothing after at most 2", offset, b, err, reads)
		}
	}
}

func TestRollDoesNotMakeReadersVerifyEveryAbort(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 64 << 10 }))
	for i := int32(0); len(l.segments.all()) == 1; i++ {
		mustAppend(t, l, fixture.TransactionalSpec(fixture.IdempotentSpec(0, i, 1)))
		mustAbort(t, l)
	}
	before := disk.OpCount(vfs.OpRead)
	got, err := l.AbortedTxns(101, 102)
	if reads := disk.OpCount(vfs.OpRead) - before; err != nil || len(got) != 1 || got[0].First != 100 || reads > 2 {
		t.Errorf("%v, %v after %d reads; want the transaction from 100 after at most 2", got, err, reads)
	}
}
