package quorum

import "github.com/hashicorp/raft"

// filterVotes passes incoming requests to Raft, and lets it vote for a candidate that is not yet a
// voter in the local configuration. A promotion commits once a majority has it. If the leader then
// fails permanently, one of two survivors may be missing the other's promotion. hashicorp/raft
// would reject the vote request, and no leader could ever be elected again. Voting by logs alone is
// safe: the winner has a majority of a configuration in its log, and its log has all committed
// entries (Ongaro, "Consensus: bridging theory and practice", 4.2.2; hashicorp/raft pull 526
// explains the library's check).
//
// This applies only to a candidate with a newer log, which may hold a change that is unknown here.
// A removed server that missed its removal has an older log and is still rejected.
func (q *Quorum) filterVotes(in <-chan raft.RPC, g *rollbackDetector, done <-chan struct{}) <-chan raft.RPC {
	out := make(chan raft.RPC)
	go func() {
		for {
			select {
			case rpc := <-in:
				if g.intercept(rpc, done) {
					continue
				}
				q.allowNewVoterRequest(rpc.Command)
				q.overrideStaleLeader(rpc.Command)
				select {
				case out <- rpc:
				case <-done:
					return
				}
			case <-done:
				return
			}
		}
	}()
	return out
}

// overrideStaleLeader lets this server vote while it is a candidate that still has a leader
// recorded. Raft handles heartbeats outside its main loop, so a dying leader's last heartbeat can
// set the leader just after this server became a candidate. Only a change of state clears it, and
// until then Raft rejects all vote requests. If this server's log is too short to win, no leader is
// ever elected. Raft's check only protects a live leader from disruptive elections, so safety does
// not depend on it.
func (q *Quorum) overrideStaleLeader(command any) {
	node := q.node.Load()
	if node == nil || node.State() != raft.Candidate {
		return
	}
	leader, _ := node.LeaderWithID()
	if leader == "" {
		return
	}
	switch r := command.(type) {
	case *raft.RequestVoteRequest:
		r.LeadershipTransfer = true
	case *raft.RequestPreVoteRequest:
		r.Addr = []byte(leader) // only compared with the leader's
	}
}

// allowNewVoterRequest rewrites the vote request of a candidate that is not yet a voter here, so
// that the request passes Raft's membership check.
func (q *Quorum) allowNewVoterRequest(command any) {
	switch r := command.(type) {
	case *raft.RequestVoteRequest:
		if _, ok := q.isUnknownNewerCandidate(raft.ServerID(r.ID), r.LastLogTerm, r.LastLogIndex); ok {
			r.ID = nil // like an old server that sends no id; the vote is recorded by address
		}
	case *raft.RequestPreVoteRequest:
		if voter, ok := q.isUnknownNewerCandidate(raft.ServerID(r.ID), r.LastLogTerm, r.LastLogIndex); ok {
			r.ID = []byte(voter) // only looked up in the configuration
		}
	}
}

// isUnknownNewerCandidate reports whether a candidate is not a voter here but has a newer log. It
// also returns the id of some voter.
func (q *Quorum) isUnknownNewerCandidate(candidate raft.ServerID, term, index uint64) (voter raft.ServerID, ok bool) {
	node := q.node.Load()
	if node == nil {
		return "", false
	}
	for _, s := range configuration(node).Servers {
		if s.Suffrage == raft.Voter && s.ID == candidate {
			return "", false
		} else if s.Suffrage == raft.Voter {
			voter = s.ID
		}
	}
	var last raft.Log // zero if the log is empty, as after a snapshot; Raft compares again itself
	if n, err := q.log.LastIndex(); err != nil || n > 0 && q.log.GetLog(n, &last) != nil {
		return "", false
	}
	return voter, voter != "" && (term > last.Term || term == last.Term && index > last.Index)
}
