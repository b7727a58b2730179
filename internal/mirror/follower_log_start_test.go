package mirror

import (
	"testing"
	"time"
)

func TestDeleteDelayExcludesClusterDowntime(t *testing.T) {
	const downtime = 48 * time.Hour
	now := time.UnixMilli(1e12)
	cutoff := func(term time.Duration) time.Time { return now.Add(-term - downtime) }
	for delay, want := range map[time.Duration]time.Duration{0: 0, time.Hour: time.Hour + downtime} {
		if got := EffectiveDeleteDelay(now, delay, cutoff); got != want {
			t.Errorf("a delay of %v takes %v, want %v", delay, got, want)
		}
	}
}
