package controller

import (
	"github.com/karstlog/karst/cluster/metadata"
)

// Server is a member of the Raft quorum, as its leader sees it.
type Server struct {
	ID       string
	Broker   metadata.BrokerID
	Voter    bool
	CaughtUp bool // small lag and a recent heartbeat
}

// VoterAction is one change of the quorum.
type VoterAction int

// The changes that can be made to the membership of the Raft quorum.
const (
	Promote VoterAction = iota + 1 // make it a voter
	Demote                         // make it a nonvoter
	Expel                          // remove it
)

func (a VoterAction) String() string {
	switch a {
	case Promote:
		return "promote"
	case Demote:
		return "demote"
	case Expel:
		return "expel"
	}
	return "none"
}

// VoterStep is one change to one server's membership in the Raft quorum.
type VoterStep struct {
	Action VoterAction
	Server string
}

// NextVoterStep returns the next single change towards the number of voters that metadata.Voters asks for.
//
// A nonvoter is promoted once it has caught up. If that makes the number of voters even, another candidate must be ready or a dead
// voter must be about to go. A dead voter is demoted once it is replaced. self is the leader and is never changed.
//
// A server whose broker is registered with another server id has lost its directory and is expelled. A nonvoter is spared unless
// the registered server is in the quorum too: it may be the broker's new server, added just before it registers.
func (v View) NextVoterStep(servers []Server, self string, dead func(metadata.BrokerID) bool) (VoterStep, bool) {
	q := v.classifyServers(servers, dead)
	want := metadata.Voters(q.members)
	switch {
	case len(q.replaced) > 0 && q.live > 0:
		return VoterStep{Expel, q.replaced[0].ID}, true
	case q.live < want && len(q.candidates) > 0 && q.mayPromote():
		return VoterStep{Promote, q.candidates[0].ID}, true
	case len(q.deadVoters) > 0 && q.live >= want:
		return VoterStep{Demote, q.deadVoters[0].ID}, true
	case q.live > want:
		for i := len(q.liveVoters) - 1; i >= 0; i-- {
			if s := q.liveVoters[i]; s.ID != self {
				return VoterStep{Demote, s.ID}, true
			}
		}
	}
	return VoterStep{}, false
}

// serverCensus groups the servers by state.
type serverCensus struct {
	members                int // brokers that take part
	live                   int
	liveVoters, deadVoters []Server
	candidates, replaced   []Server
}

func (v View) classifyServers(servers []Server, dead func(metadata.BrokerID) bool) serverCensus {
	var q serverCensus
	members := map[metadata.BrokerID]bool{} // includes brokers that have joined but not registered yet
	for _, b := range v.Image.Brokers() {
		if b.RaftServer != "" {
			members[b.ID] = true
		}
	}
	registered := map[metadata.BrokerID]bool{} // brokers whose own server is in the quorum
	for _, s := range servers {
		if b, known := v.Image.Broker(s.Broker); known && b.RaftServer == s.ID {
			registered[s.Broker] = true
		}
	}
	for _, s := range servers {
		b, known := v.Image.Broker(s.Broker)
		members[s.Broker] = true
		gone := dead(s.Broker)
		switch {
		case known && b.RaftServer != "" && b.RaftServer != s.ID && (s.Voter || registered[s.Broker]):
			q.replaced = append(q.replaced, s)
		case known && b.RaftServer != "" && b.RaftServer != s.ID: // may be about to register
		case s.Voter && gone:
			q.deadVoters = append(q.deadVoters, s)
		case s.Voter:
			q.liveVoters = append(q.liveVoters, s)
		case known && !gone && !b.Fenced && !b.Draining && s.CaughtUp:
			q.candidates = append(q.candidates, s)
		}
	}
	q.live, q.members = len(q.liveVoters), len(members)
	return q
}

// mayPromote reports whether a nonvoter may become a voter. A promotion is not allowed if it would
// leave the quorum with an even number of voters.
func (q *serverCensus) mayPromote() bool {
	after := q.live + len(q.deadVoters) + 1
	return after%2 == 1 || len(q.candidates) > 1 || len(q.deadVoters) > 0
}
