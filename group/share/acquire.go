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
	Member string
	Left   int64 // records that the fetch still wants
	// Exact makes Left, the number of records still wanted, a hard limit (KIP-1206). Otherwise the
	// last record batch is acquired to its end.
	Exact bool
	// BatchSize is the number of records after which a new element of Batches begins, at the next record batch.
	BatchSize int64

	Batches  []Batch
	isolated bool // it holds records that have failed often, and takes no others
}

// Full reports whether the acquisition takes no more record batches.
func (a *Acquisition) Full() bool { return a.Left <= 0 || a.isolated }

// Next returns the first offset at or after from that can be acquired, which may be beyond the end
// of the log. It reports false if the window is full, or if the next record batch is delayed.
func (p *Partition) Next(from int64) (int64, bool) {
	for i := p.findRun(from); i < len(p.runs); i++ {
		if r := &p.runs[i]; r.Status == Available {
			return max(from, r.First), true
		}
	}
	return p.end, from <= p.end && !p.isDelayed() && p.inFlightRoom() > 0
}

// inFlightRoom is how many more records the window takes. As in Kafka, it spans offsets from the
// start on. If records can pass, it counts only those that still need a member.
func (p *Partition) inFlightRoom() int64 {
	if p.keptRuns >= maxKeptRuns {
		return 0
	}
	room := int64(p.Config.MaxLocks) - (p.end - p.start)
	if p.recordsPass() {
		room += p.complete + p.kept
	} else {
		room += max(0, p.logStart-p.start)
	}
	return room
}

// HeldUpBy reports whether the window is full and a member holds records in it, and for how long
// it has held the first of them.
func (p *Partition) HeldUpBy(now time.Duration, member string) (held time.Duration, ok bool) {
	if p.inFlightRoom() > 0 {
		return 0, false
	}
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == Acquired && r.member == member {
			return now - r.until + p.Config.LockDuration + r.prolonged, true
		}
	}
	return 0, false
}

// recordsPass reports whether a record can wait for long, in a pause or for its dead letter. It must
// not stall the later ones meanwhile.
func (p *Partition) recordsPass() bool {
	return p.Config.Backoff > 0 || p.Config.DeadLetters.Topic != ""
}

// Acquire locks available records of the record batch with the offsets from first to last, and reports whether there were
// any. Record batches must be offered in order.
func (p *Partition) Acquire(now time.Duration, a *Acquisition, first, last int64) (acquired bool) {
	defer p.advanceStartAndMerge()
	for from := first; !a.isolated && (a.Left > 0 || acquired && !a.Exact); {
		at, ok := p.Next(from)
		if !ok || at > last {
			break
		}
		n := p.acquirableCount(a, at, last, last-first+1)
		if n == 0 {
			break
		}
		p.extendInFlight(at + n)
		p.eachRun(at, at+n-1, func(r *offsetRun) {
			r.Status, r.member, r.until = Acquired, a.Member, now+p.Config.LockDuration
			r.prolonged = 0
			r.Deliveries++
			a.add(r.Batch)
		})
		p.dirty, acquired, from = true, true, at+n
	}
	return acquired
}

// acquirableCount returns how many offsets of a record batch the acquisition gets, starting at the
// offset at. The batch ends at the offset last.
//
// From half the delivery limit on, records go out in ever smaller groups and finally alone, so that
// a record that crashes its consumer does not use up the deliveries of its neighbours.
func (p *Partition) acquirableCount(a *Acquisition, at, last, batchLen int64) int64 {
	n, room := last-at+1, p.inFlightRoom()+maxOvershoot
	if a.Exact {
		n, room = min(n, a.Left), p.inFlightRoom()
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

func (a *Acquisition) add(b Batch) {
	a.Left -= b.Len()
	if n := len(a.Batches); n > 0 && !a.Exact && a.BatchSize > 0 && a.Batches[n-1].Len() >= a.BatchSize {
		a.Batches = append(a.Batches, b)
		return
	}
	a.Batches = appendMerged(a.Batches, b)
}

// Undo takes back records that were acquired and not sent. That does not count as a delivery.
func (p *Partition) Undo(member string, batches []Batch) {
	for _, b := range batches {
		p.eachRun(b.First, b.Last, func(r *offsetRun) {
			if r.Status == Acquired && r.member == member && r.Deliveries == b.Deliveries {
				r.Status, r.member, r.until, r.lock = Available, "", 0, plainLock
				r.Deliveries--
			}
		})
	}
	p.advanceStartAndMerge()
}
