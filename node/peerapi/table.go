package peerapi

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// Table asks a partition's leader for the checksum of a compacted log's table (the latest value of
// each key), to compare it with the local log.
func (c Client) Table(ctx context.Context, leader metadata.BrokerID, q replica.TableRequest,
) (replica.TableAnswer, error) {
	a, err := wire.Table.Call(ctx, c.Link, leader, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition, LeaderEpoch: int32(q.Epoch),
		From: q.From, To: q.To, Part: q.Part, Parts: q.Parts,
	})
	return replica.TableAnswer{
		Outcome: replica.TableOutcome(a.GetOutcome()), From: a.GetFrom(),
		Stable: a.GetStable(), HighWatermark: a.GetHighWatermark(), Undecided: a.GetUndecided(),
		Sum: commitlog.TableSum{Hash: a.GetHash(), Keys: max(0, a.GetKeys()), TooLarge: a.GetKeys() < 0},
	}, err
}

// HeldBy asks a leader whether the replicas have the records of a stray log.
func (c Client) HeldBy(ctx context.Context, leader metadata.BrokerID, q replica.HoldRequest) (replica.Holding, error) {
	a, err := wire.Table.Call(ctx, c.Link, leader, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition,
		Stray: &wire.PbStrayEnd{LeaderEpoch: q.Last.Epoch, End: q.Last.End},
	})
	if err == nil && a.GetHolding() == "" {
		err = errors.New("the leader returned no result, because it is not ready")
	}
	return replica.Holding(a.GetHolding()), err
}

// TableAPI returns the route for the cluster port that answers Table, HeldBy and Replicas.
func TableAPI(set *replica.Set, tables *replica.Tables) protocol.API {
	return wire.Table.Route(func(c *protocol.Call, q *wire.PbTable) {
		switch {
		case len(q.GetTopic()) != len(uuid.UUID{}):
			c.Fail(errors.New("malformed topic id"))
		case q.GetStray() != nil:
			serveStrayCheck(set, c, q)
		case q.GetSample():
			wire.Table.Reply(c, serveSample(set, q))
		case q.GetWitness() != "":
			wire.Table.Reply(c, serveEndInSync(set, q))
		default:
			serveTableChecksum(tables, c, q)
		}
	})
}

func serveStrayCheck(set *replica.Set, c *protocol.Call, q *wire.PbTable) {
	holding, _ := set.Holds(replica.HoldRequest{ // empty after an error, and the caller asks again
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(),
		Last: commitlog.EpochEnd{Epoch: q.GetStray().GetLeaderEpoch(), End: q.GetStray().GetEnd()},
	})
	wire.Table.Reply(c, &wire.PbTableSum{Holding: string(holding)})
}

func serveTableChecksum(tables *replica.Tables, c *protocol.Call, q *wire.PbTable) {
	a := tables.Answer(replica.TableRequest{
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(), Epoch: metadata.LeaderEpoch(q.GetLeaderEpoch()),
		From: q.GetFrom(), To: q.GetTo(), Part: q.GetPart(), Parts: q.GetParts(),
	})
	if a.Sum.TooLarge { // sent as a negative number of keys
		a.Sum.Keys = -1
	}
	wire.Table.Reply(c, &wire.PbTableSum{
		Outcome: int32(a.Outcome), From: a.From, Stable: a.Stable, HighWatermark: a.HighWatermark, Undecided: a.Undecided,
		Hash: a.Sum.Hash, Keys: a.Sum.Keys,
	})
}
