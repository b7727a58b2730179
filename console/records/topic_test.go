package records

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
)

func TestBatchesBeyondTheRecordLimitAreLeftOrRefused(t *testing.T) {
	w := batch.NewBuilder(batch.BuilderOptions{Codec: batch.Gzip})
	for range 100 {
		_ = w.Append(batch.Record{}) // Build repeats the error
	}
	one, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	for most, want := range map[int]int{99: 0, 100: 1, 299: 2, 300: 3} {
		got, err := limitRecords(slices.Concat(one, one, one), most)
		if len(got) != want*len(one) || (err != nil) != (want == 0) {
			t.Errorf("at most %d records: %d bytes, %v; want %d batches of %d", most, len(got), err, want, len(one))
		}
	}
}
