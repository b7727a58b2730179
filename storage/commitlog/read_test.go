package commitlog

import (
	"testing"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A reader loads the segment's size before it searches the index. Appends in between leave entries beyond its limit.
func TestSearchOvertakenByAppendsDoesNotScanTheSegment(t *testing.T) {
	disk := vfs.NewFaulty(fixture.NewDisk(1))
	l := openTest(t, disk, with(func(c *Config) { c.SegmentBytes = 1 << 30 }))
	for range 500 {
		mustAppend(t, l, fixture.Spec{Size: 2000})
	}
	limit := l.Size()
	for range 3 {
		offset := mustAppend(t, l, fixture.Spec{Size: 2000}).Last
		before := disk.Count(vfs.Read)
		b, found, err := l.segments.active().find(offset, limit)
		if reads := disk.Count(vfs.Read) - before; found || err != nil || reads > 2 {
			t.Errorf("offset %d: %+v, %v after %d reads; want nothing after at most 2", offset, b, err, reads)
		}
	}
}
