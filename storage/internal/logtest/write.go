package logtest

import (
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// Writer is the writing side of a log.
type Writer[Appended any] interface {
	Append(batch.Batch, int32, time.Time) (Appended, error)
	AppendMarker(batch.Batch, int32, time.Time) (Appended, error)
	SetHighWatermark(int64)
	End() int64
}

// FillSample gives a log with 4 KiB segments every kind of file: three segments, three epochs, aborted transactions.
func FillSample[A any](t testing.TB, l Writer[A]) {
	t.Helper()
	for i := range 24 {
		s := fixture.Spec{Idempotent: true, PID: int64(i % 3), Seq: int32(i/3) * 2, N: 2, Size: 180, Leader: int32(i / 8)}
		s.Time = fixture.T0.UnixMilli() + int64(i)*1000
		_, err := l.Append(fixture.Transactional(s).Build(), s.Leader, fixture.T0)
		if err == nil && i%6 == 5 {
			_, err = l.AppendMarker(fixture.EndTxn(s.PID, 0, false, 1), s.Leader, fixture.T0)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	l.SetHighWatermark(l.End())
}
