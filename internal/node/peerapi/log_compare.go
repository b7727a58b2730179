package peerapi

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
)

// CompactedChecksum asks a partition's leader for the checksum of the latest value of each key in a
// compacted log, to compare it with the local log.
func (c Client) CompactedChecksum(ctx context.Context, leader metadata.BrokerID, q replica.KeyChecksumRequest,
) (replica.KeyChecksumResponse, error) {
	a, err := wire.LogChecksumRPC.Call(ctx, c.Link, leader, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition, LeaderEpoch: int32(q.Epoch),
		From: q.From, To: q.To, Part: q.Part, Parts: q.Parts,
	})
	return replica.KeyChecksumResponse{
		Outcome: replica.KeyChecksumOutcome(a.GetOutcome()), From: a.GetFrom(),
		Stable: a.GetStable(), HighWatermark: a.GetHighWatermark(), FirstUnstable: a.GetUndecided(),
		Sum: commitlog.KeyValueChecksum{Hash: a.GetHash(), Keys: max(0, a.GetKeys()), TooLarge: a.GetKeys() < 0},
	}, err
}

// CheckStrayCoverage asks a leader whether the replicas have the records of a stray log.
func (c Client) CheckStrayCoverage(
	ctx context.Context, leader metadata.BrokerID, q replica.StrayCoverageRequest,
) (replica.StrayCoverage, error) {
	a, err := wire.LogChecksumRPC.Call(ctx, c.Link, leader, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition,
		Stray: &wire.PbStrayEnd{LeaderEpoch: q.Last.Epoch, End: q.Last.End},
	})
	if err == nil && a.GetHolding() == "" {
		err = errors.New("the leader returned no result, because it is not ready")
	}
	return replica.StrayCoverage(a.GetHolding()), err
}

// LogCompareAPI returns the route for the cluster port that serves CompactedChecksum,
// CheckStrayCoverage and the calls of ReplicaClient.
func LogCompareAPI(set *replica.Set, tables *replica.CompactedLogComparer) protocol.API {
	return wire.LogChecksumRPC.Handler(func(c *protocol.Call, q *wire.PbTable) {
		switch {
		case len(q.GetTopic()) != len(uuid.UUID{}):
			c.CloseWithError(errors.New("malformed topic id"))
		case q.GetStray() != nil:
			serveStrayCheck(set, c, q)
		case q.GetSample():
			wire.LogChecksumRPC.Reply(c, serveSample(set, q))
		case q.GetWitness() != "":
			wire.LogChecksumRPC.Reply(c, serveFormerLogEnd(set, q))
		default:
			serveCompactedChecksum(tables, c, q)
		}
	})
}

func serveStrayCheck(set *replica.Set, c *protocol.Call, q *wire.PbTable) {
	holding, _ := set.CheckStrayCoverage(replica.StrayCoverageRequest{ // empty after an error, and the caller asks again
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(),
		Last: commitlog.EpochEnd{Epoch: q.GetStray().GetLeaderEpoch(), End: q.GetStray().GetEnd()},
	})
	wire.LogChecksumRPC.Reply(c, &wire.PbTableSum{Holding: string(holding)})
}

func serveCompactedChecksum(tables *replica.CompactedLogComparer, c *protocol.Call, q *wire.PbTable) {
	a := tables.HandleRequest(replica.KeyChecksumRequest{
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(), Epoch: metadata.LeaderEpoch(q.GetLeaderEpoch()),
		From: q.GetFrom(), To: q.GetTo(), Part: q.GetPart(), Parts: q.GetParts(),
	})
	if a.Sum.TooLarge { // sent as a negative number of keys
		a.Sum.Keys = -1
	}
	wire.LogChecksumRPC.Reply(c, &wire.PbTableSum{
		Outcome: int32(a.Outcome), From: a.From, Stable: a.Stable, HighWatermark: a.HighWatermark, Undecided: a.FirstUnstable,
		Hash: a.Sum.Hash, Keys: a.Sum.Keys,
	})
}

// Checksum asks a partition's leader for the checksum of a range of offsets, to compare it with the
// local log.
func (c Client) Checksum(ctx context.Context, leader metadata.BrokerID, q replica.ChecksumRequest) (commitlog.RangeChecksum, error) {
	a, err := kctlmsg.ChecksumLogRange.Call(ctx, peer{c.Link, leader}, kctlmsg.ChecksumRequest{
		TopicID: q.TopicID.String(), Partition: q.Partition, Epoch: int32(q.Epoch), From: q.From, To: q.To,
	})
	if err == nil {
		err = a.Err()
	}
	return commitlog.RangeChecksum{From: a.From, To: a.To, CRC: a.CRC, Comparable: a.Whole}, err
}

// serveChecksum serves other brokers' checksum requests for the partitions that this broker leads.
func (s *Server) serveChecksum(ctx context.Context, q kctlmsg.ChecksumRequest) kctlmsg.ChecksumResponse {
	id, err := uuid.Parse(q.TopicID)
	if err != nil {
		return kctlmsg.ChecksumResponse{Failure: broker.ToKctlFailure(err)}
	}
	sum, err := s.set.RangeChecksum(ctx, replica.ChecksumRequest{
		TopicID: id, Partition: q.Partition, Epoch: metadata.LeaderEpoch(q.Epoch), From: q.From, To: q.To,
	})
	return kctlmsg.ChecksumResponse{From: sum.From, To: sum.To, CRC: sum.CRC, Whole: sum.Comparable, Failure: broker.ToKctlFailure(err)}
}
