package delivery

import (
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// setTimerLocked sets a timer that ends a backoff or a delay on time, which wakes the waiting
// fetches. A distant deadline is left to a later sweep, so that no timer keeps running long after
// its queue is closed.
func (q *queue) setTimerLocked(due time.Duration) {
	switch left := due - q.s.now(); {
	case left > 2*sweepInterval || len(q.waiters) == 0:
	case q.timer == nil:
		q.timer = time.AfterFunc(left, func() { q.update(func(p *share.Partition) { p.ExpireLocksAndDelays(q.s.now()) }) })
	default:
		q.timer.Reset(left)
	}
}

// Backlog describes a share group's unfinished records in a partition that this broker leads. It
// does not wait for a queue to load. Without a queue, no retry backoff has begun.
func (s *Service) Backlog(key share.Key, stored kctlmsg.LagQuery, logEnd int64) share.Backlog {
	logStart, _ := replica.LogStart(s.o.Set, key.Topic, key.Partition)
	start := max(stored.Offset, logStart)
	b, loaded := share.Backlog{Next: start, FirstUndelivered: start}, false
	s.mu.Lock()
	q := s.queues[key]
	s.mu.Unlock()
	if q != nil && !q.closed.Load() {
		q.noteDismissal(stored.DismissedMs)
		q.refresh()
		q.update(func(p *share.Partition) {
			if own := p.Backlog(logEnd); own.Created == stored.ResetMs {
				b, loaded = own, true
				b.Counted = new(p.DiscardedRecords())
			} else {
				p.MarkDirty() // the save will fail, which notifies the queue of the reset
			}
		})
		q.flush()
	}
	if !loaded {
		b.AwaitingDLQ, b.Retries = stored.AwaitingDLQ, stored.AwaitingDLQ
	}
	b.DelayMs = s.o.Settings(key.Group).Delay.Milliseconds()
	part, err := s.o.Set.ByID(key.Topic, key.Partition)
	b.Counting = err == nil && !loaded && s.loadIfOutdated(key, part, stored)
	if err != nil || b.DelayMs == 0 || b.Known || b.FirstUndelivered >= logEnd {
		return b
	}
	switch young, found := part.PeekOffsetForTime(s.o.Wall().UnixMilli()-b.DelayMs+1, logEnd); {
	case !found:
		b.Delayed = 0
	case young < b.FirstUndelivered: // a delivered record with a future timestamp hides the result
	case loaded:
		b.Delayed = min(b.Delayed, logEnd-young)
	default:
		b.Delayed = logEnd - young
	}
	return b
}
