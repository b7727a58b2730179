package logread

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/batch"
)

func logOf(topic string, partition, leader int32) ops.LogRange {
	tp := ops.TopicPartition{Topic: topic, Partition: partition}
	return ops.LogRange{TopicPartition: tp, ID: [16]byte{topic[0]}, Leader: leader, Epoch: 7}
}

func TestOffsetsQueriesEachLeaderOnceAndReturnsPartialResults(t *testing.T) {
	requests := 0
	r := Reader{Committed: true, CheckEpoch: true}
	r.Send = func(_ context.Context, leader int32, req kmsg.Request) (kmsg.Response, error) {
		requests++
		q, topic := req.(*kmsg.ListOffsetsRequest), kmsg.ListOffsetsResponseTopic{}
		for _, p := range q.Topics[0].Partitions {
			if q.IsolationLevel != 1 || p.CurrentLeaderEpoch != 7 || p.Timestamp != LatestTimestamp {
				t.Errorf("the request is %+v", q)
			}
			raw := kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Offset: int64(leader)}
			if p.Partition == 3 {
				raw.ErrorCode = kerr.OffsetNotAvailable.Code
			}
			topic.Partitions = append(topic.Partitions, raw)
		}
		return &kmsg.ListOffsetsResponse{Topics: []kmsg.ListOffsetsResponseTopic{topic}}, nil
	}
	logs := []ops.LogRange{logOf("t", 0, 1), logOf("t", 1, 2), logOf("t", 2, 1), logOf("t", 3, 2)}
	offsets, err := r.ListOffsets(t.Context(), logs, LatestTimestamp)
	failed, ok := errors.AsType[*PartitionError](err)
	if fmt.Sprint(offsets) != "map[0:1 1:2 2:1]" || requests != 2 || !ok || failed.Partition != 3 {
		t.Errorf("%v in %d requests, %v", offsets, requests, err)
	}
	_, err = r.ListOffset(t.Context(), logOf("t", 0, -1), LatestTimestamp)
	if !errors.Is(err, kerr.LeaderNotAvailable) || requests != 2 {
		t.Errorf("without a leader: %v", err)
	}
}

func TestFetchAllMatchesResponsesByTopicNameOrID(t *testing.T) {
	for _, byID := range []bool{false, true} {
		// The broker responds in reverse order, and omits partition 1 of every topic.
		r := Reader{Send: func(_ context.Context, _ int32, req kmsg.Request) (kmsg.Response, error) {
			resp := &kmsg.FetchResponse{}
			for _, asked := range slices.Backward(req.(*kmsg.FetchRequest).Topics) {
				topic := kmsg.FetchResponseTopic{Topic: asked.Topic}
				if byID {
					topic = kmsg.FetchResponseTopic{TopicID: asked.TopicID}
				}
				for _, p := range asked.Partitions {
					if p.Partition != 1 && p.CurrentLeaderEpoch == -1 && p.LastFetchedEpoch == -1 {
						topic.Partitions = append(topic.Partitions, FetchResult{HighWatermark: p.FetchOffset})
					}
				}
				resp.Topics = append(resp.Topics, topic)
			}
			return resp, nil
		}}
		positions := []FetchPosition{PositionAt(logOf("a", 0, 1), 10), PositionAt(logOf("a", 1, 1), 20), PositionAt(logOf("b", 0, 1), 30)}
		all, err := r.FetchAll(t.Context(), positions)
		if err != nil || all[0].HighWatermark != 10 || all[1] != nil || all[2].HighWatermark != 30 {
			t.Errorf("by id %t: %+v, %v", byID, all, err)
		}
		if _, err := r.Fetch(t.Context(), logOf("a", 1, 1), 0); !errors.Is(err, ErrPartitionOmitted) {
			t.Errorf("by id %t: %v", byID, err)
		}
	}
}

func TestBatchesIgnoresATruncatedBatchAndReportsACorruptOne(t *testing.T) {
	w := batch.NewBuilder(batch.BuilderOptions{})
	for range 3 {
		_ = w.Append(batch.Record{Value: []byte("value")}) // Build repeats the error
	}
	whole, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	corrupt := slices.Clone(whole)
	corrupt[len(corrupt)-2]++
	for want, tail := range map[string]batch.Batch{"[1 2]": whole[:len(whole)-1], "[1 2 error]": corrupt} {
		var got []any
		d := NewDecoder(ops.TopicPartition{}, 0)
		for b, err := range Batches(&FetchResult{RecordBatches: slices.Concat(whole, tail)}) {
			if err != nil {
				got = append(got, "error")
				continue
			}
			for r := range d.Records(b, 1) {
				got = append(got, r.Offset)
			}
		}
		if fmt.Sprint(got) != want || d.Err() != nil {
			t.Errorf("%v, want %s; %v", got, want, d.Err())
		}
	}
}
