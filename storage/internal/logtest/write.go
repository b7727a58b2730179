package logtest

import (
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// WriteSampleBatches gives a log with 4 KiB segments every kind of file: three segments, three
// epochs and aborted transactions. write appends a batch, which may be a marker.
func WriteSampleBatches(t testing.TB, write func(b batch.Batch, epoch int32) error) {
	t.Helper()
	for i := range 24 {
		s := fixture.BatchSpec{Idempotent: true, PID: int64(i % 3), Seq: int32(i/3) * 2, N: 2, Size: 180, Leader: int32(i / 8)}
		s.Time = fixture.BaseTime.UnixMilli() + int64(i)*1000
		err := write(fixture.TransactionalSpec(s).Build(), s.Leader)
		if err == nil && i%6 == 5 {
			err = write(fixture.EndTxnMarker(s.PID, 0, false, 1), s.Leader)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
