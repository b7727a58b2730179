package launch

import (
	"runtime/debug"
	"testing"
)

func TestHeadroomIsGivenOnceAndTakenBack(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	percent := func() int {
		now := debug.SetGCPercent(100)
		debug.SetGCPercent(now)
		return now
	}
	var h headroom
	for _, c := range []struct{ usual, during int }{{100, 200}, {-1, -1}, {30, 130}} {
		debug.SetGCPercent(c.usual)
		var ends []func()
		for range 2 {
			h.give(func(end func()) { ends = append(ends, end) })
		}
		if got := percent(); got != c.during || len(ends) != 1 {
			t.Fatalf("GOGC=%d becomes %d, %d times", c.usual, got, len(ends))
		}
		ends[0]()
		if percent() != c.usual {
			t.Errorf("GOGC=%d ends as %d", c.usual, percent())
		}
	}
}
