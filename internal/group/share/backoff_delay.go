package share

import (
	"math"
	"sort"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A record can wait for the delivery delay before its first delivery, and for a retry backoff
// before each later one. The leader remembers when a wait began, and never when it ends, so a
// change of the settings takes effect immediately. None of this is stored: a new leader restarts
// each backoff, so a delivery can be late but never early.
//
// First deliveries follow the order of the log, so only the next record batch waits for the delay.
// Later batches are not read, and take no memory. A batch counts as at least as old as its arrival,
// so whatever the timestamps are, no batch is held for longer than the delay after it has arrived.

// arrivalSteps is the number of steps into which the delay is divided. The batches that arrive
// within one step share the latest of their times.
const arrivalSteps = 1000

// timedOffset associates a time with the offsets below end.
type timedOffset struct {
	end int64
	at  time.Duration
}

// HasBackoffOrDelay reports whether a group has a retry backoff or a delivery delay.
func HasBackoffOrDelay(c *config.ShareGroup) bool { return c.Backoff > 0 || c.Delay > 0 }

// retryBackoff returns how long a record waits after a number of deliveries. The maximum only ends
// the doubling, and does not shorten the first backoff.
func retryBackoff(c *config.ShareGroup, deliveries int16) time.Duration {
	if deliveries == 0 {
		return 0
	}
	d := c.Backoff
	for ; deliveries > 1 && d < c.MaxBackoff; deliveries-- {
		d = min(2*d, c.MaxBackoff)
	}
	return d
}

// MaxTotalDeliveryDelay returns the total delay and backoff of a record that uses up all its
// delivery attempts.
func MaxTotalDeliveryDelay(c *config.ShareGroup) time.Duration {
	sum := c.Delay
	for deliveries := range int16(c.DeliveryLimit) {
		sum += retryBackoff(c, deliveries)
	}
	return sum
}

// ObserveLogEnd passes the current time to the partition, and the end offset that the log had
// reached by then. It also calls ExpireLocksAndDelays.
func (p *Partition) ObserveLogEnd(now group.ClockReading, logEnd int64) {
	p.observed = now
	p.noteArrival(now.Mono, logEnd)
	p.ExpireLocksAndDelays(now.Mono)
}

func (p *Partition) noteArrival(now time.Duration, end int64) {
	delay := p.Config.Delay
	if delay == 0 {
		p.arrivals = nil
		return
	}
	for len(p.arrivals) > 1 && p.arrivals[1].at+delay <= now {
		p.arrivals = p.arrivals[1:]
	}
	switch n, step := len(p.arrivals)-1, delay/arrivalSteps; {
	case n >= 0 && end <= p.arrivals[n].end:
	case n >= 0 && now/step == p.arrivals[n].at/step:
		p.arrivals[n] = timedOffset{end, now}
	default:
		p.arrivals = append(p.arrivals, timedOffset{end, now})
	}
}

// ApplyDeliveryDelay holds back the record batch that ends at the offset last, if it is too recent
// for its first delivery. The caller passes each batch here before Acquire, with its newest
// timestamp.
func (p *Partition) ApplyDeliveryDelay(now time.Duration, last, timestamp int64) {
	if p.Config.Delay == 0 || last < p.end || p.isDelayed() {
		return
	}
	p.noteArrival(now, last+1)
	began := p.arrivals[sort.Search(len(p.arrivals), func(i int) bool { return p.arrivals[i].end > last })].at
	if timestamp >= 0 && timestamp <= p.observed.Wall {
		began = min(began, p.observed.Mono-time.Duration(p.observed.Wall-timestamp)*time.Millisecond)
	}
	if now < began+p.Config.Delay {
		p.delayed = timedOffset{last + 1, began}
	}
}

func (p *Partition) isDelayed() bool { return p.end < p.delayed.end }

func (p *Partition) backoffEnd(r *offsetRun) time.Duration {
	return r.since + retryBackoff(p.Config, r.Deliveries)
}

func (p *Partition) endWaits(now time.Duration) {
	if p.delayed.at+p.Config.Delay <= now {
		p.delayed = timedOffset{}
	}
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordBackingOff && p.backoffEnd(r) <= now {
			r.Status, r.since = RecordAvailable, now
		}
	}
}

// NoDeadline is later than any time.
const NoDeadline time.Duration = math.MaxInt64

// NextWaitDeadline returns the time at which ExpireLocksAndDelays would end the next wait, or
// NoDeadline.
func (p *Partition) NextWaitDeadline() time.Duration {
	due := NoDeadline
	if p.isDelayed() {
		due = p.delayed.at + p.Config.Delay
	}
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordBackingOff {
			due = min(due, p.backoffEnd(r))
		}
	}
	return due
}

// Backlog describes the unfinished records of a partition. Its Delayed count is an upper bound,
// because later timestamps have not been read. Known indicates that the next batch is waiting for
// the delay, which makes the count exact.
type Backlog struct {
	kctlmsg.DeferredRecords
	Known            bool
	Next             int64 // the first unfinished offset that is not among the Retries
	FirstUndelivered int64 // the offset from which on nothing was delivered
	Created          int64 // see State
}

// Backlog describes the partition as of the last ObserveLogEnd.
func (p *Partition) Backlog(logEnd int64) Backlog {
	b := Backlog{
		Known: p.isDelayed(), Next: p.end, FirstUndelivered: p.end, Created: p.owner.Created,
		Full: p.inFlightRoom() <= 0 && p.end < logEnd,
	}
	if e := p.expirations; e.records > 0 {
		b.Locks = kctlmsg.AcquisitionLockStats{Expired: e.records, Again: e.again, DurationMs: p.Config.LockDuration.Milliseconds()}
	}
	for _, r := range p.runs {
		switch {
		case r.Status == RecordAcquired && r.prolonged > 0:
			b.Retries += r.Len()
			b.Locks.Add(kctlmsg.AcquisitionLockStats{Renewed: r.Len(), RunningMs: r.prolonged.Milliseconds()})
		case r.Status == RecordAcquired && r.First < p.logStart:
			b.Retries += r.Len()
		case r.Status == RecordArchiving:
			b.Retries, b.AwaitingDLQ = b.Retries+r.Len(), b.AwaitingDLQ+r.Len()
		case r.Status == RecordBackingOff:
			b.Retries, b.Paused = b.Retries+r.Len(), b.Paused+r.Len()
		case r.since > 0:
			b.Retries, b.OverdueMs = b.Retries+r.Len(), max(b.OverdueMs, (p.observed.Mono-r.since).Milliseconds())
		case !r.Status.complete():
			b.Next = min(b.Next, r.First)
		}
	}
	b.Failed = p.failures.reported(p.observed.Wall)
	if len(p.arrivals) > 0 {
		due := p.end
		if oldest := p.arrivals[0]; oldest.at+p.Config.Delay <= p.observed.Mono {
			due = max(due, oldest.end)
		}
		b.Delayed = max(0, logEnd-due)
	}
	return b
}

// HasPendingTimers reports whether unloading the partition would restart a backoff or a delay, or
// would postpone a dead-letter record or a warning.
func (p *Partition) HasPendingTimers(logEnd int64) bool {
	return p.Config.Backoff > 0 && p.start < p.end || p.Config.Delay > 0 && p.end < logEnd ||
		p.archiving > 0 || p.failures.reported(p.observed.Wall) > 0
}
