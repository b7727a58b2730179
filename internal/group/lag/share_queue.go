package lag

import "github.com/karstlog/karst/protocol/kctlmsg"

// ShareQueue is the part of a Position that only a share group has.
type ShareQueue struct {
	kctlmsg.DeferredRecords
	Known     bool                     // the partition's leader reports Waits and counts discarded records
	Discarded kctlmsg.DiscardedRecords // as stored; see Position.DiscardedRecords
}

// NewShareQueue returns the ShareQueue for a leader's report, which may be nil.
func NewShareQueue(waits *kctlmsg.DeferredRecords) ShareQueue {
	if waits == nil {
		return ShareQueue{}
	}
	return ShareQueue{DeferredRecords: *waits, Known: true}
}

// DiscardedRecords returns a share group's counts of discarded records, including the deleted
// records that its leader has not counted yet.
func (p Position) DiscardedRecords(nowMs int64) kctlmsg.DiscardedRecords {
	g := p.Queue.Discarded
	if p.Queue.Counted != nil {
		g = *p.Queue.Counted
	}
	if n := p.uncounted(); n > 0 {
		g.Records, g.Deleted.Records, g.Deleted.LastMs = g.Records+n, g.Deleted.Records+n, nowMs
	}
	return g
}

// uncounted returns an upper bound of the deleted records that the leader has not counted yet. It
// assumes that the Done records are still in the log, if they fit.
func (p Position) uncounted() int64 {
	if !p.Queue.Counting || p.Committed < 0 {
		return 0
	}
	return max(0, min(p.Start-p.Committed, p.OffsetLag()))
}

func (p Position) addQueueTo(t *kctlmsg.ShareProgress, partition int32, nowMs int64) {
	q := p.Queue
	q.Discarded = p.DiscardedRecords(nowMs)
	t.Paused, t.Delayed, t.GivenUp = t.Paused+q.Paused, t.Delayed+q.Delayed, t.GivenUp+q.Discarded.Records
	t.Kept, t.Failed = t.Kept+q.AwaitingDLQ, t.Failed+q.Failed
	if q.Known {
		t.Measured++
	}
	if q.Full {
		t.Full++
	}
	t.Deleted, t.Uncounted = t.Deleted+q.Discarded.Deleted.Records, t.Uncounted+p.uncounted()
	t.AtMost = t.AtMost || q.Discarded.IsUpperBound()
	t.Locks.Add(q.Locks)
	if s := q.Discarded.Dropped; s.IsOngoing(nowMs) {
		if t.Dropped == nil {
			t.Dropped = map[int32]kctlmsg.DiscardStreak{}
		}
		s.From = max(p.Start, min(s.From, p.Committed))
		t.Dropped[partition] = s
	}
}
