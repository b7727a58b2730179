package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// outcomes lists the errors of an operation. An error's index is its code between brokers, so add
// new errors only at the end.
var outcomes = []error{
	nil, ErrNotAvailable, ErrNotCoordinator, share.ErrNoState, share.ErrFencedStateEpoch, share.ErrFencedLeaderEpoch, share.ErrInvalidState,
}

func (s *Store) callPeer(ctx context.Context, to metadata.BrokerID, ops []share.Op) ([]Result, error) {
	req := &wire.PbShareOps{}
	for i := range ops {
		r := share.StateRecord{Key: ops[i].Key, State: &ops[i].State}
		req.Ops = append(req.Ops, &wire.PbShareOp{Kind: int32(ops[i].Kind), Key: r.EncodeKey(), State: r.EncodeValue()})
	}
	resp, err := wire.ShareGroupOpsRPC.Call(ctx, s.o.Peers, to, req)
	if err != nil {
		return nil, err
	}
	if len(resp.GetResults()) != len(ops) {
		return nil, fmt.Errorf("broker %d returned results for %d of %d operations", to, len(resp.GetResults()), len(ops))
	}
	results := make([]Result, len(ops))
	for i, r := range resp.GetResults() {
		record, err := share.DecodeStateRecord(req.Ops[i].GetKey(), r.GetState())
		if err != nil {
			return nil, err
		}
		results[i] = Result{State: record.State, Err: ErrNotAvailable}
		if n := int(r.GetOutcome()); n >= 0 && n < len(outcomes) {
			results[i].Err = outcomes[n]
		}
	}
	return results, nil
}

// PeerAPI serves the operations of other brokers on the cluster port. It blocks its connection
// until they are committed.
func (s *Store) PeerAPI() protocol.API {
	return wire.ShareGroupOpsRPC.Handler(func(c *protocol.Call, req *wire.PbShareOps) {
		var ops []share.Op
		for _, op := range req.GetOps() {
			r, err := share.DecodeStateRecord(op.GetKey(), op.GetState())
			if err != nil || r.State == nil {
				c.CloseWithError(errors.Join(share.ErrInvalidState, err))
				return
			}
			ops = append(ops, share.Op{Kind: share.OpKind(op.GetKind()), Key: r.Key, State: *r.State})
		}
		resp := &wire.PbShareResults{}
		for _, r := range s.ApplyLocalOps(ops) {
			resp.Results = append(resp.Results, &wire.PbShareResult{
				Outcome: int32(slices.IndexFunc(outcomes, func(e error) bool { return errors.Is(r.Err, e) })),
				State:   share.StateRecord{State: r.State}.EncodeValue(),
			})
		}
		wire.ShareGroupOpsRPC.Reply(c, resp)
	})
}
