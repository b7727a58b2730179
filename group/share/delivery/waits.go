package delivery

import (
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/group/share"
)

// setAlarmLocked ends a wait on time, which wakes the fetches. A distant one is left to a later
// sweep, so no timer outlives its queue for long.
func (q *queue) setAlarmLocked(due time.Duration) {
	switch left := due - q.s.now(); {
	case left > 2*sweepInterval || len(q.waiters) == 0:
	case q.alarm == nil:
		q.alarm = time.AfterFunc(left, func() { q.update(func(p *share.Partition) { p.Expire(q.s.now()) }) })
	default:
		q.alarm.Reset(left)
	}
}

// Backlog describes a share group's unfinished records in a partition that this broker leads. start
// and created are from the stored state. It loads no queue, because that would count as a read by
// the group. Without a queue, no pause has begun.
func (s *Service) Backlog(key share.Key, start, created, logEnd int64) share.Backlog {
	b, loaded := share.Backlog{Next: start, Unread: start}, false
	s.mu.Lock()
	q := s.queues[key]
	s.mu.Unlock()
	if q != nil && !q.closed.Load() {
		q.update(func(p *share.Partition) {
			p.Observe(s.clocks(), logEnd)
			if own := p.Backlog(logEnd); own.Created == created { // otherwise the queue has yet to learn of a reset
				b, loaded = own, true
			}
		})
	}
	b.DelayMs = s.o.Settings(key.Group).Delay.Milliseconds()
	part, err := s.o.Set.ByID(key.Topic, key.Partition)
	if err != nil || b.DelayMs == 0 || b.Known || b.Unread >= logEnd {
		return b
	}
	switch young, found := replica.PeekTime(part, s.o.Wall().UnixMilli()-b.DelayMs+1, logEnd); {
	case !found:
		b.Delayed = 0
	case young < b.Unread: // a delivered record with a timestamp from the future hides the answer
	case loaded:
		b.Delayed = min(b.Delayed, logEnd-young)
	default:
		b.Delayed = logEnd - young
	}
	return b
}
