package sourcecluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	// MaxSampleRecords is the most records that a sample has.
	MaxSampleRecords = 32
	// A source sends a larger batch than sampleBytes only for the first partition of a response, so
	// the others are asked for again.
	sampleBytes, sampleResponseBytes = 64 << 10, 4 << 20
	maxSampledBatchBytes             = 64 << 20 // after decompression
)

// ReadRecordSamples reads a few records of each partition, starting at the given offset, and passes
// them to the function each. The error explains why some partitions were omitted.
func ReadRecordSamples(ctx context.Context, source *kgo.Client, from map[mirror.TopicPartition]int64,
	each func(topic string, records []batch.Record),
) error {
	var names []string
	for at := range from {
		names = append(names, at.Topic)
	}
	resp, err := metadataOf(names...).RequestWith(ctx, source)
	if err != nil {
		return err
	}
	byLeader := map[int32]map[mirror.TopicPartition]int64{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			at := mirror.TopicPartition{Topic: *cmp.Or(t.Topic, new("")), Partition: p.Partition}
			if offset, wanted := from[at]; wanted && p.Leader >= 0 {
				if byLeader[p.Leader] == nil {
					byLeader[p.Leader] = map[mirror.TopicPartition]int64{}
				}
				byLeader[p.Leader][at] = offset
			}
		}
	}
	for _, leader := range slices.Sorted(maps.Keys(byLeader)) {
		err = cmp.Or(err, sampleAt(ctx, source.Broker(int(leader)), byLeader[leader], each))
	}
	return err
}

// sampleAt fetches from one leader until it has served all partitions, or serves no further one.
func sampleAt(ctx context.Context, leader kmsg.Requestor, left map[mirror.TopicPartition]int64,
	each func(string, []batch.Record),
) (failure error) {
	for before := 0; len(left) > 0 && len(left) != before; {
		before = len(left)
		raw, err := leader.Request(ctx, sampleRequest(left))
		resp, ok := raw.(*kmsg.FetchResponse)
		if err != nil || !ok {
			return err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				at := mirror.TopicPartition{Topic: t.Topic, Partition: p.Partition}
				if _, _, err := batch.SplitFirst(p.RecordBatches); !errors.Is(err, batch.ErrTruncated) {
					each(t.Topic, recordsFrom(p.RecordBatches, left[at]))
					delete(left, at)
				}
				failure = cmp.Or(failure, kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
	return failure
}

// MaxFetchVersionWithTopicNames is the last version of Fetch that has topic names instead of ids
// (KIP-516).
const MaxFetchVersionWithTopicNames = 12

// FetchWithTopicNames caps the version of a fetch so that it names topics and does not use their
// ids. A source's brokers can support topic ids while its topics have none.
type FetchWithTopicNames struct{ *kmsg.FetchRequest }

// MaxVersion implements kmsg.Request.
func (FetchWithTopicNames) MaxVersion() int16 { return MaxFetchVersionWithTopicNames }

func sampleRequest(from map[mirror.TopicPartition]int64) FetchWithTopicNames {
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID, req.SessionEpoch, req.MinBytes, req.MaxBytes, req.MaxWaitMillis = -1, -1, 1, sampleResponseBytes, 200
	for at, offset := range from {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Partition, offset, sampleBytes
		req.Topics = append(req.Topics,
			kmsg.FetchRequestTopic{Topic: at.Topic, Partitions: []kmsg.FetchRequestTopicPartition{p}})
	}
	return FetchWithTopicNames{req}
}

// recordsFrom returns copies of the first records from an offset on, as far as they can be read.
func recordsFrom(batches []byte, offset int64) (records []batch.Record) {
	reader := batch.NewReader(maxSampledBatchBytes)
	defer reader.Close()
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		if b.Control() || reader.Reset(b) != nil {
			continue
		}
		for reader.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes) {
			r := reader.Record()
			if r.Offset < offset {
				continue
			}
			kept := batch.Record{Timestamp: r.Timestamp, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
			for _, h := range r.Headers {
				kept.Headers = append(kept.Headers, batch.Header{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)})
			}
			if records = append(records, kept); len(records) == MaxSampleRecords {
				return records
			}
		}
	}
	return records
}
