package lag

import "github.com/karstlog/karst/protocol/private"

// Queue is the part of a Position that only a share group has.
type Queue struct {
	private.Waits
	Known   bool // the partition's leader reports Waits and counts GivenUp
	GivenUp private.GivenUp
}

// QueueOf returns the Queue for a leader's report, which may be nil.
func QueueOf(waits *private.Waits) Queue {
	if waits == nil {
		return Queue{}
	}
	return Queue{Waits: *waits, Known: true}
}

func (p Position) addQueueTo(t *private.QueueProgress, partition int32, nowMs int64) {
	q := p.Queue
	t.Paused, t.Delayed, t.GivenUp = t.Paused+q.Paused, t.Delayed+q.Delayed, t.GivenUp+q.GivenUp.Records
	if q.Known {
		t.Measured++
	}
	if q.Full {
		t.Full++
	}
	if s := q.GivenUp.Deleted; s.Lasts(nowMs) {
		t.Deleted += s.Records
	}
	if s := q.GivenUp.Dropped; s.Lasts(nowMs) {
		if t.Dropped == nil {
			t.Dropped = map[int32]private.Streak{}
		}
		s.From = max(p.Start, min(s.From, p.Committed))
		t.Dropped[partition] = s
	}
}
