package share

import (
	"slices"
	"sort"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Partition tracks the records of a share partition that are in flight: those between the start offset and the last one
// handed out.
//
// The caller must save a Snapshot before it sends acquired records or confirms acknowledgements. A delivery is then
// counted before it happens, so the delivery limit holds across failovers, and a deposed leader delivers nothing.
type Partition struct {
	// Config may be replaced between calls.
	Config *config.ShareGroup

	owner       State // the epochs from OpTakeOwnership and the current Discarded counts, without batches
	start, end  int64
	runs        []offsetRun // cover [start, end) in order
	complete    int64       // the offsets of runs that are acknowledged or archived
	dirty       bool
	events      DeliveryCounts
	logStart    int64 // above start only while members hold deleted records
	expirations lockExpirations

	archiving, archivingRuns int64 // the offsets that wait for the dead-letter topic, and their runs
	failures                 failureStreak

	observed group.ClockReading // the time of the last ObserveLogEnd
	arrivals []timedOffset      // when the log reached which end, in order; only with a delay
	delayed  timedOffset        // the end of the record batch that waits for the delay, and when the wait began
}

// offsetRun is a range of offsets that have the same delivery state.
type offsetRun struct {
	StateBatch
	member string        // holds the lock of a RecordAcquired run
	until  time.Duration // when the lock expires, on the caller's monotonic clock
	lock   lockKind
	// since is when the backoff of a RecordBackingOff run began, and afterwards when it ended. It
	// is 0 for records that have had no backoff.
	since time.Duration
	// prolonged is the total time by which renewals have extended the lock, which is about how long
	// the job has run.
	prolonged time.Duration
}

// DeliveryCounts counts records by what happened to them.
type DeliveryCounts struct {
	Accepted, Released, Rejected, Renewed int64
	Expired                               int64 // the lock timed out
	Exhausted                             int64 // the delivery limit was reached
	Dropped                               int64 // the delivery limit was reached in a group without a dead-letter topic
}

// NewPartition builds a Partition from the state that an OpTakeOwnership returned. If the state has
// no start offset, the partition starts at the offset in the parameter reset.
func NewPartition(now group.ClockReading, s State, reset int64, conf *config.ShareGroup) *Partition {
	p := &Partition{Config: conf, owner: s, start: s.Start, observed: now}
	p.owner.Batches, p.owner.Locks = nil, nil
	if s.Start <= NoStartOffset {
		p.start, p.dirty = reset, true
	}
	p.end = p.start
	for _, b := range overlay(s.Batches, nil, p.start) {
		p.extendInFlight(b.First)
		p.runs, p.end = append(p.runs, offsetRun{StateBatch: b}), b.Last+1
	}
	p.inheritLocks(now.Mono, s.Locks)
	p.failures.from = p.end // the state does not show which records were accepted
	p.advanceStartAndMerge()
	return p
}

// Dirty reports whether there are changes since the last Snapshot.
func (p *Partition) Dirty() bool { return p.dirty }

// MarkDirty marks the partition as changed, so that it is saved again. That retries a failed save, or
// tests whether this leader still owns the stored state.
func (p *Partition) MarkDirty() { p.dirty = true }

// Snapshot returns the arguments of an OpWriteAsOwner and clears Dirty.
func (p *Partition) Snapshot() State {
	s := p.owner
	s.Start, s.Locks, p.dirty = p.start, p.locksToStore(), false
	for _, r := range p.runs {
		if r.Status == RecordAcquired || r.Status == RecordBackingOff {
			r.Status = RecordAvailable
		}
		if r.Status != RecordAvailable || r.Deliveries > 0 {
			s.Batches = appendMerged(s.Batches, r.StateBatch)
		}
	}
	return s
}

// TakeDeliveryCounts returns the counts since its last call.
func (p *Partition) TakeDeliveryCounts() (e DeliveryCounts) {
	e, p.events = p.events, DeliveryCounts{}
	return e
}

// CountInState is the number of offsets in flight that have a status.
func (p *Partition) CountInState(s RecordState) (n int64) {
	for i := range p.runs {
		if p.runs[i].Status == s {
			n += p.runs[i].Len()
		}
	}
	return n
}

// ExpireLocksAndDelays releases the records whose locks have timed out, and ends the waits that are
// over.
func (p *Partition) ExpireLocksAndDelays(now time.Duration) {
	n := p.releaseIf(now, func(r *offsetRun) bool { return r.until <= now })
	p.events.Expired += n
	p.expirations.note(now, n, p.Config.LockDuration)
	p.endWaits(now)
}

// ReleaseMemberRecords releases the records of a member whose session has ended.
func (p *Partition) ReleaseMemberRecords(now time.Duration, member string) {
	p.events.Released += p.releaseIf(now, func(r *offsetRun) bool { return r.member == member })
}

func (p *Partition) releaseIf(now time.Duration, match func(*offsetRun) bool) (n int64) {
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordAcquired && match(r) {
			n += r.Len()
			p.release(min(now, r.until), r)
		}
	}
	if n > 0 {
		p.advanceStartAndMerge()
	}
	return n
}

// release makes records available for their next delivery. That usually needs no save, because an
// acquired record is already stored as available.
func (p *Partition) release(now time.Duration, r *offsetRun) {
	p.endLock(r)
	r.setStatus(RecordAvailable)
	if int(r.Deliveries) >= p.Config.DeliveryLimit {
		p.events.Exhausted += r.Len()
		p.discard(r)
		if r.Status == RecordArchived {
			p.events.Dropped += r.Len()
			p.extendStreak(&p.owner.Discarded.Dropped, r.StateBatch)
		}
	} else if retryBackoff(p.Config, r.Deliveries) > 0 {
		r.Status, r.since = RecordBackingOff, now
	}
}

func (p *Partition) discard(r *offsetRun) {
	if p.Config.DeadLetters.Topic == "" {
		p.archiveRecords(r)
		return
	}
	r.setStatus(RecordArchiving)
	p.dirty = true
	p.failures.add(r.StateBatch, p.observed.Wall)
}

// archiveRecords archives records that no member has accepted, and counts them as discarded.
func (p *Partition) archiveRecords(r *offsetRun) {
	r.setStatus(RecordArchived)
	p.owner.Discarded.Records += r.Len()
	p.dirty = true
}

// extendStreak adds records to a streak, or begins a new one with them.
func (p *Partition) extendStreak(s *kctlmsg.DiscardStreak, b StateBatch) {
	if !s.IsOngoing(p.observed.Wall) {
		*s = kctlmsg.DiscardStreak{From: b.First}
	}
	s.Records, s.From, s.LastMs = s.Records+b.Len(), min(s.From, b.First), p.observed.Wall
}

func (r *offsetRun) setStatus(s RecordState) {
	*r = offsetRun{StateBatch: StateBatch{r.First, r.Last, s, r.Deliveries}}
}

// PendingDeadLetters returns the first offsets that wait for the dead-letter topic. They lie within span
// offsets, because the caller reads the log from the first to the last.
func (p *Partition) PendingDeadLetters(span int64) (out []StateBatch) {
	end := p.end
	for _, r := range p.runs {
		if r.Status == RecordArchiving && r.First < end {
			end = min(end, r.First+span)
			r.Last = min(r.Last, end-1)
			out = append(out, r.StateBatch)
		}
	}
	return out
}

// Archive marks offsets that PendingDeadLetters returned as archived. If the group no longer has a
// dead-letter topic, they count as dropped.
func (p *Partition) Archive(batches []StateBatch) {
	for _, b := range batches {
		p.eachRun(b.First, b.Last, func(r *offsetRun) {
			if r.Status != RecordArchiving {
				return
			}
			p.archiveRecords(r)
			if p.Config.DeadLetters.Topic == "" {
				p.extendStreak(&p.owner.Discarded.Dropped, r.StateBatch)
			}
		})
	}
	p.advanceStartAndMerge()
}

// SkipOffsets marks offsets as done that hold nothing to deliver: transaction markers, aborted
// records and gaps left by compaction.
func (p *Partition) SkipOffsets(first, last int64) {
	if first > last {
		return
	}
	p.extendInFlight(last + 1)
	p.eachRun(first, last, func(r *offsetRun) {
		if r.Status == RecordAvailable {
			r.setStatus(RecordArchived)
			p.dirty = true
		}
	})
	p.advanceStartAndMerge()
}

// DiscardBelowLogStart discards the unfinished offsets below the log start offset, and counts them
// as lost. A record that a member holds may still be accepted, so it is left to a later call, after
// its lock has ended.
func (p *Partition) DiscardBelowLogStart(logStart int64) {
	if logStart <= p.start {
		return
	}
	p.logStart = logStart
	p.extendInFlight(logStart)
	p.eachRun(p.start, logStart-1, func(r *offsetRun) {
		if r.Status.complete() || r.Status == RecordAcquired {
			return
		}
		p.archiveRecords(r)
		lost := &p.owner.Discarded.Deleted
		lost.Records, lost.LastMs = lost.Records+r.Len(), max(p.observed.Wall, lost.LastMs+1)
	})
	p.advanceStartAndMerge()
}

// ResetLostRecordCount resets the count of lost records, unless the last of them was counted after
// throughMs.
func (p *Partition) ResetLostRecordCount(throughMs int64) {
	if lost := &p.owner.Discarded.Deleted; lost.Records > 0 && lost.LastMs <= throughMs {
		lost.Records, p.dirty = 0, true
	}
}

// DiscardedRecords returns the counts of discarded records, which may not be saved yet.
func (p *Partition) DiscardedRecords() kctlmsg.DiscardedRecords { return p.owner.Discarded }

// FirstUndeliveredOffset returns the offset from which no record has been delivered or skipped.
func (p *Partition) FirstUndeliveredOffset() int64 { return p.end }

// extendInFlight extends the range of offsets in flight up to end.
func (p *Partition) extendInFlight(end int64) {
	if end > p.end {
		p.runs, p.end = append(p.runs, offsetRun{First: p.end, Last: end - 1}), end
	}
}

// findRun returns the index of the first run that ends at or after an offset.
func (p *Partition) findRun(offset int64) int {
	return sort.Search(len(p.runs), func(i int) bool { return p.runs[i].Last >= offset })
}

// splitRunAt makes a run begin at an offset that is in flight, and returns the index of that run.
func (p *Partition) splitRunAt(offset int64) int {
	i := p.findRun(offset)
	if i == len(p.runs) || p.runs[i].First >= offset {
		return i
	}
	p.runs = slices.Insert(p.runs, i, p.runs[i])
	p.runs[i].Last, p.runs[i+1].First = offset-1, offset
	return i + 1
}

// eachRun calls f for the runs that cover exactly the in-flight offsets from first to last. f may
// change the runs. The caller must call advanceStartAndMerge afterwards.
func (p *Partition) eachRun(first, last int64, f func(*offsetRun)) {
	from := p.splitRunAt(first)
	for i, to := from, p.splitRunAt(last+1); i < to; i++ {
		f(&p.runs[i])
	}
}

// advanceStartAndMerge advances the start offset past complete records, and merges neighbouring
// runs that are equal. If later records can bypass waiting ones, any number of complete records can
// lie between two unfinished ones. They are given the same state, so that they take one run here
// and one stored batch.
func (p *Partition) advanceStartAndMerge() {
	merged := p.runs[:0]
	p.complete = 0
	for _, r := range p.runs {
		n := len(merged) - 1
		if n >= 0 && r.Status.complete() {
			p.complete += r.Len()
			if p.canBypassWaitingRecords() {
				r.Status, r.Deliveries = RecordArchived, 0
			}
		}
		switch {
		case n < 0 && r.Status.complete():
			p.start, p.dirty = r.Last+1, true
		case n >= 0 && merged[n].continuedBy(r.StateBatch) && merged[n].member == r.member && merged[n].until == r.until &&
			merged[n].since == r.since && merged[n].lock == r.lock:
			merged[n].Last = r.Last
		default:
			merged = append(merged, r)
		}
	}
	p.runs, p.archiving, p.archivingRuns = merged, 0, 0
	for i := range p.runs {
		if r := &p.runs[i]; r.Status == RecordArchiving {
			p.archiving, p.archivingRuns = p.archiving+r.Len(), p.archivingRuns+1
		}
	}
}
