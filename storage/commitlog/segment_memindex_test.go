package commitlog

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A reader's view of the array does not change while the array grows.
func TestAppendOnlyViewsAreStableWhileArrayGrows(t *testing.T) {
	var a appendOnly[int]
	done := make(chan struct{})
	go func() {
		defer close(done)
		for len(a.view()) < 10000 {
			for i, v := range a.view() {
				if v != i {
					panic("entry changed")
				}
			}
		}
	}()
	for i := range 10000 {
		a.add(i)
	}
	<-done
}

// Batches of 100 records and 100287 bytes, as Apache Kafka 4.4 indexed them.
func TestIndexEntriesMatchKafka(t *testing.T) {
	x := newMemIndex()
	x.add(99, 0, 100287, 0x18bcfe56be8-100, 4096)
	x.add(199, 100287, 100287, 0x18bcfe56be8, 4096)
	if got := files.EncodeOffsetIndex(nil, x.offsets.view()); !slices.Equal(got, fixture.Unhex("000000c7 000187bf")) {
		t.Errorf("offset index %x", got)
	}
	if got := files.EncodeTimeIndex(nil, x.times.view()); !slices.Equal(got, fixture.Unhex("0000018bcfe56be8 000000c7")) {
		t.Errorf("time index %x", got)
	}
}
