package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/tick"
)

// coalescer delays AppendEntries requests that carry no entries and no new commit index. Raft sends
// one every Config.CommitTimeout so that followers learn of commits quickly, and that is most of an
// idle leader's cost. Such a request waits for a new entry, a commit or maxCoalesceDelay.
// Heartbeats, on which elections and the leader's lease depend, are only shifted to a shared timer
// tick; see alignHeartbeat.
type coalescer struct {
	closed    <-chan struct{}
	last      func() uint64 // index of the last entry written here
	committed func() uint64

	mu struct {
		sync.Mutex
		sent          map[raft.ServerID]followerState
		lastHeartbeat map[raft.ServerID]time.Time // when the last heartbeat was answered
		news          chan struct{}               // closed at the next entry or commit; nil: no waiter
	}
}

// followerState is the state that a follower has acknowledged.
type followerState struct{ term, last, commit uint64 }

const (
	// maxCoalesceDelay bounds the delay of a request. A restarted follower may have lost acknowledged state, but its broken connection
	// ends the delay too.
	maxCoalesceDelay = 500 * time.Millisecond
	// heartbeatInterval is the longest that Raft lets pass between two heartbeats to a follower.
	heartbeatInterval = heartbeatTimeout / 5
)

func newCoalescer(closed <-chan struct{}) *coalescer {
	q := &coalescer{closed: closed}
	q.mu.sent, q.mu.lastHeartbeat = map[raft.ServerID]followerState{}, map[raft.ServerID]time.Time{}
	return q
}

func followerStateOf(r *raft.AppendEntriesRequest) followerState {
	return followerState{r.Term, r.PrevLogEntry, r.LeaderCommitIndex}
}

// isHeartbeat reports whether r is only a heartbeat.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return len(r.Entries) == 0 && r.PrevLogEntry == 0 && r.LeaderCommitIndex == 0
}

// delayEmpty blocks while r carries nothing new for the follower.
func (q *coalescer) delayEmpty(to raft.ServerID, r *raft.AppendEntriesRequest) {
	if len(r.Entries) > 0 {
		return
	}
	if isHeartbeat(r) {
		q.alignHeartbeat(to)
		return
	}
	q.mu.Lock()
	if q.mu.sent[to] != followerStateOf(r) {
		q.mu.Unlock()
		return
	}
	if q.mu.news == nil {
		q.mu.news = make(chan struct{})
	}
	news := q.mu.news
	q.mu.Unlock()
	if q.last() > r.PrevLogEntry || q.committed() > r.LeaderCommitIndex { // the log moved before the wait was set up
		return
	}
	tick.SleepOr(q.closed, news, maxCoalesceDelay)
}

// alignHeartbeat delays a heartbeat until the next wall-clock tick shared by all followers and the process's other periodic work.
// Wake-ups are the main cost of an idle process. Raft pauses for half to one interval between heartbeats, and alignment keeps the
// pause within about one interval.
func (q *coalescer) alignHeartbeat(to raft.ServerID) {
	q.mu.Lock()
	last := q.mu.lastHeartbeat[to]
	q.mu.Unlock()
	now := time.Now()
	left := heartbeatInterval - tick.Since(now, heartbeatInterval)
	if now.Sub(last) <= heartbeatInterval+heartbeatInterval/20-left {
		tick.Sleep(q.closed, left)
	}
}

// recordResponse records the state that a follower has acknowledged.
func (q *coalescer) recordResponse(to raft.ServerID, r *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse, err error,
) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case err != nil:
		delete(q.mu.sent, to)
		delete(q.mu.lastHeartbeat, to)
		q.flushLocked()
		return
	case isHeartbeat(r):
		q.mu.lastHeartbeat[to] = time.Now()
		return
	case !a.Success:
		delete(q.mu.sent, to)
		return
	}
	known := followerStateOf(r)
	if n := len(r.Entries); n > 0 {
		known.last = r.Entries[n-1].Index
	}
	q.mu.sent[to] = known
}

// lastAckedIndex returns the last entry that a follower is known to have written; 0 after a
// failure.
func (q *coalescer) lastAckedIndex(by raft.ServerID) uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.sent[by].last
}

// answersHeartbeats reports whether a follower has answered a heartbeat since the last failure.
func (q *coalescer) answersHeartbeats(id raft.ServerID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !q.mu.lastHeartbeat[id].IsZero()
}

// flush releases the delayed requests.
func (q *coalescer) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.flushLocked()
}

func (q *coalescer) flushLocked() {
	if q.mu.news != nil {
		close(q.mu.news)
		q.mu.news = nil
	}
}
