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

// Table asks a leader for the sum of a compacted log's table, for comparison.
func (c Client) Table(ctx context.Context, leader metadata.BrokerID, q replica.TableRequest,
) (replica.TableAnswer, error) {
	a, err := wire.Table.Call(ctx, c.Link, leader, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition, LeaderEpoch: int32(q.Epoch),
		From: q.From, To: q.To, Part: q.Part, Parts: q.Parts,
	})
	return replica.TableAnswer{
		Outcome: replica.TableOutcome(a.GetOutcome()), From: a.GetFrom(),
		Progress: commitlog.Progress{
			Stable: a.GetStable(), HighWatermark: a.GetHighWatermark(), Undecided: a.GetUndecided(),
		},
		Sum: commitlog.TableSum{Hash: a.GetHash(), Keys: max(0, a.GetKeys()), TooLarge: a.GetKeys() < 0},
	}, err
}

// TableAPI is the row for the cluster port that answers Client.Table.
func TableAPI(tables *replica.Tables) protocol.API {
	return wire.Table.Route(func(c *protocol.Call, q *wire.PbTable) { serveTable(tables, c, q) })
}

func serveTable(tables *replica.Tables, c *protocol.Call, q *wire.PbTable) {
	if len(q.GetTopic()) != len(uuid.UUID{}) {
		c.Fail(errors.New("malformed topic id"))
		return
	}
	a := tables.Answer(replica.TableRequest{
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(), Epoch: metadata.LeaderEpoch(q.GetLeaderEpoch()),
		TablePart: commitlog.TablePart{From: q.GetFrom(), To: q.GetTo(), Part: q.GetPart(), Parts: q.GetParts()},
	})
	if a.Sum.TooLarge { // sent as a negative number of keys
		a.Sum.Keys = -1
	}
	wire.Table.Reply(c, &wire.PbTableSum{
		Outcome: int32(a.Outcome), From: a.From, Stable: a.Stable, HighWatermark: a.HighWatermark, Undecided: a.Undecided,
		Hash: a.Sum.Hash, Keys: a.Sum.Keys,
	})
}
