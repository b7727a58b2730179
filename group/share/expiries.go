package share

import "time"

// expirationReportPeriod is for how long expired locks are reported, beyond the duration of one more lock.
const expirationReportPeriod = 2 * time.Minute

// lockExpirations counts the locks that have expired lately, for the group's diagnosis. It is not stored.
type lockExpirations struct {
	records int64
	first   time.Duration
	last    time.Duration
	again   bool // a lock that began after the first expiry has expired too
}

func (e *lockExpirations) note(now time.Duration, records int64, lock time.Duration) {
	if e.records == 0 || now-e.last > lock+expirationReportPeriod {
		*e = lockExpirations{first: now}
	}
	if records > 0 {
		e.records, e.last, e.again = e.records+records, now, now-e.first >= lock
	}
}
