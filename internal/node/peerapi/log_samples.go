package peerapi

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/incomplete"
)

// ReplicaClient asks other brokers about their logs.
type ReplicaClient struct{ Pool *ConnPool }

// ask returns replica.ErrLogInfoUnavailable if the response has no sample.
func (r ReplicaClient) ask(ctx context.Context, to metadata.BrokerID, q *wire.PbTable) (*wire.PbSample, error) {
	a, err := wire.LogChecksumRPC.Call(ctx, r.Pool, to, q)
	switch {
	case err != nil:
		return nil, err
	case a.GetSample() == nil:
		return nil, replica.ErrLogInfoUnavailable
	case a.GetSample().GetError() != "":
		return nil, errors.New(a.GetSample().GetError())
	}
	return a.GetSample(), nil
}

func sampleResponse(s *wire.PbSample, err error) *wire.PbTableSum {
	if errors.Is(err, replica.ErrLogInfoUnavailable) {
		s = nil
	} else if err != nil {
		s.Error = err.Error()
	}
	return &wire.PbTableSum{Sample: s}
}

// Sample calls a leader's replica.Set.HandleLogSampleRequest.
func (r ReplicaClient) Sample(ctx context.Context, to metadata.BrokerID, q replica.LogSampleRequest) (replication.LogSample, error) {
	a, err := r.ask(ctx, to, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition, LeaderEpoch: int32(q.Epoch), From: q.Offset, Sample: true,
	})
	return replication.LogSample{
		Start: a.GetStart(), LocalStart: a.GetLocalStart(), End: a.GetEnd(), Epoch: metadata.LeaderEpoch(a.GetEpoch()),
		Batch:    incomplete.Range{From: a.GetFrom(), To: a.GetTo()},
		Producer: a.GetProducer(), CRC: a.GetCrc(), Rewritten: a.GetRewritten(),
	}, err
}

func serveSample(set *replica.Set, q *wire.PbTable) *wire.PbTableSum {
	s, err := set.HandleLogSampleRequest(replica.LogSampleRequest{
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(),
		Epoch: metadata.LeaderEpoch(q.GetLeaderEpoch()), Offset: q.GetFrom(),
	})
	return sampleResponse(&wire.PbSample{
		Start: s.Start, LocalStart: s.LocalStart, End: s.End, Epoch: int32(s.Epoch),
		From: s.Batch.From, To: s.Batch.To, Producer: s.Producer, Crc: s.CRC, Rewritten: s.Rewritten,
	}, err)
}

// FormerLogEnd calls a broker's replica.Set.PreElectionLogEnd.
func (r ReplicaClient) FormerLogEnd(ctx context.Context, to metadata.BrokerID, q replica.PreElectionLogEndRequest,
) (replication.EpochEnd, error) {
	a, err := r.ask(ctx, to, &wire.PbTable{
		Topic: q.TopicID[:], Partition: q.Partition, LeaderEpoch: int32(q.Elected), Witness: q.Incarnation,
	})
	return replication.EpochEnd{Epoch: metadata.LeaderEpoch(a.GetEpoch()), End: a.GetEnd()}, err
}

func serveFormerLogEnd(set *replica.Set, q *wire.PbTable) *wire.PbTableSum {
	last, err := set.PreElectionLogEnd(replica.PreElectionLogEndRequest{
		TopicID: uuid.UUID(q.GetTopic()), Partition: q.GetPartition(),
		Elected: metadata.LeaderEpoch(q.GetLeaderEpoch()), Incarnation: q.GetWitness(),
	})
	return sampleResponse(&wire.PbSample{Epoch: int32(last.Epoch), End: last.End}, err)
}
