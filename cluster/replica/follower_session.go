package replica

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/uuid"
)

// Follower identifies one start of a broker that fetches from this broker.
type Follower struct {
	Broker metadata.BrokerID
	Epoch  int64 // see BrokerEpoch
}

// FollowerSession is the leader's side of one follower's fetch session. It has a cursor for each
// followed partition, and a queue of the cursors that have something to send. A partition queues
// its cursors when its log changes. A fetch reads only that queue instead of visiting every
// partition, so idle partitions cost nothing.
//
// It resembles KIP-227, with one difference: after a response with records or an error, a partition
// is not sent again until the follower has named it in a new request. So the follower gets no
// records twice, although it may have two requests in flight. Each broker has at most one session,
// and a late request of a replaced session changes nothing.
type FollowerSession struct {
	set      *Set
	follower Follower
	id       int32

	mu struct {
		sync.Mutex
		cursors map[partitionKey]*cursor
		ready   cursorList
		urgent  int        // how many cursors in ready have records or an error
		wake    func(bool) // wakes the waiting fetch; nil if none waits
		ended   bool
		contact partition.Contact
	}
}

// partitionKey names a partition by its topic's id, which tells a recreated topic from a deleted
// one of the same name.
type partitionKey struct {
	topic uuid.UUID
	index int32
}

// cursor is a follower's position in one partition of its FollowerSession.
type cursor struct {
	session *FollowerSession
	key     partitionKey
	p       *Partition // nil if this broker has no open replica; err then says why

	// Guarded by p.mu. While p is nil, only the fetching goroutine uses them.
	kept        bool  // the cursor is in p.mu.cursors
	awaitsFetch bool  // records or an error were sent, and the follower has not fetched since
	from        int64 // the fetch offset
	maxBytes    int32
	sentHW      int64 // the high watermark that was last sent to the follower
	sentStart   int64
	answer      partition.FetchResponse // result of Leader.Serve
	err         error                   // an error to send instead of records
	paused      bool                    // the follower is throttled and gets no records for a while
	syncNow     bool                    // the next response asks for a sync; see WaitDurable

	// Guarded by session.mu.
	listed, urgent bool
	next           *cursor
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

// followerSessions holds the sessions of all followers, one for each broker. A broker's new session
// ends its old one.
type followerSessions struct {
	lastID atomic.Int32
	mu     struct {
		sync.Mutex
		byBroker  map[metadata.BrokerID]*FollowerSession
		closed    []map[partitionKey]*cursor // cursors of large sessions, still attached to partitions
		postponed bool                       // the last call of detachClosed has put off its work until the next call
	}
}

// largeSession is the number of partitions from which Close does not detach a session's cursors
// itself, but leaves that to detachClosed.
const largeSession = 5000

// detachClosed removes the cursors of large closed sessions from their partitions. The first call
// after a close only returns true, and the second does the work: a large session usually ends
// because its broker has failed, and the failover needs the CPU.
func (f *followerSessions) detachClosed() (busy bool) {
	f.mu.Lock()
	closed := f.mu.closed
	if busy = len(closed) > 0 && !f.mu.postponed; !busy {
		f.mu.closed = nil
	}
	f.mu.postponed = busy
	f.mu.Unlock()
	for i := 0; i < len(closed) && !busy; i++ {
		detachAll(closed[i])
	}
	return busy
}

func detachAll(cursors map[partitionKey]*cursor) {
	for _, c := range cursors {
		if c.p != nil {
			c.p.detachCursor(c)
		}
	}
}

// nextID returns a new positive session id. It skips 0, with which a request asks for a new session
// (KIP-227).
func (f *followerSessions) nextID() int32 {
	for {
		if id := f.lastID.Add(1) & math.MaxInt32; id != 0 {
			return id
		}
	}
}

// OpenFollowerSession begins a session, and ends the one that the broker had before.
func (s *Set) OpenFollowerSession(f Follower) *FollowerSession {
	opened := &FollowerSession{set: s, follower: f, id: s.sessions.nextID()}
	opened.mu.cursors = map[partitionKey]*cursor{}
	s.sessions.mu.Lock()
	old := s.sessions.mu.byBroker[f.Broker]
	s.sessions.mu.byBroker[f.Broker] = opened
	s.sessions.mu.Unlock()
	if old != nil {
		old.Close()
	}
	return opened
}

// ID returns the session's id, which is never zero.
func (f *FollowerSession) ID() int32 { return f.id }

// Follower returns the broker that the session belongs to.
func (f *FollowerSession) Follower() Follower { return f.follower }

// Close ends the session, and wakes its waiting fetch, if there is one.
func (f *FollowerSession) Close() {
	f.set.sessions.mu.Lock()
	if f.set.sessions.mu.byBroker[f.follower.Broker] == f {
		delete(f.set.sessions.mu.byBroker, f.follower.Broker)
	}
	f.set.sessions.mu.Unlock()
	f.mu.Lock()
	cursors, wake := f.mu.cursors, f.mu.wake
	f.mu.cursors, f.mu.wake, f.mu.ended = nil, nil, true
	f.mu.ready, f.mu.urgent = cursorList{}, 0
	f.mu.Unlock()
	all := &f.set.sessions
	if len(cursors) >= largeSession {
		all.mu.Lock()
		all.mu.closed = append(all.mu.closed, cursors)
		all.mu.Unlock()
	} else {
		detachAll(cursors)
	}
	if wake != nil {
		wake(true)
	}
}

// Ended reports whether the session is over.
func (f *FollowerSession) Ended() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.ended
}

// Touch records that a fetch request has arrived, which confirms this broker's leaderships. The
// follower sent the request at t or later. Call it after the request's calls of Fetch and Forget.
func (f *FollowerSession) Touch(t time.Time) {
	env := f.set.env
	c := partition.Contact{Sent: t, Received: env.mono()}
	if env.unconfirmedAfterPause() {
		c.Received = t
	}
	defer env.confirmer.fetches.notify()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.mu.ended { // an ended session may still be attached to partitions, and must not confirm them
		f.mu.contact = c
	}
}

// LastContact implements partition.Session.
func (f *FollowerSession) LastContact() partition.Contact {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.contact
}

// answerNow makes the session's waiting fetch respond at once.
func (f *FollowerSession) answerNow() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wakeLocked(true)
}

// FollowerFetch is what a follower asks about one partition.
type FollowerFetch struct {
	TopicID             uuid.UUID
	Partition           int32
	Epoch               metadata.LeaderEpoch // the follower's current leader epoch
	From                int64
	LastEpoch           metadata.LeaderEpoch // the leader epoch of the follower's last batch, or -1
	LogStart, SyncedEnd int64                // offsets in the follower's log; SyncedEnd is -1 if not reported
	HighWatermark       int64                // as far as the follower knows; 0: not reported
	MaxBytes            int32
}

// Fetch records a follower's fetch of one partition. It must not be called concurrently.
func (f *FollowerSession) Fetch(q FollowerFetch) {
	key := partitionKey{q.TopicID, q.Partition}
	p, err := f.set.ByID(q.TopicID, q.Partition)
	f.mu.Lock()
	if f.mu.ended {
		f.mu.Unlock()
		return
	}
	c := f.mu.cursors[key]
	fresh := c == nil || c.p != p
	var stale *cursor
	if fresh {
		stale = c
		c = &cursor{session: f, key: key, p: p, sentHW: -1, sentStart: -1}
		f.mu.cursors[key] = c
	}
	f.mu.Unlock()
	if stale != nil && stale.p != nil {
		stale.p.detachCursor(stale)
	}
	if p == nil {
		c.err = err
		f.enqueueAndWake(c, true)
		return
	}
	p.mu.Lock()
	c.err = nil
	p.mu.Unlock()
	err = p.handleFetch(c, fetchPosition{
		FetchRequest: partition.FetchRequest{From: q.From, LastEpoch: q.LastEpoch, Epoch: q.Epoch},
		maxBytes:     q.MaxBytes, logStart: q.LogStart, syncedEnd: q.SyncedEnd, highWatermark: q.HighWatermark,
	})
	if err != nil {
		p.mu.Lock()
		c.err, c.awaitsFetch = err, false
		p.followerLeftLocked(c) // the follower may have moved on to a newer epoch
		p.mu.Unlock()
		f.enqueueAndWake(c, true)
	}
}

// Forget takes a partition out of the session.
func (f *FollowerSession) Forget(topic uuid.UUID, index int32) {
	f.mu.Lock()
	c := f.mu.cursors[partitionKey{topic, index}]
	delete(f.mu.cursors, partitionKey{topic, index})
	f.mu.Unlock()
	if c != nil && c.p != nil {
		c.p.detachCursor(c)
	}
}

// awaitEpoch holds the fetch of a follower that knows a later leader epoch than this broker's role
// r. When this broker applies that epoch, the fetch is answered with an error, so the follower
// retries once instead of polling. It returns false if the role is no longer r.
func (c *cursor) awaitEpoch(r *role) bool {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	if c.p.role.Load() != r {
		return false
	}
	if !c.session.Ended() {
		c.awaitsFetch = false
		c.p.attachLocked(c)
	}
	return true
}

// queueIfChangedLocked queues the cursor for the next response if there are new records or offsets
// to send to the follower. It is called with the partition's lock held whenever the log's end, high
// watermark or start may have moved.
func (c *cursor) queueIfChangedLocked(end, hw int64, w *Wakeups) {
	start := c.p.log.Start()
	switch {
	case c.awaitsFetch || c.paused:
	case c.answer.Diverging != nil || c.answer.Failure != partition.None || c.from != end || c.from < start || c.syncNow:
		if c.session.enqueue(c, true, w == nil) {
			w.add(c.session)
		}
	case hw > c.sentHW || start > c.sentStart:
		c.session.enqueueAndWake(c, false)
	}
}

// pauseLocked keeps the cursor out of responses for the duration of pause, to throttle the
// follower. The caller holds the partition's lock.
func (c *cursor) pauseLocked(pause time.Duration) {
	if c.paused {
		return
	}
	c.paused = true
	time.AfterFunc(pause, func() {
		c.p.mu.Lock()
		defer c.p.mu.Unlock()
		c.paused = false
		if c.kept && c.p.mu.lead != nil {
			c.queueIfChangedLocked(c.p.log.End(), c.p.log.HighWatermark(), nil)
		}
	})
}

// Wakeups defers the waking of followers, so that one request's appends to several partitions reach a follower in one response. It
// belongs to one goroutine. A nil Wakeups wakes at once.
type Wakeups struct{ sessions []*FollowerSession }

func (w *Wakeups) add(f *FollowerSession) {
	if w != nil && !slices.Contains(w.sessions, f) {
		w.sessions = append(w.sessions, f)
	}
}

// Fire wakes the followers that w has collected. It must be called after the request's last append.
func (w *Wakeups) Fire() {
	for _, f := range w.sessions {
		f.mu.Lock()
		if f.mu.urgent > 0 {
			f.wakeLocked(true)
		}
		f.mu.Unlock()
	}
	clear(w.sessions)
	w.sessions = w.sessions[:0]
}

// enqueueAndWake queues a cursor for the next response and notifies the parked fetch. It never
// blocks.
func (f *FollowerSession) enqueueAndWake(c *cursor, urgent bool) { f.enqueue(c, urgent, true) }

// enqueue queues a cursor for the next response. With wake, it also notifies the waiting fetch. It
// reports whether a fetch still waits.
func (f *FollowerSession) enqueue(c *cursor, urgent, wake bool) (waits bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.ended {
		return false
	}
	if !c.listed {
		c.listed = true
		f.mu.ready.push(c)
	}
	if urgent && !c.urgent {
		c.urgent = true
		f.mu.urgent++
	}
	if wake {
		f.wakeLocked(urgent)
	}
	return f.mu.wake != nil
}

func (f *FollowerSession) wakeLocked(urgent bool) {
	if wake := f.mu.wake; wake != nil {
		if urgent {
			f.mu.wake = nil
		}
		wake(urgent)
	}
}

// Wait registers a fetch that waits for data. wake is called under a lock and must not block. It
// gets true, at most once, for records, an error or the end of the session. It gets false for each
// change of only a high watermark or log start, which the caller may batch. If urgent data is
// already queued or the session has ended, waits is false and nothing is registered. hasUpdates
// reports whether changes that are not urgent are queued.
func (f *FollowerSession) Wait(wake func(urgent bool)) (waits, hasUpdates bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.urgent > 0 || f.mu.ended {
		return false, false
	}
	f.mu.wake = wake
	return true, f.mu.ready.head != nil
}

// CancelWait cancels a Wait without calling its callback.
func (f *FollowerSession) CancelWait() {
	f.mu.Lock()
	f.mu.wake = nil
	f.mu.Unlock()
}

// maxResponseSlices bounds the partitions with records in one response. Each holds a file open until it is sent.
const maxResponseSlices = 512

// Read reads the queued partitions, up to maxBytes plus one batch, and appends the results to the
// given slice. The rest stays queued.
func (f *FollowerSession) Read(maxBytes int, into []FollowerRead) []FollowerRead {
	given := 0
	for maxBytes > 0 && given < maxResponseSlices {
		f.mu.Lock()
		c := f.mu.ready.pop()
		if c == nil {
			f.mu.Unlock()
			break
		}
		if c.urgent {
			f.mu.urgent--
		}
		c.listed, c.urgent = false, false
		current := f.mu.cursors[c.key] == c
		f.mu.Unlock()
		if !current {
			continue
		}
		res, ok := c.read(maxBytes)
		if !ok {
			continue
		}
		if n := res.Slice.Len(); n > 0 {
			maxBytes -= n
			given++
		}
		into = append(into, res)
	}
	return into
}

// read returns the response for one cursor. It returns false if there is nothing to send now.
func (c *cursor) read(maxBytes int) (FollowerRead, bool) {
	if c.p == nil {
		return FollowerRead{TopicID: c.key.topic, Partition: c.key.index, Err: c.err}, true
	}
	return c.readWithRemovals(maxBytes)
}
