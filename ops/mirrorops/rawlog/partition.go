package rawlog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/batch"
)

const pageBytes = 1 << 20

// Partition is a Log in a cluster. Each call follows changes of leader for up to the client's
// timeout. It is not safe for concurrent use.
type Partition struct {
	ops.TopicPartition
	TopicID [16]byte // zero before Kafka 2.8
	Epoch   int32    // of the leader, at the last lookup; -1: the cluster reports none

	client   ops.Client
	leader   int32 // -1: to be looked up
	minEpoch int32
}

// open returns the partitions of a topic, in order, and its settings.
func open(ctx context.Context, c ops.Client, topic string) (out []*Partition, _ map[string]ops.ConfigRow, err error) {
	var t kmsg.MetadataResponseTopic
	err = Retry(ctx, c, func(ctx context.Context) (err error) {
		t, err = describe(ctx, c, topic)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	for _, p := range t.Partitions {
		at := ops.TopicPartition{Topic: topic, Partition: p.Partition}
		out = append(out, &Partition{
			TopicPartition: at, TopicID: t.TopicID, Epoch: p.LeaderEpoch, client: c, leader: p.Leader, minEpoch: -1,
		})
	}
	settings, err := settingsOf(ctx, c, topic)
	return out, settings, err
}

func describe(ctx context.Context, c ops.Client, topic string) (kmsg.MetadataResponseTopic, error) {
	topics, err := c.Topics(ctx, []string{topic}, true)
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return kmsg.MetadataResponseTopic{}, &fault.Error{Kind: fault.NotFound, Text: "topic " + topic + " does not exist"}
	case err != nil:
		return kmsg.MetadataResponseTopic{}, err
	case len(topics) != 1 || len(topics[0].Partitions) == 0:
		return kmsg.MetadataResponseTopic{}, kerr.LeaderNotAvailable
	}
	return topics[0], nil
}

// Retry repeats a request that a change of leader or a lost broker fails, for up to the client's
// timeout. It returns the last cause, not the timeout.
func Retry(ctx context.Context, c ops.Client, ask func(context.Context) error) error {
	return ops.Retry{Retriable: passing, Pause: 50 * time.Millisecond, Timeout: c.Timeout}.Do(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		return ask(ctx)
	})
}

// passing reports whether another attempt may succeed. A broker that is killed fails requests in
// many ways, so every error passes that is not a broker's or our own verdict.
func passing(err error) bool {
	if k, ok := errors.AsType[*kerr.Error](err); ok {
		return k.Retriable || k == kerr.BrokerNotAvailable
	}
	f, ok := errors.AsType[*fault.Error](err)
	return (!ok || f.Kind == 0) && !fault.IsDenied(err)
}

// Demand makes later calls wait for a leader of at least this epoch.
func (p *Partition) Demand(epoch int32) {
	p.minEpoch = epoch
	if p.Epoch < epoch {
		p.leader = -1
	}
}

// atLeader runs ask with the partition's leader.
func (p *Partition) atLeader(ctx context.Context, ask func(context.Context, *kgo.Broker) error) error {
	return Retry(ctx, p.client, func(ctx context.Context) error {
		if p.leader < 0 {
			t, err := describe(ctx, p.client, p.Topic)
			switch {
			case err != nil:
				return err
			case t.TopicID != p.TopicID:
				return &fault.Error{Kind: fault.Conflict, Text: "topic " + p.Topic + " was deleted and created again"}
			case int(p.Partition) >= len(t.Partitions):
				return kerr.UnknownTopicOrPartition
			}
			now := t.Partitions[p.Partition]
			if now.Leader < 0 || now.LeaderEpoch < p.minEpoch {
				return kerr.LeaderNotAvailable
			}
			p.leader, p.Epoch = now.Leader, now.LeaderEpoch
		}
		err := ask(ctx, p.client.Kafka.Broker(int(p.leader)))
		if err != nil {
			p.leader = -1
		}
		return err
	})
}

// The times that ListOffsets takes for the two ends of a log.
const latest, earliest = -1, -2

// Bounds is part of Log.
func (p *Partition) Bounds(ctx context.Context) (b Bounds, err error) {
	err = p.atLeader(ctx, func(ctx context.Context, leader *kgo.Broker) (err error) {
		if b.Start, err = p.list(ctx, leader, earliest, 0); err != nil {
			return err
		}
		if b.Stable, err = p.list(ctx, leader, latest, 1); err != nil {
			return err
		}
		b.End, err = p.list(ctx, leader, latest, 0)
		return err
	})
	return b, err
}

func (p *Partition) list(ctx context.Context, leader *kgo.Broker, at int64, isolation int8) (int64, error) {
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = p.Partition, at, p.Epoch
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = isolation
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: p.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{rp}}}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, fault.ErrNoAnswer
	}
	answer := resp.Topics[0].Partitions[0]
	return answer.Offset, kerr.ErrorForCode(answer.ErrorCode)
}

// EndOfEpoch returns the first offset that was written in a later leader epoch, or -1 if the leader
// does not know (KIP-101).
func (p *Partition) EndOfEpoch(ctx context.Context, epoch int32) (end int64, err error) {
	rp := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	rp.Partition, rp.LeaderEpoch = p.Partition, epoch
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: p.Topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{rp}},
	}
	err = p.atLeader(ctx, func(ctx context.Context, leader *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return fault.ErrNoAnswer
		}
		end = resp.Topics[0].Partitions[0].EndOffset
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return end, err
}

// Fetch is part of Log.
func (p *Partition) Fetch(ctx context.Context, offset int64) (page Page, err error) {
	err = p.atLeader(ctx, func(ctx context.Context, leader *kgo.Broker) (err error) {
		if page, err = p.fetch(ctx, leader, offset); !errors.Is(err, kerr.OffsetOutOfRange) {
			return err
		}
		if page.Start, err = p.list(ctx, leader, earliest, 0); err == nil && page.Start <= offset {
			return fmt.Errorf("the log now ends before offset %d", offset)
		}
		return err
	})
	return page, err
}

func (p *Partition) fetch(ctx context.Context, leader *kgo.Broker, offset int64) (Page, error) {
	rp := kmsg.NewFetchRequestTopicPartition()
	rp.Partition, rp.FetchOffset, rp.PartitionMaxBytes, rp.CurrentLeaderEpoch = p.Partition, offset, pageBytes, p.Epoch
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel, req.MinBytes, req.MaxBytes, req.MaxWaitMillis, req.SessionEpoch = 1, 1, pageBytes, 500, -1
	req.Topics = []kmsg.FetchRequestTopic{
		{Topic: p.Topic, TopicID: p.TopicID, Partitions: []kmsg.FetchRequestTopicPartition{rp}},
	}
	resp, err := req.RequestWith(ctx, leader)
	switch {
	case err != nil:
		return Page{}, err
	case resp.ErrorCode != 0:
		return Page{}, kerr.ErrorForCode(resp.ErrorCode)
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1: // as under a quota
		return Page{}, fault.ErrNoAnswer
	}
	answer := resp.Topics[0].Partitions[0]
	if answer.ErrorCode != 0 {
		return Page{}, kerr.ErrorForCode(answer.ErrorCode)
	}
	if firstBatch(answer.RecordBatches) == nil {
		return Page{}, fmt.Errorf("the broker sends nothing for offset %d", offset)
	}
	page := Page{Start: answer.LogStartOffset, Batches: answer.RecordBatches, Aborted: map[int64][]int64{}}
	for _, a := range answer.AbortedTransactions {
		page.Aborted[a.ProducerID] = append(page.Aborted[a.ProducerID], a.FirstOffset)
	}
	for _, firsts := range page.Aborted {
		slices.Sort(firsts)
	}
	return page, nil
}

// Append writes the batch of an idempotent producer with acks=all, and returns its base offset.
// It also retries MESSAGE_TOO_LARGE, because a leader applies a raised limit a moment after it
// shows it.
func (p *Partition) Append(ctx context.Context, b batch.Batch) (base int64, err error) {
	tooLarge := func(err error) bool { return errors.Is(err, kerr.MessageTooLarge) }
	retry := ops.Retry{Retriable: tooLarge, Pause: 200 * time.Millisecond, Timeout: p.client.Timeout}
	err = retry.Do(ctx, func() error {
		return p.atLeader(ctx, func(ctx context.Context, leader *kgo.Broker) (err error) {
			base, err = p.produce(ctx, leader, b)
			return err
		})
	})
	return base, err
}

func (p *Partition) produce(ctx context.Context, leader *kgo.Broker, b batch.Batch) (int64, error) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 10_000
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: p.Topic, TopicID: p.TopicID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: p.Partition, Records: b}},
	}}
	resp, err := req.RequestWith(ctx, leader)
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, fault.ErrNoAnswer
	}
	answer := resp.Topics[0].Partitions[0]
	return answer.BaseOffset, fault.Kafka(answer.ErrorCode, answer.ErrorMessage)
}
