package timeutil

import (
	"sort"
	"time"
)

// TimeUntilExpiry returns how much longer the cluster must run until stamp is older than term,
// where an age counts only the time in which the cluster was running.
//
// cutoff(d) returns the time since which the cluster has been running for a total of d. The plain
// distance from cutoff(term) to stamp would be too long, because it includes any downtime between
// the two.
func TimeUntilExpiry(stamp time.Time, term time.Duration, cutoff func(time.Duration) time.Time) time.Duration {
	distance := stamp.Sub(cutoff(term))
	switch ahead := stamp.Sub(cutoff(0)); {
	case distance <= 0:
		return 0
	case ahead >= 0:
		return term + ahead
	case distance <= term && cutoff(term-distance).Sub(stamp) < time.Second: // there was no downtime
		return distance
	}
	seconds := sort.Search(int(min(distance, term)/time.Second), func(n int) bool {
		return !cutoff(term - time.Duration(n)*time.Second).Before(stamp)
	})
	return min(distance, time.Duration(max(1, seconds))*time.Second)
}
