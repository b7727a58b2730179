package share

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
)

// Errors of acknowledgements.
var (
	ErrInvalidAck          = errors.New("invalid acknowledgement")
	ErrNotAcquired         = errors.New("the member does not hold the record's lock")
	ErrLockRenewalDisabled = errors.New("locks cannot be renewed: the group has share.renew.acknowledge.enable=false")
)

// The acknowledgement types, with Kafka's values.
const (
	AckGap int8 = iota // the offset holds no record
	AckAccept
	AckRelease
	AckReject
	AckRenew
)

// Ack acknowledges a range of offsets, with one type for all or one for each.
type Ack struct {
	First, Last int64
	Types       []int8
}

// CheckAcks returns an ErrInvalidAck if the acknowledgements of a partition are malformed.
// Acknowledgements that renew a lock are valid only if renewing is set.
func CheckAcks(acks []Ack, renewing bool) error {
	previous := int64(-1)
	for _, a := range acks {
		var fault string
		switch {
		case a.First <= previous || a.Last < a.First || a.Last == math.MaxInt64:
			fault = "ranges must be in ascending order and must not overlap"
		case len(a.Types) != 1 && int64(len(a.Types)) != a.Last-a.First+1:
			fault = "expected one acknowledgement type for the whole range, or one for each offset"
		case slices.Min(a.Types) < AckGap || slices.Max(a.Types) > AckRenew:
			fault = "unknown type"
		case !renewing && slices.Contains(a.Types, AckRenew):
			fault = "a lock renewal requires is_renew_ack=true in the request"
		default:
			previous = a.Last
			continue
		}
		return fmt.Errorf("%w of offsets %d-%d: %s", ErrInvalidAck, a.First, a.Last, fault)
	}
	return nil
}

// Acknowledge applies all acknowledgements or none. They must have passed CheckAcks. Offsets below
// the start are ignored, except that they have no lock to renew.
func (p *Partition) Acknowledge(now time.Duration, member string, acks []Ack) error {
	p.ExpireLocksAndDelays(now)
	for _, a := range acks {
		if !p.Config.Renew && slices.Contains(a.Types, AckRenew) {
			return ErrLockRenewalDisabled
		}
		if !p.holdsLocks(member, a.First, a.Last) || a.Last < p.start && slices.Contains(a.Types, AckRenew) {
			return fmt.Errorf("offsets %d-%d: %w", a.First, a.Last, ErrNotAcquired)
		}
	}
	for _, a := range acks {
		for i := 0; i < len(a.Types); {
			first, last, kind := a.First+int64(i), a.Last, a.Types[i]
			for i < len(a.Types) && a.Types[i] == kind {
				i++
			}
			if i < len(a.Types) {
				last = a.First + int64(i) - 1
			}
			p.eachRun(first, last, func(r *offsetRun) { p.acknowledge(now, r, kind) })
		}
	}
	p.advanceStartAndMerge()
	return nil
}

func (p *Partition) holdsLocks(member string, first, last int64) bool {
	for i := p.findRun(first); i < len(p.runs) && p.runs[i].First <= last; i++ {
		if p.runs[i].Status != RecordAcquired || p.runs[i].member != member {
			return false
		}
	}
	return last < p.end
}

func (p *Partition) acknowledge(now time.Duration, r *offsetRun, kind int8) {
	switch kind {
	case AckGap:
		r.setStatus(RecordArchived)
		p.dirty = true
	case AckAccept:
		p.events.Accepted += r.Len()
		p.failures.accept(r.StateBatch)
		r.setStatus(RecordAcknowledged)
		p.dirty = true
	case AckRelease:
		p.events.Released += r.Len()
		r.lock = min(r.lock, renewedLock) // the job has failed, so its delivery counts
		p.release(now, r)
	case AckReject:
		p.events.Rejected += r.Len()
		p.discard(r)
	case AckRenew:
		p.events.Renewed += r.Len()
		r.prolonged += max(time.Millisecond, now+p.Config.LockDuration-r.until)
		r.until, r.lock = now+p.Config.LockDuration, renewedLock
		p.dirty = true // even if the lock is already stored, so that a deposed leader cannot confirm it
	}
}
