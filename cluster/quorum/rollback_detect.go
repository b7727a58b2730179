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
	// maxTrustedSilence is how long a server may be without a leader before the next leader must be
	// verified against the last applied entry. A restored majority needs longer than this to elect
	// a leader, and a normal failover does not.
	maxTrustedSilence = FirstElectionWait - time.Second
	// staleLeaderGrace is how long Raft is kept from deposing a leader with an older term. That
	// leader may have been elected by restored disks and be serving clients, in which case it is
	// this server that must stop.
	staleLeaderGrace = 2 * time.Second
	// rejectionFlushDelay lets a rejection reach the leader before this process exits.
	rejectionFlushDelay = 200 * time.Millisecond
)

// rollbackDetector intercepts the leader's requests before Raft sees them, and looks for evidence
// of a metadata rollback, as described in rollback.go. To make the leader send a particular entry,
// it responds that its own log ends just before that entry.
type rollbackDetector struct {
	q         *Quorum
	startTerm uint64

	mu struct {
		sync.Mutex
		lastContact time.Time // time of the last request from a leader
		since       time.Time // time of the first request after a silence
		verified    bool      // a leader has sent the applied entry since the last silence
	}
}

// recordLeaderContact records a leader's request. It reports whether the leader has been verified
// to have the applied entry, and whether staleLeaderGrace is still running.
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

// intercept checks a request, and reports whether it has responded to it. If so, the request must
// not be passed to Raft.
func (g *rollbackDetector) intercept(rpc raft.RPC, done <-chan struct{}) bool {
	var resp raft.RPCResponse
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		resp = g.checkAppend(r, g.q.AppliedPosition())
	case *raft.InstallSnapshotRequest:
		if resp = g.checkSnapshot(r, g.q.AppliedPosition()); resp.Response != nil {
			_, _ = io.Copy(io.Discard, rpc.Reader) // the leader reads the response only after its last write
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

func (g *rollbackDetector) checkAppend(r *raft.AppendEntriesRequest, p LogPosition) (none raft.RPCResponse) {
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

// rewriteRepeatedAppend rewrites a request that may begin far before the end of this server's log.
// Raft would commit up to its own last entry, although only the entries in the request are known to
// match the leader's. Raft would also reject a request that begins within its snapshot, where
// everything is committed.
func (g *rollbackDetector) rewriteRepeatedAppend(r *raft.AppendEntriesRequest) {
	r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
	if isHeartbeat(r) || !errors.Is(g.q.log.GetLog(r.PrevLogEntry, new(raft.Log)), raft.ErrLogNotFound) {
		return
	}
	covered := g.q.snapshotIndex()
	if last, _ := g.q.log.LastIndex(); g.q.Stats().LastIndex > max(last, covered) {
		return // Raft still counts entries that the snapshot replaced; its rejection leads to stateMachine.stuck
	}
	if r.PrevLogEntry <= covered {
		r.Entries = r.Entries[min(covered-r.PrevLogEntry, uint64(len(r.Entries))):]
		r.PrevLogEntry, r.PrevLogTerm = 0, 0 // Raft then compares no previous entry
	}
}

// differs reports whether an entry at or before p is definitely not the one that this server has
// applied.
func (g *rollbackDetector) differs(l *raft.Log, p LogPosition) bool {
	theirs := positionOf(p.Generation, l)
	if l.Index == p.Index {
		return theirs != p
	}
	return p.excludes(l.Index, l.Term) || g.q.isMissing(theirs)
}

// checkSnapshot checks an InstallSnapshot request. The leader no longer has the entries, so only
// terms can be compared.
func (g *rollbackDetector) checkSnapshot(r *raft.InstallSnapshotRequest, p LogPosition) (none raft.RPCResponse) {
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

// reportRollbackRejection calls Options.OnRollback if a follower has responded with a
// RollbackError.
func (t *transport) reportRollbackRejection(by raft.ServerID, err error) {
	if err != nil && strings.HasPrefix(err.Error(), rollbackPrefix) && t.detector.q.o.OnRollback != nil {
		broker, _ := nodeOf(by)
		t.detector.q.o.OnRollback(broker)
	}
}
