package quorum

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

// Proposal is what a node asks the leader to append: commands in the encoding of package metadata.
// A proposal without commands is a barrier.
type Proposal struct {
	Proposer uint64 // identifies one run of the proposing process
	First    uint64 // number of the first command; the others follow
	Term     uint64 // the leader's term; the proposal is void in any other
	Commands [][]byte
}

// ProposalOutcome is the result of a Proposal.
type ProposalOutcome int32

// The outcomes of a Proposal. Only after OutcomeUnknown can the proposal be in the log without
// having been applied yet.
const (
	OutcomeApplied   ProposalOutcome = 1 // the leader has applied the proposal at Index, so every node will
	OutcomeNotLeader ProposalOutcome = 2 // the node does not lead in the proposal's term
	OutcomeBusy      ProposalOutcome = 3
	OutcomeUnknown   ProposalOutcome = 4
	OutcomeInvalid   ProposalOutcome = 5 // the leader cannot decode the proposal
)

// ProposalResponse is the leader's response to a Proposal.
type ProposalResponse struct {
	Outcome  ProposalOutcome
	Term     uint64            // the Raft term of the responding node
	Leader   metadata.BrokerID // the leader as far as that node knows
	Index    uint64
	Rejected []int32 // positions of commands whose precondition did not hold
}

// ChecksumAt returns the checksum of the image at index; false if this node has had no image at that index recently. The controller
// compares it with the checksum in a heartbeat.
func (q *Quorum) ChecksumAt(index uint64) (uint64, bool) { return q.machine.sums.at(index) }

// Stats is this node's Raft state.
type Stats struct {
	State        string // Leader, Follower, Candidate, Shutdown
	Term         uint64
	CommitIndex  uint64
	AppliedIndex uint64
	LastIndex    uint64
	LastContact  time.Duration // since the last contact with the leader; 0 on the leader, -1: never
}

// Stats returns this node's Raft state; zero before Run.
func (q *Quorum) Stats() Stats {
	node := q.node.Load()
	if node == nil {
		return Stats{}
	}
	s := Stats{
		State: node.State().String(), Term: node.CurrentTerm(), CommitIndex: node.CommitIndex(),
		AppliedIndex: node.AppliedIndex(), LastIndex: node.LastIndex(), LastContact: -1,
	}
	at := node.LastContact()
	if node.State() == raft.Leader {
		s.LastContact = 0
	} else if !at.IsZero() {
		s.LastContact = time.Since(at)
	}
	return s
}
