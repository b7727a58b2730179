package commitlog

import (
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

func TestTruncationAtLogEndHandlesConcurrentAppend(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	mustAppend(t, l, fixture.BatchSpec{})
	c, err := l.truncator.findTruncationPoint(1)
	if err != nil {
		t.Fatal(err)
	}
	mustAppend(t, l, fixture.BatchSpec{})
	if err := l.truncator.run(0, c.end, func() error { return l.truncator.truncateLocked(c) }); err != nil {
		t.Fatal(err)
	}
	if n := len(logtest.ReadAll(t, l, 0)); n != 1 || l.End() != 1 {
		t.Errorf("%d batches up to offset %d, want the first", n, l.End())
	}
}
