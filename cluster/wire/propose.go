package wire

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/protocol"
)

// ProposalForwarder implements quorum.Network.Forward with a Caller. notSent reports whether an error guarantees that nothing was sent.
func ProposalForwarder(
	c Caller, notSent func(error) bool,
) func(context.Context, metadata.BrokerID, quorum.Proposal) (quorum.ProposalResponse, error) {
	return func(ctx context.Context, leader metadata.BrokerID, p quorum.Proposal) (quorum.ProposalResponse, error) {
		a, err := ProposeRPC.Call(ctx, c, leader, &PbPropose{Proposer: p.Proposer, First: p.First, Term: p.Term, Commands: p.Commands})
		if err != nil {
			if notSent(err) {
				err = &quorum.NotSentError{Err: err}
			}
			return quorum.ProposalResponse{}, err
		}
		return quorum.ProposalResponse{
			Outcome: quorum.ProposalOutcome(a.GetOutcome()), Term: a.GetTerm(), Leader: metadata.BrokerID(a.GetLeader()),
			Index: a.GetIndex(), Rejected: a.GetRefused(),
		}, nil
	}
}

// ProposeHandler returns the cluster port's handler for proposals that other nodes forward to q.
func ProposeHandler(q *quorum.Quorum) protocol.API {
	return ProposeRPC.Handler(func(c *protocol.Call, p *PbPropose) {
		q.HandlePropose(quorum.Proposal{
			Proposer: p.GetProposer(), First: p.GetFirst(), Term: p.GetTerm(), Commands: p.GetCommands(),
		}, func(a quorum.ProposalResponse) {
			ProposeRPC.Reply(c, &PbProposed{
				Outcome: int32(a.Outcome), Term: a.Term, Leader: int32(a.Leader), Index: a.Index, Refused: a.Rejected,
			})
		})
	})
}
