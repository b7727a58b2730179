package share

import (
	"time"
)

// maxOvershoot is how many records a whole record batch may lock beyond the limit of record locks.
// It keeps a snapshot of the share state below the maximum message size, even if every offset has a
// different state.
const maxOvershoot = 20_000

// Acquisition collects the records that one fetch acquires from one partition.
type Acquisition struct {
	Member    string
	Remaining int64 // records that the fetch still wants
	// HardLimit makes Remaining a strict limit (KIP-1206). Otherwise the last record batch is
	// acquired to its end.
	HardLimit bool
	// BatchSize is the number of records after which a new element of Batches begins, at the next record batch.
	BatchSize int64

	Batches  []StateBatch
	isolated bool // the acquisition holds often-failed records, and takes no others
}

// Full reports whether the acquisition takes no more record batches.
func (a *Acquisition) Full() bool { return a.Remaining <= 0 || a.isolated }

// NextAvailableOffset returns the first offset at or after from that can be acquired, which may be
// beyond the end of the log. It reports false if the window is full, or if the next record batch is
// delayed.
func (p *Partition) NextAvailableOffset(from int64) (int64, bool) {
	for i := p.findRun(from); i < len(p.runs); i++ {
		if r := &p.runs[i]; r.Status == RecordAvailable {
			return max(from, r.First), true
		}
	}
	return p.end, from <= p.end && !p.isDelayed() && p.inFlightRoom() > 0
}

// inFlightRoom returns how many more records fit into the in-flight window. As in Kafka, the window
// spans the offsets from the start offset on. If later records can bypass waiting ones, it counts
// only the records that still need a member.
func (p *Partition) inFlightRoom() int64 {
	if p.archivingRuns >= maxArchivingRuns {
		return 0
	}
	room := int64(p.Config.MaxLocks) - (p.end - p.start)
	if p.canBypassWaitingRecords() {
		room += p.complete + p.archiving
	} else {
		room += max(0, p.logStart-p.start)
	}
	return room
}

// MemberBlocksInFlightWindow reports whether the in-flight window is full and the member holds
// records in it. It also returns how long the member has held the first of them.
func (p *Partition) MemberBlocksInFlightWindow(now time.Duration, member string) (held time.Duration, ok bool) {
	if p.inFlightRoom() > 0 {
		return 0, false
	}
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordAcquired && r.member == member {
			return now - r.until + p.Config.LockDuration + r.prolonged, true
		}
	}
	return 0, false
}

// canBypassWaitingRecords reports whether a record can wait for a long time, for a retry backoff or
// for its dead-letter record. It must not block later records meanwhile.
func (p *Partition) canBypassWaitingRecords() bool {
	return p.Config.Backoff > 0 || p.Config.DeadLetters.Topic != ""
}

// Acquire locks available records of the record batch with the offsets from first to last, and reports whether there were
// any. Record batches must be offered in order.
func (p *Partition) Acquire(now time.Duration, a *Acquisition, first, last int64) (acquired bool) {
	defer p.advanceStartAndMerge()
	for from := first; !a.isolated && (a.Remaining > 0 || acquired && !a.HardLimit); {
		at, ok := p.NextAvailableOffset(from)
		if !ok || at > last {
			break
		}
		n := p.acquirableCount(a, at, last, last-first+1)
		if n == 0 {
			break
		}
		p.extendInFlight(at + n)
		p.eachRun(at, at+n-1, func(r *offsetRun) {
			r.Status, r.member, r.until = RecordAcquired, a.Member, now+p.Config.LockDuration
			r.prolonged = 0
			r.Deliveries++
			a.add(r.StateBatch)
		})
		p.dirty, acquired, from = true, true, at+n
	}
	return acquired
}

// acquirableCount returns how many offsets of a record batch the acquisition gets, starting at the
// offset at. The batch ends at the offset last.
//
// From half the delivery limit on, records are delivered in ever smaller groups and finally alone,
// so that a poison record, which crashes its consumer, does not use up the delivery attempts of its
// neighbours.
func (p *Partition) acquirableCount(a *Acquisition, at, last, batchLen int64) int64 {
	n, room := last-at+1, p.inFlightRoom()+maxOvershoot
	if a.HardLimit {
		n, room = min(n, a.Remaining), p.inFlightRoom()
	}
	if at == p.end {
		return min(n, room)
	}
	r := p.runs[p.findRun(at)]
	n = min(n, r.Last-at+1)
	limit, deliveries := p.Config.DeliveryLimit, int(r.Deliveries)
	halvings := deliveries - max(2, (limit+1)/2) + 1
	if halvings <= 0 {
		return n
	}
	a.isolated = true
	switch {
	case len(a.Batches) > 0:
		return 0
	case deliveries >= limit-1:
		return 1
	}
	return max(1, min(n, batchLen>>halvings))
}

func (a *Acquisition) add(b StateBatch) {
	a.Remaining -= b.Len()
	if n := len(a.Batches); n > 0 && !a.HardLimit && a.BatchSize > 0 && a.Batches[n-1].Len() >= a.BatchSize {
		a.Batches = append(a.Batches, b)
		return
	}
	a.Batches = appendMerged(a.Batches, b)
}

// UndoAcquire takes back records that were acquired and not sent. That does not count as a delivery.
func (p *Partition) UndoAcquire(member string, batches []StateBatch) {
	for _, b := range batches {
		p.eachRun(b.First, b.Last, func(r *offsetRun) {
			if r.Status == RecordAcquired && r.member == member && r.Deliveries == b.Deliveries {
				r.Status, r.member, r.until, r.lock = RecordAvailable, "", 0, plainLock
				r.Deliveries--
			}
		})
	}
	p.advanceStartAndMerge()
}
