package ops

import (
	"cmp"
	"context"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

// TrimResult is the outcome of DeleteRecords for one partition.
type TrimResult struct {
	Start int64 // the new log start offset
	Err   error
}

// DeleteRecords deletes the records before the offsets. Every partition has an outcome, even if a
// request failed and an error is returned.
func (c Client) DeleteRecords(ctx context.Context, before kadm.Offsets) (map[TopicPartition]TrimResult, error) {
	resp, err := RequestPartitionsInChunks(ctx, func(ctx context.Context, topics kadm.TopicsSet) (kadm.DeleteRecordsResponses, error) {
		chunk := kadm.Offsets{}
		for t := range topics {
			chunk[t] = before[t]
		}
		return c.Admin.DeleteRecords(ctx, chunk)
	}, before.TopicsSet())
	out := map[TopicPartition]TrimResult{}
	before.Each(func(o kadm.Offset) {
		r, found := resp.Lookup(o.Topic, o.Partition)
		out[TopicPartition{Topic: o.Topic, Partition: o.Partition}] = TrimResult{r.LowWatermark, operr.ItemError(found, r.Err, err)}
	})
	return out, err
}

// LogRangesForPosition is LogRanges for only those partitions of a topic that a position names, so
// that it succeeds even if another partition has no leader.
func (c Client) LogRangesForPosition(ctx context.Context, t kmsg.MetadataResponseTopic, p Position) (logs []LogRange, _ error) {
	if p.Kind != PositionPerPartition {
		return c.LogRanges(ctx, []string{*t.Topic}, kgo.ReadUncommitted())
	}
	const earliest, latest = -2, -1
	for _, m := range t.Partitions {
		if _, named := p.partitions[m.Partition]; !named {
			continue
		}
		g := LogRange{TopicPartition: TopicPartition{*t.Topic, m.Partition}, Leader: m.Leader, Epoch: m.LeaderEpoch}
		err := retryFailover(ctx, min(c.Timeout, FailoverTimeout), func() (err error) {
			if g.Start, err = c.listOffset(ctx, g.TopicPartition, earliest); err == nil {
				g.End, err = c.listOffset(ctx, g.TopicPartition, latest)
			}
			return err
		})
		if err != nil {
			return nil, operr.Wrap(g.String(), err)
		}
		logs = append(logs, g)
	}
	return logs, nil
}

func (c Client) listOffset(ctx context.Context, tp TopicPartition, timestamp int64) (int64, error) {
	req, p := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = tp.Partition, timestamp
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: tp.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil || len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return 0, cmp.Or(err, operr.ErrMissingFromResponse)
	}
	result := resp.Topics[0].Partitions[0]
	return result.Offset, operr.FromCode(result.ErrorCode, nil)
}
