package peerapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// HandOver calls a leader's replica.Set.HandOver. The Client's Link must be a ConnPool.
func (c Client) HandOver(ctx context.Context, leader metadata.BrokerID, handovers []controller.Handover, optional bool,
) (behind []int, err error) {
	q := &wire.PbHandover{Optional: optional}
	for _, h := range handovers {
		q.Partitions = append(q.Partitions, &wire.PbHandover_Partition{
			TopicId: h.TopicID[:], Partition: h.Partition, LeaderEpoch: int32(h.LeaderEpoch),
			PartitionEpoch: int32(h.PartitionEpoch), Successor: int32(h.Successor),
		})
	}
	a, err := wire.LeaderHandoverRPC.Call(ctx, c.Link, leader, q)
	if err != nil {
		return nil, err
	}
	return behindIn(a, len(handovers))
}

// behindIn returns the indexes of the successors that have not caught up, from the response to a
// request for n partitions.
func behindIn(a *wire.PbHandoverAnswer, n int) (behind []int, err error) {
	for _, i := range a.GetBehind() {
		if int64(i) >= int64(n) {
			return nil, errors.New("a handover response has an invalid partition index")
		}
		behind = append(behind, int(i))
	}
	if len(behind) == 0 && a.GetError() != "" {
		return nil, errors.New(a.GetError())
	}
	return behind, nil
}

// serveHandover waits in the handler, because the call has a connection of its own.
func (s *Server) serveHandover(c *protocol.Call, q *wire.PbHandover) {
	var handovers []controller.Handover
	for _, p := range q.GetPartitions() {
		if len(p.GetTopicId()) != len(uuid.UUID{}) {
			c.CloseWithError(errors.New("a handover request has an invalid topic ID"))
			return
		}
		handovers = append(handovers, controller.Handover{
			TopicID: uuid.UUID(p.GetTopicId()), Partition: p.GetPartition(),
			LeaderEpoch:    metadata.LeaderEpoch(p.GetLeaderEpoch()),
			PartitionEpoch: metadata.PartitionEpoch(p.GetPartitionEpoch()),
			Successor:      metadata.BrokerID(p.GetSuccessor()),
		})
	}
	a := &wire.PbHandoverAnswer{}
	for _, i := range s.set.HandOver(c.Ctx(), handovers, q.GetOptional()) {
		a.Behind = append(a.Behind, uint32(i))
	}
	if len(a.Behind) > 0 {
		a.Error = fmt.Sprintf("the new leaders of %d partitions have not caught up", len(a.Behind))
	}
	wire.LeaderHandoverRPC.Reply(c, a)
}
