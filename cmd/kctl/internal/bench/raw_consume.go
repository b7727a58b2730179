package bench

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

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/protocol/batch"
)

func (q consumerOptions) rawWorkers(ctx context.Context, l *admin.Client, shares [][]recordio.OffsetRange, m *meter,
) (workers []worker, _ error) {
	for _, share := range shares {
		leaders, err := leadersOf(ctx, l, share)
		if err != nil {
			return nil, err
		}
		for _, from := range leaders {
			workers = append(workers, func(ctx context.Context) error {
				return withRawConn(ctx, l, from.addr, func(w *rawConn) error {
					return q.repeatRead(ctx, m, func() error { return q.fetchRanges(w, l.Kafka, from, m) })
				})
			})
		}
	}
	return workers, nil
}

// fetchRanges fetches the offset ranges of one leader's partitions, one request at a time. The
// client limits is used only to read the configured fetch sizes.
func (q consumerOptions) fetchRanges(w *rawConn, limits *kgo.Client, from leader, m *meter) error {
	request := kmsg.NewPtrFetchRequest()
	request.MaxWaitMillis = int32(min(w.timeout/2, 500*time.Millisecond).Milliseconds())
	request.MinBytes, _ = limits.OptValue(kgo.FetchMinBytes).(int32)
	request.MaxBytes, _ = limits.OptValue(kgo.FetchMaxBytes).(int32)
	wanted := kmsg.NewFetchRequestTopicPartition()
	wanted.PartitionMaxBytes, _ = limits.OptValue(kgo.FetchMaxPartitionBytes).(int32)

	order, ranges := slices.Clone(from.ranges), map[int32]*recordio.OffsetRange{}
	var queue []*recordio.OffsetRange
	for i := range order {
		ranges[order[i].Log.Partition], queue = &order[i], append(queue, &order[i])
	}
	for progress := time.Now(); len(queue) > 0 && q.wantsMore(m.records.Load()); {
		topic := kmsg.FetchRequestTopic{Topic: from.topic, TopicID: from.topicID}
		for _, s := range queue {
			wanted.Partition, wanted.FetchOffset = s.Log.Partition, s.From
			topic.Partitions = append(topic.Partitions, wanted)
		}
		request.Topics = []kmsg.FetchRequestTopic{topic}
		resp := &kmsg.FetchResponse{}
		if err := cmp.Or(w.roundTrip(request, resp), kerr.ErrorForCode(resp.ErrorCode)); err != nil {
			return err
		}
		served := 0
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if s := ranges[p.Partition]; s != nil && (p.ErrorCode != 0 || len(p.RecordBatches) > 0) {
					if err := cmp.Or(kerr.ErrorForCode(p.ErrorCode), countBatches(p.RecordBatches, s, m)); err != nil {
						return fmt.Errorf("partition %d: %w", p.Partition, err)
					}
					served, progress = served+1, time.Now()
				}
			}
		}
		if s := queue[0]; s.End != recordio.NoEndOffset && time.Since(progress) > w.timeout {
			return fmt.Errorf("the leader of partition %d returned no records at offset %d", s.Log.Partition, s.From)
		}
		// The partitions at the end of a full response got no records, so they come first next
		// time.
		served %= len(queue)
		queue = slices.DeleteFunc(slices.Concat(queue[served:], queue[:served]),
			func(s *recordio.OffsetRange) bool { return s.From >= s.End })
	}
	return nil
}

// countBatches adds the records and bytes of the complete batches in data to the meter, and
// advances the start of the offset range s past them.
func countBatches(data []byte, s *recordio.OffsetRange, m *meter) error {
	var records, bytes int64
	for s.From < s.End {
		b, rest, err := batch.SplitFirst(data)
		if errors.Is(err, batch.ErrTruncated) {
			break
		} else if err != nil {
			return err
		}
		if !b.Control() {
			records, bytes = records+int64(b.RecordCount()), bytes+int64(len(b))
		}
		data, s.From = rest, b.NextOffset()
	}
	m.count(records, bytes)
	return nil
}
