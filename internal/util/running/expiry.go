// Package running foretells expiries that count only the time in which a cluster runs.
package running

import (
	"sort"
	"time"
)

// TimeUntilExpiry returns for how long the cluster must still run until a stamp is older than term. cutoff gives
// the time since which it has run for a duration. The stamp's distance from cutoff(term) would be too
// long by each pause between the two.
func TimeUntilExpiry(stamp time.Time, term time.Duration, cutoff func(time.Duration) time.Time) time.Duration {
	distance := stamp.Sub(cutoff(term))
	switch ahead := stamp.Sub(cutoff(0)); {
	case distance <= 0:
		return 0
	case ahead >= 0:
		return term + ahead
	case distance <= term && cutoff(term-distance).Sub(stamp) < time.Second: // there is no pause
		return distance
	}
	seconds := sort.Search(int(min(distance, term)/time.Second), func(n int) bool {
		return !cutoff(term - time.Duration(n)*time.Second).Before(stamp)
	})
	return min(distance, time.Duration(max(1, seconds))*time.Second)
}
