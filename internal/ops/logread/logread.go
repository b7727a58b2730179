// Package logread reads partitions by offset, as a client. PartitionLeaders finds the partition
// leaders, a Reader sends them ListOffsets and Fetch requests, and Batches and Decoder iterate over
// the records of a response.
//
// A client library's consumer prefetches into memory that no budget accounts for, and silently
// skips gaps, markers and aborted records. The callers of this package must bound that memory or
// see what is skipped, so each call here is one request to a leader. Nothing is cached or retried:
// the caller decides how a request is sent, as which user, and how to handle a failure. The package
// works with any Kafka-compatible cluster.
package logread

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// PartitionLeaders asks the cluster for the partitions of a topic, and returns them as
// PartitionsFromMetadata does. A topic that is still being created has none, which is the error
// LEADER_NOT_AVAILABLE.
func PartitionLeaders(ctx context.Context, c ops.Client, topic string) ([]ops.LogRange, error) {
	topics, err := c.Topics(ctx, []string{topic}, true)
	if err != nil || len(topics) != 1 || len(topics[0].Partitions) == 0 {
		return nil, cmp.Or(err, error(kerr.LeaderNotAvailable))
	}
	return PartitionsFromMetadata(topics[0]), nil
}

// PartitionsFromMetadata returns the partitions of a topic with their leaders, and without Start
// and End.
func PartitionsFromMetadata(t kmsg.MetadataResponseTopic) (logs []ops.LogRange) {
	for _, p := range t.Partitions {
		tp := ops.TopicPartition{Topic: *t.Topic, Partition: p.Partition}
		logs = append(logs, ops.LogRange{TopicPartition: tp, ID: t.TopicID, Leader: p.Leader, Epoch: p.LeaderEpoch})
	}
	return logs
}

// PartitionFromImage returns a partition with its leader, and without Start and End. It is for a
// caller inside a broker, which has the topic from the metadata image.
func PartitionFromImage(t *metadata.Topic, partition int32) ops.LogRange {
	tp, p := ops.TopicPartition{Topic: t.Name, Partition: partition}, &t.Partitions[partition]
	return ops.LogRange{TopicPartition: tp, ID: t.ID, Leader: int32(p.Leader), Epoch: int32(p.LeaderEpoch)}
}

// Transport sends a request to a broker and returns the response.
type Transport func(ctx context.Context, broker int32, req kmsg.Request) (kmsg.Response, error)

// TransportWithoutRetries returns a Transport that sends each request through a client, without
// retries.
func TransportWithoutRetries(cl *kgo.Client) Transport {
	return func(ctx context.Context, broker int32, req kmsg.Request) (kmsg.Response, error) {
		return cl.Broker(int(broker)).Request(ctx, req)
	}
}

// TransportWithRetries is like TransportWithoutRetries, but lets the client repeat a request whose
// connection fails.
func TransportWithRetries(cl *kgo.Client) Transport {
	return func(ctx context.Context, broker int32, req kmsg.Request) (kmsg.Response, error) {
		return cl.Broker(int(broker)).RetriableRequest(ctx, req)
	}
}

// The request versions for a plain connection. This release and the previous one support them. A
// client library replaces them with the versions that it has negotiated.
const (
	FetchVersion       = 13
	listOffsetsVersion = 7
)

// Reader holds the options of the requests.
type Reader struct {
	Send      Transport
	Committed bool // the isolation level is read_committed
	// CheckEpoch makes a broker reject the request unless its leader epoch is the log's Epoch.
	CheckEpoch bool
	// MaxBytes bounds what a fetch returns of each partition. The first batch may exceed it.
	MaxBytes int32
	// Wait is how long a leader may hold a fetch that finds no records. Archived records need it
	// too: the first fetch for them only makes the leader load them from the object store.
	Wait time.Duration
}

func (r Reader) isolationLevel() int8 {
	if r.Committed {
		return 1
	}
	return 0
}

func (r Reader) epoch(log ops.LogRange) int32 {
	if r.CheckEpoch {
		return log.Epoch
	}
	return -1
}

func (r Reader) send(ctx context.Context, leader int32, req kmsg.Request) (kmsg.Response, error) {
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	return r.Send(ctx, leader, req)
}

// The timestamps that ask for a special offset.
const (
	LatestTimestamp        = -1 // the high watermark; with read_committed, the last stable offset
	EarliestTimestamp      = -2
	EarliestLocalTimestamp = -4 // the first offset on the leader's own disk; those before it are archived
)

// PartitionError is the reason why the offset of a partition is missing.
type PartitionError struct {
	Partition int32
	Err       error
}

func (e *PartitionError) Error() string { return fmt.Sprintf("partition %d: %v", e.Partition, e.Err) }

func (e *PartitionError) Unwrap() error { return e.Err }

// ListOffsets returns, by partition, the first offset at or after a timestamp, or -1 if no record
// is that new. The logs are of one topic, and each leader gets one request. Partitions that fail
// are left out, and the error is the *PartitionError of one of them.
func (r Reader) ListOffsets(ctx context.Context, logs []ops.LogRange, timestamp int64,
) (offsets map[int32]int64, failure error) {
	byLeader := map[int32][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, log := range logs {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp, p.CurrentLeaderEpoch = log.Partition, timestamp, r.epoch(log)
		byLeader[log.Leader] = append(byLeader[log.Leader], p)
	}
	offsets = map[int32]int64{}
	for leader, asked := range byLeader {
		req := kmsg.NewPtrListOffsetsRequest()
		req.Version, req.IsolationLevel = listOffsetsVersion, r.isolationLevel()
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: logs[0].Topic, Partitions: asked}}
		raw, err := r.send(ctx, leader, req)
		resp, _ := raw.(*kmsg.ListOffsetsResponse)
		if err != nil || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(asked) {
			failure = &PartitionError{asked[0].Partition, cmp.Or(err, operr.ErrMissingFromResponse)}
			continue
		}
		for _, p := range resp.Topics[0].Partitions {
			if p.ErrorCode != 0 {
				failure = &PartitionError{p.Partition, kerr.ErrorForCode(p.ErrorCode)}
			} else {
				offsets[p.Partition] = p.Offset
			}
		}
	}
	return offsets, failure
}

// ListOffset is ListOffsets for one partition. The error does not name the partition.
func (r Reader) ListOffset(ctx context.Context, log ops.LogRange, timestamp int64) (int64, error) {
	offsets, err := r.ListOffsets(ctx, []ops.LogRange{log}, timestamp)
	return offsets[log.Partition], errors.Unwrap(err)
}

// FetchPosition is the offset at which a fetch reads a partition.
type FetchPosition struct {
	ops.LogRange
	Offset int64
	// LastEpoch is the leader epoch of the record before Offset, or -1. If it is known, the leader
	// reports when its log has diverged from what the caller has read.
	LastEpoch int32
}

// PositionAt returns the position of an offset whose LastEpoch is unknown.
func PositionAt(log ops.LogRange, offset int64) FetchPosition { return FetchPosition{log, offset, -1} }

// FetchRequest builds the request for positions in different partitions of one leader. The
// positions of each topic must be adjacent.
func (r Reader) FetchRequest(positions []FetchPosition) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.IsolationLevel = FetchVersion, r.isolationLevel()
	req.MinBytes, req.MaxWaitMillis = 1, int32(r.Wait.Milliseconds())
	for i, at := range positions {
		if i == 0 || at.Topic != positions[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: at.Topic, TopicID: at.ID})
		}
		p, topic := kmsg.NewFetchRequestTopicPartition(), &req.Topics[len(req.Topics)-1]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = at.Partition, at.Offset, r.MaxBytes
		p.CurrentLeaderEpoch, p.LastFetchedEpoch = r.epoch(at.LogRange), at.LastEpoch
		topic.Partitions = append(topic.Partitions, p)
	}
	return req
}

// FetchResult is the part of a fetch response for one partition.
type FetchResult = kmsg.FetchResponseTopicPartition

// FetchAll sends the FetchRequest for some positions, and returns their results in the same order.
// A result is nil if the response omits its partition, and it may have an error code.
func (r Reader) FetchAll(ctx context.Context, positions []FetchPosition) ([]*FetchResult, error) {
	raw, err := r.send(ctx, positions[0].Leader, r.FetchRequest(positions))
	if err != nil {
		return nil, err
	}
	resp, all := raw.(*kmsg.FetchResponse), make([]*FetchResult, len(positions))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			i := slices.IndexFunc(positions, func(at FetchPosition) bool { // newer versions name topics by id
				return at.Partition == p.Partition && (at.Topic == t.Topic || t.Topic == "" && at.ID == t.TopicID)
			})
			if i >= 0 {
				all[i] = &p
			}
		}
	}
	return all, kerr.ErrorForCode(resp.ErrorCode)
}

// ErrPartitionOmitted means that a fetch response omits the partition, as the response to a throttled fetch
// does.
var ErrPartitionOmitted = errors.New("the broker returned no records; a quota may have been exceeded")

// Fetch reads one partition from an offset on. The partition's error code is returned as an error.
func (r Reader) Fetch(ctx context.Context, log ops.LogRange, offset int64) (*FetchResult, error) {
	all, err := r.FetchAll(ctx, []FetchPosition{PositionAt(log, offset)})
	if err != nil || all[0] == nil {
		return nil, cmp.Or(err, ErrPartitionOmitted)
	}
	return all[0], kerr.ErrorForCode(all[0].ErrorCode)
}
