// Package records reads pages of a topic's records in either direction, within limits of time and bytes.
package records

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

// The special timestamps of Topic.Offsets.
const (
	End   = -1
	Start = -2

	localStart = -4
)

const (
	fetchBytes    = 1 << 20
	maxBatchBytes = 128 << 20
	brokerTimeout = 5 * time.Second
	archiveWait   = 4 * time.Second
)

// Topic reads from the leaders of a topic's partitions.
type Topic struct {
	*metadata.Topic
	Client    *kgo.Client
	Direct    *Direct // fetches in the client's place, if set
	Only      int32   // a partition, or -1 for all
	Committed bool    // read_committed
	// MaxBatchBytes bounds the memory of one decompressed batch; 0 and larger values mean 128 MiB.
	MaxBatchBytes int
	// Wants chooses records by key, value and headers, which it must not keep; nil: all records.
	Wants func(*kgo.Record) bool
	// Excludes, if set, rules out a record that Wants would refuse, by its key and stored headers.
	Excludes func(key, headers []byte) bool
}

func (t Topic) ask(ctx context.Context, leader metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if leader == metadata.NoBroker {
		return nil, kerr.LeaderNotAvailable
	}
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	if fetch, ok := req.(*kmsg.FetchRequest); ok && t.Direct != nil {
		return t.Direct.fetch(ctx, leader, fetch)
	}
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

// Fetch reads from the start of a range. It waits only for archived records.
func (t Topic) Fetch(ctx context.Context, partition int32, r Range) (Chunk, error) {
	// Only an answer to read_committed lists the aborted transactions.
	from := t
	from.Committed = true
	raw, err := from.fetch(ctx, partition, r.From, 0)
	if err == nil && isEmpty(raw) && r.From >= raw.LastStableOffset && !t.Committed {
		stable := raw.LastStableOffset
		from.Committed = false
		if raw, err = from.fetch(ctx, partition, r.From, 0); err == nil {
			raw.LastStableOffset = stable // a transaction that ended meanwhile may have been aborted
		}
	}
	if err == nil && isEmpty(raw) && r.From < raw.HighWatermark {
		raw, err = from.fetchArchived(ctx, raw, r.From)
	}
	if err == nil {
		err = kerr.ErrorForCode(raw.ErrorCode)
	}
	if err != nil {
		return Chunk{Next: r.From}, err
	}
	return t.sift(raw, r)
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
