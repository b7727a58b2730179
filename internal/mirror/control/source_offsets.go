package control

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
)

// The timestamps and isolation levels of ListOffsets.
const (
	latest, earliest               = -1, -2
	readUncommitted, readCommitted = 0, 1
)

// sourcesOf returns the source's topic for each of the given mirror topics. It omits a topic that
// was deleted or recreated at the source.
func (l *sourceListing) sourcesOf(topics []*metadata.MirrorTopic) (found []mirror.SourceTopic) {
	for _, mt := range topics {
		if t, ok := l.topic(mt.Name); ok && !t.IsRecreationOf(mt) {
			found = append(found, *t)
		}
	}
	return found
}

// offsets returns only the offsets of listOffsets.
func (s *source) offsets(ctx context.Context, topics []mirror.SourceTopic, timestamp int64, isolation int8,
) map[mirror.TopicPartition]int64 {
	found := map[mirror.TopicPartition]int64{}
	for at, p := range s.listOffsets(ctx, topics, timestamp, isolation) {
		found[at] = p.Offset
	}
	return found
}

// listOffsets sends ListOffsets for all partitions of topics. It leaves out the partitions for
// which the source returns an error.
func (s *source) listOffsets(ctx context.Context, topics []mirror.SourceTopic, timestamp int64, isolation int8,
) map[mirror.TopicPartition]kmsg.ListOffsetsResponseTopicPartition {
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	for _, t := range topics {
		asked := kmsg.ListOffsetsRequestTopic{Topic: t.Name}
		for i := range t.Epochs {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = int32(i), timestamp
			asked.Partitions = append(asked.Partitions, p)
		}
		req.Topics = append(req.Topics, asked)
	}
	found := map[mirror.TopicPartition]kmsg.ListOffsetsResponseTopicPartition{}
	if len(topics) == 0 {
		return found
	}
	for _, shard := range s.client.RequestSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.ListOffsetsResponse)
		for i := 0; ok && shard.Err == nil && i < len(resp.Topics); i++ {
			for _, p := range resp.Topics[i].Partitions {
				if p.ErrorCode == 0 && p.Offset >= 0 {
					found[mirror.TopicPartition{Topic: resp.Topics[i].Topic, Partition: p.Partition}] = p
				}
			}
		}
	}
	return found
}

// logEnds returns the log end offsets, by asking where each partition's current leader epoch ends.
// That is the only way for a consumer to learn of records above the high watermark, which the
// source has already acknowledged to producers with acks=1.
func (s *source) logEnds(ctx context.Context, topics []mirror.SourceTopic) map[mirror.TopicPartition]int64 {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	for _, t := range topics {
		asked := kmsg.OffsetForLeaderEpochRequestTopic{Topic: t.Name}
		for i, epoch := range t.Epochs {
			p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
			p.Partition, p.LeaderEpoch = int32(i), epoch
			asked.Partitions = append(asked.Partitions, p)
		}
		req.Topics = append(req.Topics, asked)
	}
	found := map[mirror.TopicPartition]int64{}
	if len(topics) == 0 {
		return found
	}
	for _, shard := range s.client.RequestSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.OffsetForLeaderEpochResponse)
		for i := 0; ok && shard.Err == nil && i < len(resp.Topics); i++ {
			for _, p := range resp.Topics[i].Partitions {
				if p.ErrorCode == 0 {
					found[mirror.TopicPartition{Topic: resp.Topics[i].Topic, Partition: p.Partition}] = p.EndOffset
				}
			}
		}
	}
	return found
}

// endOffsets returns each partition's log start offset, last stable offset, high watermark and log
// end offset. It reads them in this order, lowest first, so that a write between two requests makes
// them differ and the cutover waits.
func (s *source) endOffsets(ctx context.Context, topics []mirror.SourceTopic) map[string][]mirror.SourcePartitionOffsets {
	starts := s.offsets(ctx, topics, earliest, readUncommitted)
	stable := s.offsets(ctx, topics, latest, readCommitted)
	high := s.listOffsets(ctx, topics, latest, readUncommitted)
	written := s.logEnds(ctx, topics)
	ends := make(map[string][]mirror.SourcePartitionOffsets, len(topics))
	for _, t := range topics {
		for i, epoch := range t.Epochs {
			at := mirror.TopicPartition{Topic: t.Name, Partition: int32(i)}
			_, hasStable := stable[at]
			_, hasHigh := high[at]
			if hasHigh { // a broker that is cut off lists old epochs, which do not belong to the leader's offsets
				epoch = max(epoch, high[at].LeaderEpoch)
			}
			ends[t.Name] = append(ends[t.Name], mirror.SourcePartitionOffsets{
				Known: hasStable && hasHigh, Stable: stable[at], HighWatermark: high[at].Offset, End: written[at],
				Epoch: epoch, Start: starts[at],
			})
		}
	}
	return ends
}

// partitionSizes returns the size in bytes of each partition's largest replica, without the records
// in tiered storage. The mirror's user needs Describe on the cluster for that.
func (s *source) partitionSizes(ctx context.Context) map[mirror.TopicPartition]int64 {
	found := map[mirror.TopicPartition]int64{}
	for _, shard := range s.client.RequestSharded(ctx, kmsg.NewPtrDescribeLogDirsRequest()) {
		resp, ok := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		for i := 0; ok && shard.Err == nil && i < len(resp.Dirs); i++ {
			for _, t := range resp.Dirs[i].Topics {
				for _, p := range t.Partitions {
					at := mirror.TopicPartition{Topic: t.Topic, Partition: p.Partition}
					found[at] = max(found[at], p.Size)
				}
			}
		}
	}
	return found
}
