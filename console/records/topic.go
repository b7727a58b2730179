// Package records reads pages of a topic's records in either direction, within limits of time and bytes.
package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
)

// The special timestamps of Topic.Offsets.
const (
	End   = -1
	Start = -2

	localStart = -4
)

const (
	fetchBytes    = 512 << 10
	expandedBytes = 4 << 20 // a fetch is not decompressed beyond the batch that reaches this
	maxBatchBytes = 128 << 20
	recordBytes   = 128 // about what a decoded record costs beside its key and value
	brokerTimeout = 5 * time.Second
	archiveWait   = 4 * time.Second
)

// Topic reads from the leaders of a topic's partitions.
type Topic struct {
	*metadata.Topic
	Client    *kgo.Client
	Only      int32 // a partition, or -1 for all
	Committed bool  // read_committed
	// MaxBatchBytes bounds the memory of one decompressed batch; 0 and larger values mean 128 MiB.
	MaxBatchBytes int
}

func (t Topic) ask(ctx context.Context, leader metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if leader == metadata.NoBroker {
		return nil, kerr.LeaderNotAvailable
	}
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	return t.Client.Broker(int(leader)).Request(ctx, req)
}

// Offsets returns each partition's first offset at or after a timestamp, or -1. With an error, some partitions are missing.
func (t Topic) Offsets(ctx context.Context, timestamp int64) (offsets map[int32]int64, failure error) {
	byLeader := map[metadata.BrokerID][]kmsg.ListOffsetsRequestTopicPartition{}
	for i, p := range t.Partitions {
		if t.Only < 0 || t.Only == int32(i) {
			q := kmsg.NewListOffsetsRequestTopicPartition()
			q.Partition, q.Timestamp = int32(i), timestamp
			byLeader[p.Leader] = append(byLeader[p.Leader], q)
		}
	}
	offsets = map[int32]int64{}
	for leader, partitions := range byLeader {
		req := kmsg.NewPtrListOffsetsRequest()
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: t.Name, Partitions: partitions}}
		if t.Committed {
			req.IsolationLevel = 1
		}
		resp, err := t.ask(ctx, leader, req)
		if err != nil {
			failure = fmt.Errorf("partition %d: %w", partitions[0].Partition, err)
			continue
		}
		for _, topic := range resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range topic.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					failure = fmt.Errorf("partition %d: %w", p.Partition, err)
				} else {
					offsets[p.Partition] = p.Offset
				}
			}
		}
	}
	return offsets, failure
}

// Bounds returns the offsets that each partition holds. With an error, some partitions are missing.
func (t Topic) Bounds(ctx context.Context) (Cursor, error) {
	starts, failure := t.Offsets(ctx, Start)
	ends, err := t.Offsets(ctx, End)
	if err != nil {
		failure = err
	}
	c := Cursor{}
	for p, start := range starts {
		if end, ok := ends[p]; ok {
			c[p] = Range{start, end}
		}
	}
	return c, failure
}

// Chunk is the result of one fetch.
type Chunk struct {
	Records []*kgo.Record
	Next    int64 // the offset to fetch next
	Bytes   int   // transferred and decompressed
}

// Fetch reads from an offset. It waits only for archived records.
func (t Topic) Fetch(ctx context.Context, partition int32, offset int64) (Chunk, error) {
	raw, err := t.fetch(ctx, partition, offset, 0)
	if err == nil && isEmpty(raw) && offset < raw.HighWatermark {
		raw, err = t.fetchArchived(ctx, raw, offset)
	}
	if err != nil {
		return Chunk{}, err
	}
	o := kgo.ProcessFetchPartitionOpts{Topic: t.Name, Partition: partition, Offset: offset}
	if t.Committed {
		o.IsolationLevel = kgo.ReadCommitted()
	}
	d := decompressor{limit: min(cmp.Or(t.MaxBatchBytes, maxBatchBytes), maxBatchBytes)}
	if raw.RecordBatches, err = limitRecords(raw.RecordBatches, d.limit/recordBytes); err != nil {
		return Chunk{Next: offset}, err
	}
	got, next := kgo.ProcessFetchPartition(o, raw, &d, nil)
	if next <= offset {
		return Chunk{Next: offset}, errors.Join(got.Err, d.err)
	}
	return Chunk{got.Records, next, len(raw.RecordBatches) + d.bytes}, nil
}

type fetched = kmsg.FetchResponseTopicPartition

func isEmpty(f *fetched) bool { return f.ErrorCode == 0 && len(f.RecordBatches) == 0 }

// fetchArchived follows an empty answer. That means the end, unless the offset is in the archive.
func (t Topic) fetchArchived(ctx context.Context, empty *fetched, offset int64) (*fetched, error) {
	t.Only = empty.Partition
	local, err := t.Offsets(ctx, localStart)
	if err != nil || offset >= local[t.Only] {
		return empty, err
	}
	raw, err := t.fetch(ctx, t.Only, offset, archiveWait)
	if err == nil && isEmpty(raw) {
		err = errors.New("the records are still being loaded from the store: try again")
	}
	return raw, err
}

func (t Topic) fetch(ctx context.Context, partition int32, offset int64, wait time.Duration) (*fetched, error) {
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, offset, fetchBytes
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.MaxWaitMillis = 1, int32(wait.Milliseconds())
	req.Topics = []kmsg.FetchRequestTopic{{Topic: t.Name, TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	if t.Committed {
		req.IsolationLevel = 1
	}
	answer, err := t.ask(ctx, t.Partitions[partition].Leader, req)
	if err != nil {
		return nil, err
	}
	resp := answer.(*kmsg.FetchResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, errors.Join(errors.New("the broker sent no records; a quota may be exceeded"), kerr.ErrorForCode(resp.ErrorCode))
	}
	return &resp.Topics[0].Partitions[0], nil
}

// limitRecords leaves the batches beyond a number of records for the next fetch. A few compressed kilobytes can hold millions.
func limitRecords(batches []byte, most int) ([]byte, error) {
	n, left := 0, most
	for b, rest, err := batch.Next(batches); err == nil; b, rest, err = batch.Next(rest) {
		if left -= max(0, int(b.RecordCount())); left >= 0 {
			n += len(b)
		} else if n > 0 {
			return batches[:n], nil
		} else {
			return nil, fmt.Errorf("the batch at offset %d has %d records, more than the %d that fit in the console's memory",
				b.BaseOffset(), b.RecordCount(), most)
		}
	}
	return batches, nil
}

type decompressor struct {
	limit int
	bytes int
	err   error
}

func (d *decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) (out []byte, _ error) {
	if d.bytes > expandedBytes {
		return nil, errors.New("the batch is left for the next fetch")
	}
	out, d.err = batch.Decompress(nil, batch.Codec(codec), src, d.limit)
	d.bytes += len(out)
	return out, d.err
}
