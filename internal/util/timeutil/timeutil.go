// Package timeutil provides aligned timers for periodic work, exponential backoff, an interruptible
// sleep, a non-blocking way to wake a goroutine, and the prediction of expiry times that exclude
// the cluster's downtime. Periodic work runs at ticks, which are the multiples of its interval on
// the wall clock, so that an idle process wakes only once for all of it.
package timeutil

import "time"

// BaseInterval is the shortest interval of periodic work. All other intervals are multiples of it.
const BaseInterval = 100 * time.Millisecond

// SinceTick returns the time from the last multiple of interval to now.
func SinceTick(now time.Time, interval time.Duration) time.Duration {
	return time.Duration(now.UnixNano()) % interval
}

// UntilTick returns the time from now to the next multiple of interval. It skips a multiple that is
// less than an eighth of interval away, because a timer that fired early would otherwise repeat its
// work. A step of the wall clock changes one wait by less than interval.
func UntilTick(now time.Time, interval time.Duration) time.Duration {
	left := interval - SinceTick(now, interval)
	if left < interval/8 {
		left += interval
	}
	return left
}

// Sleep waits for d. It returns false as soon as stop is closed.
func Sleep(stop <-chan struct{}, d time.Duration) bool { return SleepOrWake(stop, nil, d) }

// SleepOrWake is like Sleep, but also ends early, and returns false, when it receives from wake.
func SleepOrWake(stop, wake <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-stop:
	case <-wake:
	}
	return false
}

// Wake wakes the goroutine that receives from c, a channel of capacity 1. It never blocks: if a
// wake-up is already pending, the two are coalesced.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
