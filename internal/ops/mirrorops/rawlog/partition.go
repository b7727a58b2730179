package rawlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/batch"
)

const pageBytes = 1 << 20

// Partition is a Log in a cluster. Each call follows changes of leader for up to the client's
// timeout. It is not safe for concurrent use.
type Partition struct {
	// LogRange holds the result of the last metadata lookup, without Start and End. Leader is
	// -1 when the next call must look it up. Epoch is -1 if the cluster reports none, and ID is
	// zero before Kafka 2.8.
	ops.LogRange

	client   ops.Client
	minEpoch int32
}

// open returns the partitions of a topic, in order, and its settings.
func open(ctx context.Context, c ops.Client, topic string) (out []*Partition, _ map[string]ops.ConfigRow, err error) {
	var logs []ops.LogRange
	err = Retry(ctx, c, func(ctx context.Context) (err error) {
		logs, err = leaders(ctx, c, topic)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	for _, log := range logs {
		out = append(out, &Partition{LogRange: log, client: c, minEpoch: -1})
	}
	settings := map[string]ops.ConfigRow{}
	return out, settings, Retry(ctx, c, func(ctx context.Context) error {
		rows, err := c.ConfigRows(ctx, ops.TopicResource(topic), nil)
		for _, r := range rows {
			settings[r.Key] = r
		}
		return err
	})
}

// leaders is logread.PartitionLeaders, with an error for a missing topic that Retry does not
// repeat.
func leaders(ctx context.Context, c ops.Client, topic string) ([]ops.LogRange, error) {
	logs, err := logread.PartitionLeaders(ctx, c, topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		err = &operr.Error{Kind: operr.KindNotFound, Text: "topic " + topic + " does not exist"}
	}
	return logs, err
}

// Retry repeats a request that fails because of a leader change or a lost broker, for up to the
// client's timeout. It returns the request's last error, and not a timeout error.
func Retry(ctx context.Context, c ops.Client, ask func(context.Context) error) error {
	return ops.Retry{Retriable: isRetriable, Backoff: 50 * time.Millisecond, Timeout: c.Timeout}.Do(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		return ask(ctx)
	})
}

// isRetriable reports whether another attempt may succeed. A killed broker fails requests in many
// ways, so every error is retriable unless a broker or this program has classified it as final.
func isRetriable(err error) bool {
	if operr.IsUnsupported(err) {
		return false
	}
	if k, ok := errors.AsType[*kerr.Error](err); ok {
		return k.Retriable || k == kerr.BrokerNotAvailable
	}
	f, ok := errors.AsType[*operr.Error](err)
	return (!ok || f.Kind == 0) && !operr.IsDenied(err)
}

// RequireLeaderEpoch makes later calls wait for a leader whose leader epoch is at least the given
// one.
func (p *Partition) RequireLeaderEpoch(epoch int32) {
	p.minEpoch = epoch
	if p.Epoch < epoch {
		p.Leader = -1
	}
}

// atLeader runs ask once the partition's leader is known. After a failure it looks the leader up
// again, and repeats ask.
func (p *Partition) atLeader(ctx context.Context, ask func(context.Context) error) error {
	return Retry(ctx, p.client, func(ctx context.Context) error {
		if p.Leader < 0 {
			logs, err := leaders(ctx, p.client, p.Topic)
			switch {
			case err != nil:
				return err
			case logs[0].ID != p.ID:
				return &operr.Error{Kind: operr.KindConflict, Text: "topic " + p.Topic + " was deleted and recreated"}
			case int(p.Partition) >= len(logs):
				return kerr.UnknownTopicOrPartition
			}
			now := logs[p.Partition]
			if now.Leader < 0 || now.Epoch < p.minEpoch {
				return kerr.LeaderNotAvailable
			}
			p.LogRange = now
		}
		err := ask(ctx)
		if err != nil {
			p.Leader = -1
		}
		return err
	})
}

func (p *Partition) reader(committed bool) logread.Reader {
	return logread.Reader{
		Send: logread.TransportWithoutRetries(p.client.Kafka), Committed: committed, CheckEpoch: true,
		MaxBytes: pageBytes, Wait: 500 * time.Millisecond,
	}
}

// Bounds is part of Log.
func (p *Partition) Bounds(ctx context.Context) (b Bounds, err error) {
	err = p.atLeader(ctx, func(ctx context.Context) (err error) {
		if b.Start, err = p.reader(false).ListOffset(ctx, p.LogRange, logread.EarliestTimestamp); err != nil {
			return err
		}
		if b.Stable, err = p.reader(true).ListOffset(ctx, p.LogRange, logread.LatestTimestamp); err != nil {
			return err
		}
		b.End, err = p.reader(false).ListOffset(ctx, p.LogRange, logread.LatestTimestamp)
		return err
	})
	return b, err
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
	err = p.atLeader(ctx, func(ctx context.Context) error {
		resp, err := req.RequestWith(ctx, p.client.Kafka.Broker(int(p.Leader)))
		if err != nil {
			return err
		}
		if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
			return operr.ErrMissingFromResponse
		}
		end = resp.Topics[0].Partitions[0].EndOffset
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return end, err
}

// Fetch is part of Log.
func (p *Partition) Fetch(ctx context.Context, offset int64) (page FetchedPage, err error) {
	err = p.atLeader(ctx, func(ctx context.Context) error {
		f, err := p.reader(true).Fetch(ctx, p.LogRange, offset)
		switch {
		case errors.Is(err, kerr.OffsetOutOfRange):
			page.Start, err = p.reader(false).ListOffset(ctx, p.LogRange, logread.EarliestTimestamp)
			if err == nil && page.Start <= offset {
				return fmt.Errorf("the log was truncated, and now ends before offset %d", offset)
			}
		case err == nil && firstBatch(f.RecordBatches) == nil:
			return fmt.Errorf("the broker returned no records at offset %d", offset)
		case err == nil:
			page = FetchedPage{Start: f.LogStartOffset, Batches: f.RecordBatches, Filter: logread.AbortedTxnFilter(f)}
		}
		return err
	})
	return page, err
}

// Append writes the batch of an idempotent producer with acks=all, and returns its base offset. It
// also retries MESSAGE_TOO_LARGE, because a leader applies a raised limit shortly after it reports
// the new value.
func (p *Partition) Append(ctx context.Context, b batch.Batch) (base int64, err error) {
	tooLarge := func(err error) bool { return errors.Is(err, kerr.MessageTooLarge) }
	retry := ops.Retry{Retriable: tooLarge, Backoff: 200 * time.Millisecond, Timeout: p.client.Timeout}
	err = retry.Do(ctx, func() error {
		return p.atLeader(ctx, func(ctx context.Context) (err error) {
			base, err = p.produce(ctx, b)
			return err
		})
	})
	return base, err
}

func (p *Partition) produce(ctx context.Context, b batch.Batch) (int64, error) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 10_000
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: p.Topic, TopicID: p.ID,
		Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: p.Partition, Records: b}},
	}}
	resp, err := req.RequestWith(ctx, p.client.Kafka.Broker(int(p.Leader)))
	if err != nil {
		return 0, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, operr.ErrMissingFromResponse
	}
	result := resp.Topics[0].Partitions[0]
	return result.BaseOffset, operr.FromCode(result.ErrorCode, result.ErrorMessage)
}
