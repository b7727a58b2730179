package lag

import "github.com/karstlog/karst/protocol/private"

// Queue is the part of a Position that only a share group has.
type Queue struct {
	private.Waits
	Known   bool            // the partition's leader reports Waits and counts GivenUp
	GivenUp private.GivenUp // as stored; see Position.GivenUp
}

// QueueOf returns the Queue for a leader's report, which may be nil.
func QueueOf(waits *private.Waits) Queue {
	if waits == nil {
		return Queue{}
	}
	return Queue{Waits: *waits, Known: true}
}

// GivenUp returns a share group's counts, with the deleted records that its leader has yet to count.
func (p Position) GivenUp(nowMs int64) private.GivenUp {
	g := p.Queue.GivenUp
	if p.Queue.Counted != nil {
		g = *p.Queue.Counted
	}
	if n := p.uncounted(); n > 0 {
		g.Records, g.Deleted.Records, g.Deleted.LastMs = g.Records+n, g.Deleted.Records+n, nowMs
	}
	return g
}

// uncounted is an upper bound: it takes the records that are Done to be in the log, if they fit.
func (p Position) uncounted() int64 {
	if !p.Queue.Counting || p.Committed < 0 {
		return 0
	}
	return max(0, min(p.Start-p.Committed, p.Offsets()))
}

func (p Position) addQueueTo(t *private.QueueProgress, partition int32, nowMs int64) {
	q := p.Queue
	q.GivenUp = p.GivenUp(nowMs)
	t.Paused, t.Delayed, t.GivenUp = t.Paused+q.Paused, t.Delayed+q.Delayed, t.GivenUp+q.GivenUp.Records
	t.Kept, t.Failed = t.Kept+q.Kept, t.Failed+q.Failed
	if q.Known {
		t.Measured++
	}
	if q.Full {
		t.Full++
	}
	t.Deleted, t.Uncounted = t.Deleted+q.GivenUp.Deleted.Records, t.Uncounted+p.uncounted()
	t.AtMost = t.AtMost || q.GivenUp.AtMost()
	t.Locks.Add(q.Locks)
	if s := q.GivenUp.Dropped; s.Lasts(nowMs) {
		if t.Dropped == nil {
			t.Dropped = map[int32]private.Streak{}
		}
		s.From = max(p.Start, min(s.From, p.Committed))
		t.Dropped[partition] = s
	}
}
