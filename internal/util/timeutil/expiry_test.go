package timeutil

import (
	"testing"
	"time"
)

func TestTimeUntilExpiryExcludesDowntime(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1.8e9, 0)
	cutoff := func(term time.Duration) time.Time { // the cluster was off for 30 days, until 5 days ago
		if term > 5*day {
			term += 30 * day
		}
		return now.Add(-term)
	}
	for age, want := range map[time.Duration]time.Duration{-1: 8, 0: 7, 4: 3, 20: 2, 36: 1, 37: 0, 50: 0} {
		if got := TimeUntilExpiry(now.Add(-age*day), 7*day, cutoff); got != want*day {
			t.Errorf("a stamp of %d days ago has %s left, want %d days", age, got, want)
		}
	}
}
