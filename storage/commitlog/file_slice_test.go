package commitlog

import (
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestTrimmedSlicesEndWithTheirLastWholeBatch(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1))
	for i := range 80 {
		mustAppend(t, l, fixture.BatchSpec{N: 1 + i%3, Size: 20 + 37*i%150})
	}
	for from := range l.End() {
		for _, maxBytes := range []int{1, 300, 777, 2000, 1 << 20} {
			s, err := l.Read(ReadOptions{From: from, Before: l.End(), MaxBytes: maxBytes, WholeFirst: true})
			if err != nil {
				t.Fatal(err)
			}
			read, _ := s.Append(nil)
			bytes, end := 0, int64(0)
			for b, rest, err := batch.SplitFirst(read); err == nil; b, rest, err = batch.SplitFirst(rest) {
				bytes, end = bytes+len(b), b.NextOffset()
			}
			if next, ok := l.TrimToBatches(&s, from, l.End()); !ok || next != end || s.Len() != bytes {
				t.Fatalf("%d bytes from %d: %d bytes up to %d (%v), want %d up to %d", maxBytes, from, s.Len(), next, ok, bytes, end)
			}
			s.Release()
		}
	}
}
