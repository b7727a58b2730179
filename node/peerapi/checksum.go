package peerapi

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/storage/commitlog"
)

// Checksum asks a partition's leader for the checksum of a range of offsets, to compare it with the
// local log.
func (c Client) Checksum(ctx context.Context, leader metadata.BrokerID, q replica.ChecksumRequest) (commitlog.RangeChecksum, error) {
	a, err := private.Checksum.Call(ctx, peer{c.Link, leader}, private.ChecksumRequest{
		TopicID: q.TopicID.String(), Partition: q.Partition, Epoch: int32(q.Epoch), From: q.From, To: q.To,
	})
	if err == nil {
		err = a.Err()
	}
	return commitlog.RangeChecksum{From: a.From, To: a.To, CRC: a.CRC, Comparable: a.Whole}, err
}

// serveChecksum answers other brokers for partitions that are led here.
func (s *Server) serveChecksum(ctx context.Context, q private.ChecksumRequest) private.ChecksumResponse {
	id, err := uuid.Parse(q.TopicID)
	if err != nil {
		return private.ChecksumResponse{Failure: broker.KctlFailure(err)}
	}
	sum, err := s.set.RangeChecksum(ctx, replica.ChecksumRequest{
		TopicID: id, Partition: q.Partition, Epoch: metadata.LeaderEpoch(q.Epoch), From: q.From, To: q.To,
	})
	return private.ChecksumResponse{From: sum.From, To: sum.To, CRC: sum.CRC, Whole: sum.Comparable, Failure: broker.KctlFailure(err)}
}
