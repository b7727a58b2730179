package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// runTimers runs the timers of all shards on one goroutine.
func (c *Coordinator) runTimers(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		next := c.earliestDeadline()
		c.sleeping.Store(next)
		// Check the deadlines again: a shard that set an earlier one before the Store call above
		// sent no wake-up.
		next = min(next, c.earliestDeadline())
		wait := time.Hour
		if next != maxTime {
			wait = min(wait, time.Duration(next)-time.Since(c.start))
		}
		if wait > 0 {
			timer.Reset(wait)
			select {
			case <-timer.C:
			case <-c.wake:
			case <-ctx.Done():
				return
			}
		}
		if ctx.Err() != nil {
			return
		}
		now := int64(time.Since(c.start))
		for _, s := range *c.shards.Load() {
			if s != nil && s.next.Load() <= now {
				s.tick()
			}
		}
	}
}

func (c *Coordinator) earliestDeadline() int64 {
	next := int64(maxTime)
	for _, s := range *c.shards.Load() {
		if s != nil {
			next = min(next, s.next.Load())
		}
	}
	return next
}

// updateDeadlineLocked computes the shard's next deadline and wakes the scheduler if it would sleep
// past it.
func (s *shard) updateDeadlineLocked() {
	next := int64(maxTime)
	if len(s.mu.due) > 0 {
		next = int64(s.mu.due[0].due)
	}
	for i := range s.mu.inFlight { // oldest first: find the first write that has not timed out
		if w := &s.mu.inFlight[i]; !w.timedOut {
			next = min(next, int64(w.since+s.c.conf.CommitTimeout))
			break
		}
	}
	s.next.Store(next)
	if next < s.c.sleeping.Load() {
		timeutil.Wake(s.c.wake)
	}
}

// tick runs the groups whose deadline has passed, and times out slow commits.
func (s *shard) tick() {
	now := s.c.now()
	var out outbox
	s.mu.Lock()
	for len(s.mu.due) > 0 && s.mu.due[0].due <= now.Mono {
		e := s.mu.due[0]
		out = s.applyDecisionLocked(out, e, e.Tick(now))
		if e.at >= 0 && e.due <= now.Mono { // still due: defer it to the next tick
			s.mu.due.set(e, now.Mono+time.Millisecond)
		}
	}
	out = s.timeOutWritesLocked(now, out)
	s.updateDeadlineLocked()
	s.mu.Unlock()
	out.send()
	s.flush()
}

// timeOutWritesLocked fails the callers of writes that are not committed within offsets.commit.timeout.ms.
func (s *shard) timeOutWritesLocked(now group.ClockReading, out outbox) outbox {
	err := fmt.Errorf("%w: the write was not replicated within %v", ErrNotAvailable, s.c.conf.CommitTimeout)
	return s.failWritesLocked(out, now, now.Mono-s.c.conf.CommitTimeout, err)
}

// failWritesLocked fails the callers of the writes that were appended at or before the time until.
func (s *shard) failWritesLocked(out outbox, now group.ClockReading, until time.Duration, err error) outbox {
	for i := range s.mu.inFlight {
		w := &s.mu.inFlight[i]
		if w.timedOut {
			continue
		}
		if w.since > until {
			break
		}
		w.timedOut = true
		out = s.failTimedOutLocked(out, now, w, err)
	}
	return out
}

// expireChunk is how many groups are searched for expired offsets before the shard's lock is released.
const expireChunk = 100

// decideForEachGroup calls decide for every group and applies its decision. It releases the lock
// after each chunk of groups.
func (s *shard) decideForEachGroup(decide func(*groupEntry, group.ClockReading) group.Decision) {
	s.mu.Lock()
	ids := make([]string, 0, len(s.mu.groups))
	if s.mu.phase == phaseActive {
		for id := range s.mu.groups {
			ids = append(ids, id)
		}
	}
	s.mu.Unlock()
	for len(ids) > 0 {
		n := min(len(ids), expireChunk)
		var out outbox
		now := s.c.now()
		s.mu.Lock()
		for _, id := range ids[:n] {
			if e := s.mu.groups[id]; e != nil && s.mu.phase == phaseActive {
				out = s.applyDecisionLocked(out, e, decide(e, now))
			}
		}
		s.updateDeadlineLocked()
		s.mu.Unlock()
		out.send()
		s.flush()
		ids = ids[n:]
	}
}
