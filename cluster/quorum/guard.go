package quorum

import (
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/tick"
)

const (
	// trustedSilence is how long a server may be without a leader before the next one must show the
	// applied entry. A restored majority needs longer to elect one, and an ordinary failover does not.
	trustedSilence = VoterWait - time.Second
	// shieldTime is how long Raft is kept from deposing a leader of an older term. That may be the
	// leader of restored disks, whose clients are at work, and it is then this server that must stop.
	shieldTime = 2 * time.Second
	// answerTime lets a refusal reach the leader before this process ends.
	answerTime = 200 * time.Millisecond
)

// guard stands between the leaders' requests and Raft, and looks for the proof that gone_back.go
// describes. To see an entry, it answers that its log ends before it.
type guard struct {
	q         *Quorum
	startTerm uint64

	mu struct {
		sync.Mutex
		heard time.Time // the last request of a leader
		since time.Time // the first one after a silence
		shown bool      // a leader has shown the applied entry since the last silence
	}
}

// hear notes a leader's request. It reports whether the applied entry has been shown, and whether
// shieldTime has yet to pass.
func (g *guard) hear(shows bool) (shown, early bool) {
	g.q.first.end()
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if now.Sub(g.mu.heard) > trustedSilence {
		g.mu.since, g.mu.shown = now, false
	}
	g.mu.heard, g.mu.shown = now, g.mu.shown || shows
	return g.mu.shown, now.Sub(g.mu.since) < shieldTime
}

// isCurrent reports whether a leader of that term must have all that this server has applied.
func (g *guard) isCurrent(term uint64) bool { return term >= max(g.startTerm, g.q.Term()) }

// intercepts reports whether it has answered a request, which Raft then must not get.
func (g *guard) intercepts(rpc raft.RPC, done <-chan struct{}) bool {
	var answer raft.RPCResponse
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		answer = g.answerAppend(r, g.q.Applied())
	case *raft.InstallSnapshotRequest:
		if answer = g.answerSnapshot(r, g.q.Applied()); answer.Response != nil {
			_, _ = io.Copy(io.Discard, rpc.Reader) // the leader reads the answer after its last write
		}
	}
	if answer.Response == nil {
		return false
	}
	rpc.Respond(answer.Response, answer.Error)
	if errors.As(answer.Error, new(*GoneBackError)) {
		tick.Sleep(done, answerTime)
		g.q.fail(answer.Error)
		<-done
	}
	return true
}

func (g *guard) answerAppend(r *raft.AppendEntriesRequest, p Position) (none raft.RPCResponse) {
	a := raft.AppendEntriesResponse{Term: r.Term, LastLog: p.Index - 1, NoRetryBackoff: true}
	shows, differs := p.Index == 0, false
	for _, l := range r.Entries {
		if l.Index > p.Index || differs {
			break
		}
		differs = g.differs(l, p)
		if differs && (l.Index <= r.LeaderCommitIndex || g.isCurrent(r.Term)) {
			return raft.RPCResponse{Response: new(a), Error: errLacks(p)}
		}
		shows = l.Index == p.Index && !differs
	}
	shown, early := g.hear(shows)
	if shielded := early && !g.isCurrent(r.Term); shown || r.PrevLogEntry < p.Index && !shielded {
		g.allowRepetition(r)
		return none
	}
	// Entries that this server has applied are acknowledged, so that the leader sends the next ones.
	a.Success = r.PrevLogEntry < p.Index && len(r.Entries) > 0 && !differs &&
		g.q.log.GetLog(r.Entries[len(r.Entries)-1].Index, new(raft.Log)) == nil
	return raft.RPCResponse{Response: new(a)}
}

// allowRepetition rewrites a request that may begin far below the end of this server's log. Raft
// would commit up to its own last entry, although only those of the request are known to be the
// leader's. And it would refuse a request that begins within its snapshot, where all is committed.
func (g *guard) allowRepetition(r *raft.AppendEntriesRequest) {
	r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
	if isHeartbeat(r) || !errors.Is(g.q.log.GetLog(r.PrevLogEntry, new(raft.Log)), raft.ErrLogNotFound) {
		return
	}
	covered := g.q.snapshotIndex()
	if last, _ := g.q.log.LastIndex(); g.q.Stats().LastIndex > max(last, covered) {
		return // Raft believes in entries that the snapshot has replaced; its refusal leads to machine.stuck
	}
	if r.PrevLogEntry <= covered {
		r.Entries = r.Entries[min(covered-r.PrevLogEntry, uint64(len(r.Entries))):]
		r.PrevLogEntry, r.PrevLogTerm = 0, 0 // Raft then compares no previous entry
	}
}

// differs reports whether an entry up to p is provably not the one that this server has applied.
func (g *guard) differs(l *raft.Log, p Position) bool {
	theirs := positionOf(p.Generation, l)
	if l.Index == p.Index {
		return theirs != p
	}
	return p.excludes(l.Index, l.Term) || g.q.lacks(theirs)
}

// answerSnapshot handles a leader that no longer has the entries, so that only terms can be compared.
func (g *guard) answerSnapshot(r *raft.InstallSnapshotRequest, p Position) (none raft.RPCResponse) {
	a := &raft.InstallSnapshotResponse{Term: r.Term}
	if p.Index > 0 && p.excludes(r.LastLogIndex, r.LastLogTerm) {
		return raft.RPCResponse{Response: a, Error: errLacks(p)}
	}
	shown, _ := g.hear(p.Index == 0)
	g.hear(r.LastLogIndex >= p.Index)
	// Raft would drop the entries after the snapshot, although this server has acknowledged them.
	var l raft.Log
	a.Success = !shown && g.isCurrent(r.Term) && (r.LastLogIndex <= max(p.Index, g.q.snapshotIndex()) ||
		g.q.log.GetLog(r.LastLogIndex, &l) == nil && l.Term == r.LastLogTerm)
	if a.Success {
		return raft.RPCResponse{Response: a}
	}
	return none
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats do not pass through Consumer.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if !t.guard.intercepts(rpc, t.idle.closed) {
			handle(rpc)
		}
	})
}

// noteRefusal calls Options.OnGoneBack if a follower's guard has answered with its proof.
func (t *transport) noteRefusal(by raft.ServerID, err error) {
	if err != nil && strings.HasPrefix(err.Error(), goneBackPrefix) && t.guard.q.o.OnGoneBack != nil {
		broker, _ := nodeOf(by)
		t.guard.q.o.OnGoneBack(broker)
	}
}
