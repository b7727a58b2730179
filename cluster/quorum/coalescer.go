package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// coalescer delays AppendEntries requests that have no entries. Raft sends one every
// Config.CommitTimeout, which would be most of an idle leader's cost. Such a request waits for a
// new entry or for maxCoalesceDelay. The transport then responds to it locally from what the
// follower has already acknowledged, and sends commits separately; see announce. Heartbeats, on
// which elections and the leader's lease depend, are only shifted to a shared timer tick; see
// alignHeartbeat.
type coalescer struct {
	closed    <-chan struct{}
	last      func() uint64 // index of the last entry written here
	committed func() uint64
	announce  func() // transport.announce

	mu struct {
		sync.Mutex
		followers map[raft.ServerID]*follower
		newEntry  chan struct{} // closed at the next entry; nil: no waiter
		suspended int           // calls of suspend that have not ended
	}
}

// follower is what a leader's transport knows of another server.
type follower struct {
	// acked is a request without entries that follows the last entry which the follower has
	// acknowledged, with the commit index that it knows. It is zero after a failure.
	acked         raft.AppendEntriesRequest
	lastHeartbeat time.Time // time of the last heartbeat response; zero after a failure
	announcing    bool
}

// hasAllOf reports whether the follower has all entries that precede the empty request r, so that r
// could only carry a new commit index.
func (f *follower) hasAllOf(r *raft.AppendEntriesRequest) bool {
	return f.acked.Term == r.Term && f.acked.PrevLogEntry == r.PrevLogEntry
}

const (
	// maxCoalesceDelay is how often the last commit index is resent to a follower. A restarted
	// follower may have lost acknowledged state, but its broken connection also ends the delay.
	maxCoalesceDelay = 500 * time.Millisecond
	// heartbeatInterval is Raft's maximum interval between two heartbeats to a follower.
	heartbeatInterval = heartbeatTimeout / 5
)

func newCoalescer(closed <-chan struct{}) *coalescer {
	q := &coalescer{closed: closed}
	q.mu.followers = map[raft.ServerID]*follower{}
	return q
}

func (q *coalescer) followerLocked(id raft.ServerID) *follower {
	if q.mu.followers[id] == nil {
		q.mu.followers[id] = &follower{}
	}
	return q.mu.followers[id]
}

// isHeartbeat reports whether r is only a heartbeat.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return len(r.Entries) == 0 && r.PrevLogEntry == 0 && r.LeaderCommitIndex == 0
}

// delayEmpty blocks while r has no entry for the follower, and reports whether r can be skipped.
// Raft counts a skipped request as contact with the follower, so skipping is allowed only while the
// follower responds to heartbeats.
func (q *coalescer) delayEmpty(to raft.ServerID, r *raft.AppendEntriesRequest) (skip bool) {
	if len(r.Entries) > 0 {
		return false
	}
	if isHeartbeat(r) {
		q.alignHeartbeat(to)
		return false
	}
	q.mu.Lock()
	f := q.followerLocked(to)
	if q.mu.suspended > 0 || !f.hasAllOf(r) {
		q.mu.Unlock()
		return false
	}
	if q.mu.newEntry == nil {
		q.mu.newEntry = make(chan struct{})
	}
	newEntry, began := q.mu.newEntry, time.Now()
	q.mu.Unlock()
	if q.last() <= r.PrevLogEntry { // an entry may have been appended before the wait was set up
		timeutil.SleepOrWake(q.closed, newEntry, maxCoalesceDelay)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	skip = f.hasAllOf(r) && time.Since(f.lastHeartbeat) < 2*heartbeatInterval
	if skip && time.Since(began) >= maxCoalesceDelay {
		f.acked.LeaderCommitIndex = 0
	}
	return skip
}

// alignHeartbeat delays a heartbeat until the next wall-clock tick that is shared by all followers
// and the process's other periodic work. Wake-ups are the main cost of an idle process. Raft waits
// between half an interval and one interval between heartbeats, and the alignment keeps the total
// within about one interval.
func (q *coalescer) alignHeartbeat(to raft.ServerID) {
	q.mu.Lock()
	last := q.followerLocked(to).lastHeartbeat
	q.mu.Unlock()
	now := time.Now()
	left := heartbeatInterval - timeutil.SinceTick(now, heartbeatInterval)
	if now.Sub(last) <= heartbeatInterval+heartbeatInterval/20-left {
		timeutil.Sleep(q.closed, left)
	}
}

// recordResponse records the state that a follower has acknowledged.
func (q *coalescer) recordResponse(to raft.ServerID, r *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse, err error,
) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f := q.followerLocked(to)
	switch {
	case err != nil:
		f.lastHeartbeat = time.Time{}
	case isHeartbeat(r):
		f.lastHeartbeat = time.Now()
		return
	}
	if err != nil || !a.Success {
		f.acked = raft.AppendEntriesRequest{}
		q.flushLocked()
		return
	}
	next := *r
	if n := len(r.Entries); n > 0 {
		next.Entries, next.PrevLogEntry, next.PrevLogTerm = nil, r.Entries[n-1].Index, r.Entries[n-1].Term
	}
	next.LeaderCommitIndex = min(next.LeaderCommitIndex, next.PrevLogEntry)
	// An announcement's response may come after that of later entries.
	if next.Term > f.acked.Term || next.Term == f.acked.Term && next.PrevLogEntry >= f.acked.PrevLogEntry {
		f.acked = next
	}
}

// lastAckedIndex returns the last entry that a follower is known to have written; 0 after a
// failure.
func (q *coalescer) lastAckedIndex(by raft.ServerID) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.followerLocked(by).acked.PrevLogEntry
}

// respondsToHeartbeats reports whether a follower has responded to a heartbeat since the last
// failure.
func (q *coalescer) respondsToHeartbeats(id raft.ServerID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.followerLocked(id).lastHeartbeat.IsZero()
}

// suspend releases the delayed requests, and delays none until resume is called.
func (q *coalescer) suspend() (resume func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.suspended++
	q.flushLocked()
	return func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.mu.suspended--
	}
}

// flush releases the delayed requests.
func (q *coalescer) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flushLocked()
}

func (q *coalescer) flushLocked() {
	if q.mu.newEntry != nil {
		close(q.mu.newEntry)
		q.mu.newEntry = nil
	}
}
