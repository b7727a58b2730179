package timeutil

import (
	"math"
	"testing"
	"time"
)

func TestBackoffGrowsUpToMax(t *testing.T) {
	for _, c := range []struct {
		b    Backoff
		n    int
		want time.Duration
	}{
		{Backoff{First: 10, Max: 50}, 0, 10},
		{Backoff{First: 10, Max: 50}, 2, 40},
		{Backoff{First: 10, Max: 50}, 3, 50},
		{Backoff{First: 10, Max: 50}, math.MaxInt, 50},
		{Backoff{First: 10, Max: 5}, 0, 5},
		{Backoff{First: 10, Factor: 4}, 2, 160},
		{Backoff{First: time.Second}, 100, math.MaxInt64},
		{Backoff{Max: 50}, math.MaxInt, 0},
	} {
		if got := c.b.Delay(c.n); got != c.want {
			t.Errorf("%+v after %d pauses: %d, want %d", c.b, c.n, got, c.want)
		}
	}
}

func TestJitterShortensDelayByAtMostHalf(t *testing.T) {
	seen := map[time.Duration]bool{}
	for range 1000 {
		seen[Backoff{First: 1, Max: 4, Jitter: true}.Delay(9)] = true
	}
	if len(seen) != 3 || !seen[2] || !seen[3] || !seen[4] {
		t.Errorf("the pauses are %v, want 2, 3 and 4 ns", seen)
	}
}
