package history

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestStoreKeepsOneDayAcrossGapsAndClockSteps(t *testing.T) {
	s, k, want, random := New(16<<10), SeriesKey{Name: "g"}, map[int32]int64{}, rand.New(rand.NewPCG(1, 2))
	minute := int32(1000)
	for range 5 * RetentionMinutes {
		minute++
		if random.IntN(50) == 0 {
			minute += random.Int32N(9) - 4
			for i := range int32(9) {
				delete(want, minute+i)
			}
		}
		want[minute] = random.Int64N(4) - 1
		s.Record(minute, map[SeriesKey]int64{k: want[minute]})
	}
	for m := minute - RetentionMinutes + 1; m <= minute+1; m++ {
		value, ok := want[m]
		if got := s.ValueAt(k, m); ok && got != value || !ok && got != NotRecorded {
			t.Fatalf("minute %d: got %d, want %d (recorded: %t)", m, got, value, ok)
		}
	}
	s.Record(minute+RetentionMinutes, nil)
	if s.MemoryBytes() != 0 {
		t.Errorf("a series that ended a day ago holds %d bytes", s.MemoryBytes())
	}
}

func TestIdleSeriesAreEvictedFirst(t *testing.T) {
	const limit = 8 << 10
	s, busy := New(limit), SeriesKey{Name: "busy"}
	for minute := int32(1); minute <= 300; minute++ {
		values := map[SeriesKey]int64{busy: int64(minute)}
		for i := range minute {
			values[SeriesKey{Name: fmt.Sprint(i)}] = 7
		}
		s.Record(minute, values)
		if s.MemoryBytes() > limit || len(s.series) > limit/seriesBytes {
			t.Fatalf("%d series hold %d bytes", len(s.series), s.MemoryBytes())
		}
	}
	if s.ValueAt(busy, 1) != 1 || s.ValueAt(busy, 300) != 300 {
		t.Error("the busy series is incomplete")
	}
}
