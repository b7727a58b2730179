package quorum

import (
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxTrustedSilence is how long a server may be without a leader before the next one must show the
	// applied entry. A restored majority needs longer to elect one, and an ordinary failover does not.
	maxTrustedSilence = FirstElectionWait - time.Second
	// staleLeaderGrace is how long Raft is kept from deposing a leader of an older term. That may be the
	// leader of restored disks, whose clients are at work, and it is then this server that must stop.
	staleLeaderGrace = 2 * time.Second
	// rejectionFlushDelay lets a refusal reach the leader before this process ends.
	rejectionFlushDelay = 200 * time.Millisecond
)

// rollbackDetector stands between the leaders' requests and Raft, and looks for the proof that rollback.go
// describes. To see an entry, it answers that its log ends before it.
type rollbackDetector struct {
	q         *Quorum
	startTerm uint64

	mu struct {
		sync.Mutex
		lastContact time.Time // the last request of a leader
		since       time.Time // the first one after a silence
		verified    bool      // a leader has shown the applied entry since the last silence
	}
}

// recordLeaderContact notes a leader's request. It reports whether the applied entry has been shown, and whether
// staleLeaderGrace has yet to pass.
func (g *rollbackDetector) recordLeaderContact(matches bool) (verified, early bool) {
	g.q.firstElection.end()
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if now.Sub(g.mu.lastContact) > maxTrustedSilence {
		g.mu.since, g.mu.verified = now, false
	}
	g.mu.lastContact, g.mu.verified = now, g.mu.verified || matches
	return g.mu.verified, now.Sub(g.mu.since) < staleLeaderGrace
}

// isCurrent reports whether a leader of that term must have all that this server has applied.
func (g *rollbackDetector) isCurrent(term uint64) bool { return term >= max(g.startTerm, g.q.Term()) }

// intercept reports whether it has answered a request, which Raft then must not get.
func (g *rollbackDetector) intercept(rpc raft.RPC, done <-chan struct{}) bool {
	var resp raft.RPCResponse
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		resp = g.checkAppend(r, g.q.Applied())
	case *raft.InstallSnapshotRequest:
		if resp = g.checkSnapshot(r, g.q.Applied()); resp.Response != nil {
			_, _ = io.Copy(io.Discard, rpc.Reader) // the leader reads the answer after its last write
		}
	}
	if resp.Response == nil {
		return false
	}
	rpc.Respond(resp.Response, resp.Error)
	if errors.As(resp.Error, new(*RollbackError)) {
		timeutil.Sleep(done, rejectionFlushDelay)
		g.q.fail(resp.Error)
		<-done
	}
	return true
}

func (g *rollbackDetector) checkAppend(r *raft.AppendEntriesRequest, p Position) (none raft.RPCResponse) {
	a := raft.AppendEntriesResponse{Term: r.Term, LastLog: p.Index - 1, NoRetryBackoff: true}
	matches, differs := p.Index == 0, false
	for _, l := range r.Entries {
		if l.Index > p.Index || differs {
			break
		}
		differs = g.differs(l, p)
		if differs && (l.Index <= r.LeaderCommitIndex || g.isCurrent(r.Term)) {
			return raft.RPCResponse{Response: new(a), Error: errMissingEntry(p)}
		}
		matches = l.Index == p.Index && !differs
	}
	verified, early := g.recordLeaderContact(matches)
	if shielded := early && !g.isCurrent(r.Term); verified || r.PrevLogEntry < p.Index && !shielded {
		g.rewriteRepeatedAppend(r)
		return none
	}
	// Entries that this server has applied are acknowledged, so that the leader sends the next ones.
	a.Success = r.PrevLogEntry < p.Index && len(r.Entries) > 0 && !differs &&
		g.q.log.GetLog(r.Entries[len(r.Entries)-1].Index, new(raft.Log)) == nil
	return raft.RPCResponse{Response: new(a)}
}

// rewriteRepeatedAppend rewrites a request that may begin far below the end of this server's log. Raft
// would commit up to its own last entry, although only those of the request are known to be the
// leader's. And it would refuse a request that begins within its snapshot, where all is committed.
func (g *rollbackDetector) rewriteRepeatedAppend(r *raft.AppendEntriesRequest) {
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
func (g *rollbackDetector) differs(l *raft.Log, p Position) bool {
	theirs := positionOf(p.Generation, l)
	if l.Index == p.Index {
		return theirs != p
	}
	return p.excludes(l.Index, l.Term) || g.q.isMissing(theirs)
}

// checkSnapshot handles a leader that no longer has the entries, so that only terms can be compared.
func (g *rollbackDetector) checkSnapshot(r *raft.InstallSnapshotRequest, p Position) (none raft.RPCResponse) {
	a := &raft.InstallSnapshotResponse{Term: r.Term}
	if p.Index > 0 && p.excludes(r.LastLogIndex, r.LastLogTerm) {
		return raft.RPCResponse{Response: a, Error: errMissingEntry(p)}
	}
	verified, _ := g.recordLeaderContact(p.Index == 0)
	g.recordLeaderContact(r.LastLogIndex >= p.Index)
	// Raft would drop the entries after the snapshot, although this server has acknowledged them.
	var l raft.Log
	a.Success = !verified && g.isCurrent(r.Term) && (r.LastLogIndex <= max(p.Index, g.q.snapshotIndex()) ||
		g.q.log.GetLog(r.LastLogIndex, &l) == nil && l.Term == r.LastLogTerm)
	if a.Success {
		return raft.RPCResponse{Response: a}
	}
	return none
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats do not pass through Consumer.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if !t.detector.intercept(rpc, t.coalescer.closed) {
			handle(rpc)
		}
	})
}

// reportRollbackRejection calls Options.OnRollback if a follower's guard has answered with its proof.
func (t *transport) reportRollbackRejection(by raft.ServerID, err error) {
	if err != nil && strings.HasPrefix(err.Error(), rollbackPrefix) && t.detector.q.o.OnRollback != nil {
		broker, _ := nodeOf(by)
		t.detector.q.o.OnRollback(broker)
	}
}
