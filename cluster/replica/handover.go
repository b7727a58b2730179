package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
)

// This file is the leader's side of a handover; see replication.HandoverWait.
//
// An append takes no lock of the partition, so the log checks Partition.held under its append lock.
// Once the flag is set, at most one more write with acks=1 can reach the log: the one that already
// has that lock. Only an append clears the flag, after it has checked that the hold is over and
// that its leader epoch is still current. A write that has read an outdated role therefore finds
// either the flag or a log that rejects its epoch.

// pendingHandover is the progress of one partition's handover.
type pendingHandover struct {
	controller.Handover
	index     int       // in the request
	heldUntil time.Time // zero until the hold begins
	end       int64     // the log end offset that the successor must reach
	final     bool      // end includes the write that was in progress when the hold began
}

// HandOver holds the writes with acks=1 to partitions that this broker leads, and waits until each
// successor has the earlier ones. It returns the indexes of the handovers whose successors have not
// caught up in time. If the change is optional, it releases their holds. The other holds continue.
func (s *Set) HandOver(ctx context.Context, handovers []controller.Handover, optional bool) (behind []int) {
	wait := replication.HandoverWait
	if optional {
		wait = replication.OptionalHandoverWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	pending := make([]*pendingHandover, len(handovers))
	for i, h := range handovers {
		pending[i] = &pendingHandover{Handover: h, index: i}
	}
	s.env.confirmer.fetches.poll(func() bool {
		pending = slices.DeleteFunc(pending, func(h *pendingHandover) bool {
			p, err := s.ByID(h.TopicID, h.Partition)
			if err != nil { // the replica was reassigned, or is not open yet
				elsewhere, ok := errors.AsType[*NotLeaderError](err)
				return ok && elsewhere.Epoch > h.LeaderEpoch
			}
			return p.advanceHandover(h)
		})
		return len(pending) > 0 && ctx.Err() == nil
	})
	for _, h := range pending {
		behind = append(behind, h.index)
		if p, err := s.ByID(h.TopicID, h.Partition); err == nil && optional {
			p.releaseHold(h)
		}
	}
	return behind
}

// releaseHold ends the hold of a handover that has failed, so that the held writes are appended.
func (p *Partition) releaseHold(h *pendingHandover) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.lead != nil && p.role.Load().meta.PartitionEpoch == h.PartitionEpoch {
		p.mu.lead.ReleaseWriteHold(h.heldUntil)
		p.wakeHeldLocked()
	}
}

// advanceHandover starts the hold as soon as this broker has the state on which the change is
// based. It reports whether the change can be proposed, or has nothing left to wait for.
func (p *Partition) advanceHandover(h *pendingHandover) (done bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.role.Load()
	order := cmp.Or(cmp.Compare(r.meta.LeaderEpoch, h.LeaderEpoch), cmp.Compare(r.meta.PartitionEpoch, h.PartitionEpoch))
	if order < 0 {
		return false
	}
	if order > 0 || p.mu.lead == nil {
		return true
	}
	if h.heldUntil.IsZero() {
		h.heldUntil = p.mu.lead.HoldWrites(p.env.mono())
		p.held.Store(true)
		h.end = p.log.End()
	}
	// A log that is busy with other writes may never be idle, but its growth also shows that the
	// write in progress has finished.
	if !h.final && (p.log.WriterIdle() || p.log.End() > h.end) {
		h.final, h.end = true, p.log.End()
	}
	return h.final && p.mu.lead.HasReplicated(h.Successor, h.end)
}

// appendAfterHold waits until the hold ends, and then appends the batch unless the leadership that
// r describes has ended. It blocks the connection's later requests, which keeps them in order. It
// rejects the batch if the hold lasts beyond o.Deadline.
func (p *Partition) appendAfterHold(r *role, b batch.Batch, o AppendOptions) (AppendResult, error) {
	if o.Wakes != nil { // the handover may be waiting for this request's earlier batches
		o.Wakes.WakeAll()
	}
	for {
		left, changed, err := p.checkHold(r)
		timeout := o.Deadline.Sub(p.env.mono())
		switch {
		case err != nil:
			return AppendResult{}, err
		case left == 0:
			return p.AppendInEpoch(r.meta.LeaderEpoch, b, o)
		case timeout <= 0:
			return AppendResult{}, r.unconfirmedError()
		}
		timeutil.Sleep(changed, min(left, timeout))
	}
}

// checkHold returns how much longer the hold lasts, and a channel that is closed if the role
// changes or a hold is released before then. It returns an error if the leadership that r describes
// has ended.
func (p *Partition) checkHold(r *role) (left time.Duration, changed <-chan struct{}, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if current := p.role.Load(); p.mu.lead == nil || current.meta.LeaderEpoch != r.meta.LeaderEpoch {
		return 0, nil, cmp.Or(current.err, current.notLeaderError())
	}
	left, expired := p.mu.lead.WriteHoldRemaining(p.env.mono())
	if expired {
		p.env.confirmer.log.warn("leadership handover timed out; accepting writes with acks=1 again",
			"this broker did not receive the leader change in time", "topic", p.Topic(), "partition", p.Index())
	}
	if left == 0 {
		p.held.Store(false)
	} else if p.mu.roleChanged == nil {
		p.mu.roleChanged = make(chan struct{})
	}
	return left, p.mu.roleChanged, nil
}

// wakeHeldLocked makes the held writes check the role and the hold again.
func (p *Partition) wakeHeldLocked() {
	if p.mu.roleChanged != nil {
		close(p.mu.roleChanged)
		p.mu.roleChanged = nil
	}
}
