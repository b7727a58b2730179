package replica

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/replication"
)

// How long a queued cursor may wait for its response. New offsets are held back so that they can be
// sent together with records, because a response of their own costs almost as much as a small write.
const (
	noDelay time.Duration = 0 // records and errors
	// awaitedOffsetDelay applies if a client may be waiting for the offset: a log start offset, or a
	// high watermark if consumers fetch from followers.
	awaitedOffsetDelay = 3 * time.Millisecond
	// highWatermarkDelay applies to any other high watermark. It stays within the range of a
	// network delay, because a follower uses its high watermark to protect committed records.
	highWatermarkDelay = 20 * time.Millisecond
)

// maxResponseSlices bounds the partitions with records in one response. Each holds a file open until it is sent.
const maxResponseSlices = 512

// followerLane holds the data that is waiting to be sent on one connection of a FollowerSession.
// The session's lock guards it.
type followerLane struct {
	pipeline    replication.ResponsePipeline
	ready       cursorList
	updateAt    time.Time       // when the first delay of a cursor in ready ends
	urgent      int             // how many cursors in ready have records or an error
	forced      bool            // send the next response immediately, even if empty
	wake        func(time.Time) // see NotifyWhenResponseDue; nil if no fetch waits
	notifiedDue time.Time       // the time that was last passed to wake
}

// due returns when the next response should be sent, at the latest at deadline.
func (l *followerLane) due(deadline time.Time) time.Time {
	at := deadline
	switch {
	case l.forced:
		at = time.Time{}
	case l.urgent > 0:
		at = l.pipeline.NextSendTime()
	case l.ready.head != nil:
		at = l.updateAt
	}
	if deadline.Before(at) {
		return deadline
	}
	return at
}

// notify notifies the waiting fetch if its response is now due earlier than before.
func (l *followerLane) notify() {
	if at := l.due(l.notifiedDue); l.wake != nil && at.Before(l.notifiedDue) {
		l.notifiedDue = at
		l.wake(at)
	}
}

func (l *followerLane) forceResponse() {
	l.forced = true
	l.notify()
}

// cursorList is a FIFO queue of cursors, linked through cursor.next.
type cursorList struct{ head, tail *cursor }

func (l *cursorList) push(c *cursor) {
	c.next = nil
	if l.tail == nil {
		l.head = c
	} else {
		l.tail.next = c
	}
	l.tail = c
}

func (l *cursorList) pop() *cursor {
	c := l.head
	if c == nil {
		return nil
	}
	if l.head = c.next; l.head == nil {
		l.tail = nil
	}
	c.next = nil
	return c
}

// DeferredFollowerWakeups defers the waking of followers, so that one request's appends to several partitions reach
// a follower in one response. It belongs to one goroutine. With a nil DeferredFollowerWakeups, followers are woken
// immediately.
type DeferredFollowerWakeups struct{ sessions []*FollowerSession }

func (w *DeferredFollowerWakeups) add(f *FollowerSession) {
	if w != nil && !slices.Contains(w.sessions, f) {
		w.sessions = append(w.sessions, f)
	}
}

// WakeAll wakes the followers that w has collected. It must be called after the request's last append.
func (w *DeferredFollowerWakeups) WakeAll() {
	for _, f := range w.sessions {
		f.mu.Lock()
		for i := range f.mu.lanes {
			f.mu.lanes[i].notify()
		}
		f.mu.Unlock()
	}
	clear(w.sessions)
	w.sessions = w.sessions[:0]
}

// respondNow makes the session respond immediately, so that the follower fetches again.
func (f *FollowerSession) respondNow() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if l := &f.mu.lanes[replication.MainLane]; l.wake != nil {
		l.forceResponse()
	}
}

// laneFor returns the lane for a partition that has the given number of bytes to send.
func (f *FollowerSession) laneFor(unsent int64) replication.FetchLane {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.laneForLocked(unsent)
}

func (f *FollowerSession) laneForLocked(unsent int64) replication.FetchLane {
	if f.mu.hasBulk && !f.mu.lanes[replication.MainLane].pipeline.HasRoomFor(unsent) {
		return replication.BulkLane
	}
	return replication.MainLane
}

// enqueueAndWake queues a cursor that has no records to send, and notifies the waiting fetch. It
// never blocks.
func (f *FollowerSession) enqueueAndWake(c *cursor, delay time.Duration) {
	f.enqueue(c, 0, delay, true)
}

// enqueue queues a cursor for the next response, which is due after delay at the latest. With wake,
// it also notifies the waiting fetch. It reports whether a fetch waits.
func (f *FollowerSession) enqueue(c *cursor, unsent int64, delay time.Duration, wake bool) (waits bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.ended {
		return false
	}
	if !c.listed {
		c.listedOn = f.laneForLocked(unsent)
	}
	l := &f.mu.lanes[c.listedOn]
	if at := time.Now().Add(delay); l.ready.head == nil || at.Before(l.updateAt) {
		l.updateAt = at
	}
	if !c.listed {
		c.listed = true
		l.ready.push(c)
	}
	if delay == noDelay && !c.urgent {
		c.urgent = true
		l.urgent++
	}
	if wake {
		l.notify()
	}
	return l.wake != nil
}

// AcknowledgeResponses records a fetch on a lane, which the follower sent after it had handled the given
// number of that lane's responses. It returns a time before which the fetch cannot have been sent.
func (f *FollowerSession) AcknowledgeResponses(lane replication.FetchLane, responses int64) (earliest time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.hasBulk = f.mu.hasBulk || lane == replication.BulkLane
	return f.mu.lanes[lane].pipeline.RecordAck(responses)
}

// IsResponseDue reports whether a lane's next response should be sent now. An empty response is due at
// deadline.
func (f *FollowerSession) IsResponseDue(lane replication.FetchLane, deadline time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Until(f.mu.lanes[lane].due(deadline)) <= 0
}

// NotifyWhenResponseDue calls wake with the time at which a lane's next response is due. Until the
// next BuildResponse, it calls wake again whenever that time becomes earlier. wake is called under
// a lock and must not block.
func (f *FollowerSession) NotifyWhenResponseDue(lane replication.FetchLane, deadline time.Time, wake func(due time.Time)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	l := &f.mu.lanes[lane]
	l.wake, l.notifiedDue = wake, l.due(deadline)
	wake(l.notifiedDue)
}

// BuildResponse builds a lane's next response. It reads the queued partitions, up to maxBytes plus one
// batch, and appends the results to the given slice. The rest stays queued. A partition can switch
// from the main lane to the bulk lane while records are in flight, so the follower must first
// handle the main lane's responses up to the number in the result after.
func (f *FollowerSession) BuildResponse(
	lane replication.FetchLane, maxBytes int, into []FollowerPartitionResponse,
) (_ []FollowerPartitionResponse, after int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	l := &f.mu.lanes[lane]
	l.wake, l.forced = nil, f.mu.ended
	l.pipeline.BeginResponse(time.Now())
	// A cursor that has more to send is queued again, and must not come twice in one response.
	for last, given := l.ready.tail, 0; last != nil && l.ready.head != nil && maxBytes > 0 && given < maxResponseSlices; {
		c := l.ready.pop()
		if c == last {
			last = nil
		}
		if c.urgent {
			l.urgent--
		}
		c.listed, c.urgent = false, false
		if f.mu.cursors[c.key] != c {
			continue
		}
		f.mu.Unlock()
		res, ok := c.read(lane, maxBytes)
		f.mu.Lock()
		if !ok {
			continue
		}
		if n := res.Slice.Len(); n > 0 {
			l.pipeline.AddBytes(n)
			maxBytes -= n
			given++
		}
		into = append(into, res)
	}
	if lane == replication.BulkLane {
		after = f.mu.lanes[replication.MainLane].pipeline.ResponseCount()
	}
	return into, after
}
