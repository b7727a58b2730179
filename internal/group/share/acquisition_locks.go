package share

import "time"

// A lock that its member has renewed belongs to a long-running job. A rolling restart changes a
// partition's leader several times. Each change would start such a job again, concurrently with its
// earlier run, and would use up a delivery attempt. So a renewed lock is stored, and the next
// leader honours it for a full lock duration. A member that renews it at the new leader continues
// its job. Most clients do not try that: their record is redelivered when the lock expires, and the
// interrupted delivery does not count.
//
// Other locks are not stored, because they would stall fast consumers after each leader change.

// maxLockBytes bounds the stored locks of a share partition. Locks beyond the limit are lost in a
// leader change.
const maxLockBytes = 64 << 10

// lockBytes is the encoded size of an AcquisitionLock whose member id is empty.
const lockBytes = 19

// AcquisitionLock is a stored acquisition lock. It is valid only for the delivery count that it
// records.
type AcquisitionLock struct {
	First, Last int64
	Deliveries  int16
	Member      string
}

// lockKind determines what happens to the lock of a RecordAcquired run when the leader changes.
type lockKind int8

const (
	plainLock     lockKind = iota // it ends with this leader
	renewedLock                   // it is stored
	inheritedLock                 // it is stored, and was last renewed at an earlier leader
)

func (p *Partition) locksToStore() (locks []AcquisitionLock) {
	size := 0
	for _, r := range p.runs {
		if r.Status != RecordAcquired || r.lock == plainLock {
			continue
		}
		if size += lockBytes + len(r.member); size > maxLockBytes {
			break
		}
		locks = append(locks, AcquisitionLock{r.First, r.Last, r.Deliveries, r.member})
	}
	return locks
}

// inheritLocks gives the stored locks back to their members, and releases the other records that
// the previous leader had delivered.
func (p *Partition) inheritLocks(now time.Duration, locks []AcquisitionLock) {
	for _, l := range locks {
		p.eachRun(l.First, l.Last, func(r *offsetRun) {
			if r.Status == RecordAvailable && r.Deliveries == l.Deliveries {
				r.Status, r.member, r.until, r.lock = RecordAcquired, l.Member, now+p.Config.LockDuration, inheritedLock
			}
		})
	}
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordAvailable || r.Status == RecordAcquired && r.lock == plainLock {
			p.release(now, r)
		}
	}
}

// endLock is the part of a release that concerns a stored lock.
func (p *Partition) endLock(r *offsetRun) {
	if r.lock == inheritedLock {
		r.Deliveries--
	}
	p.dirty = p.dirty || r.lock != plainLock
}

// expirationReportPeriod is how long expired locks are reported, in addition to one lock duration.
const expirationReportPeriod = 2 * time.Minute

// lockExpirations counts the locks that have expired recently, for the group's diagnosis. It is not
// stored.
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
