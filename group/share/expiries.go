package share

import "time"

// expiriesLast is for how long expired locks are reported, beyond the duration of one more lock.
const expiriesLast = 2 * time.Minute

// expiries counts the locks that have expired lately, for the group's diagnosis. It is not stored.
type expiries struct {
	records int64
	first   time.Duration
	last    time.Duration
	again   bool // a lock that began after the first expiry has expired too
}

func (e *expiries) note(now time.Duration, records int64, lock time.Duration) {
	if e.records == 0 || now-e.last > lock+expiriesLast {
		*e = expiries{first: now}
	}
	if records > 0 {
		e.records, e.last, e.again = e.records+records, now, now-e.first >= lock
	}
}
