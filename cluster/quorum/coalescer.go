package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/tick"
)

// coalescer holds back requests that tell a follower nothing. Raft repeats what it said last every few milliseconds, so that a
// follower learns of a commit soon (Config.CommitTimeout, which cannot depend on whether there is one): with nothing to
// tell, that is the better part of what an idle leader costs. Such a request waits here until there is an entry or a
// commit to tell, or maxCoalesceDelay has passed. Heartbeats, by which followers and the leader's lease go, are only gathered: see
// gather.
type coalescer struct {
	closed    <-chan struct{}
	last      func() uint64 // index of the last entry written here
	committed func() uint64

	mu struct {
		sync.Mutex
		sent          map[raft.ServerID]followerState
		lastHeartbeat map[raft.ServerID]time.Time // when the last heartbeat was answered
		news          chan struct{}               // closed when there is some; nil: nobody waits
	}
}

// followerState is what a follower is known to have been told.
type followerState struct{ term, last, commit uint64 }

const (
	// maxCoalesceDelay is how long a request is held. A follower that is not told what this one takes for told, since it began
	// anew, has broken its connections: that ends it as well.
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

// heartbeat tells a request that only says that the leader lives.
func heartbeat(r *raft.AppendEntriesRequest) bool {
	return len(r.Entries) == 0 && r.PrevLogEntry == 0 && r.LeaderCommitIndex == 0
}

// delayEmpty waits while a request is no news.
func (q *coalescer) delayEmpty(to raft.ServerID, r *raft.AppendEntriesRequest) {
	if len(r.Entries) > 0 {
		return
	}
	if heartbeat(r) {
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
	if q.last() > r.PrevLogEntry || q.committed() > r.LeaderCommitIndex { // before there was somebody to tell
		return
	}
	tick.SleepOr(q.closed, news, maxCoalesceDelay)
}

// alignHeartbeat holds a heartbeat until the next of the moments at which those to all followers leave, which are those of the
// wall clock at which the rest of the process does what it does again and again: an idle process is woken as rarely as
// can be, which is what it costs. Raft draws a pause of half to one interval between an answer and the next heartbeat;
// none comes later for this than the longest of them.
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

// answered notes what a follower knows now.
func (q *coalescer) answered(to raft.ServerID, r *raft.AppendEntriesRequest, a *raft.AppendEntriesResponse, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case err != nil:
		delete(q.mu.sent, to)
		delete(q.mu.lastHeartbeat, to)
		q.flushLocked()
		return
	case heartbeat(r):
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

// flush ends what is held.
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
