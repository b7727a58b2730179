//go:build compare && linux

package compare

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/batch"
)

// createTopics returns when every partition has responded.
func createTopics(t testing.TB, c *kgo.Client, partitions int32, names ...string) {
	admin := kadm.NewClient(c)
	admin.SetTimeoutMillis(120_000)
	for _, name := range names {
		_, err := admin.CreateTopic(t.Context(), partitions, 1, nil, name)
		must(t, err)
	}
	await(t, "the topics have leaders", func() bool {
		_, responded := ends(t, c, names...)
		return responded == int(partitions)*len(names)
	})
}

// ends returns the sum of the topics' high watermarks, and how many partitions have responded.
func ends(t testing.TB, c *kgo.Client, topics ...string) (sum int64, responded int) {
	listed, _ := kadm.NewClient(c).ListEndOffsets(t.Context(), topics...) // callers wait for the count
	listed.Each(func(o kadm.ListedOffset) {
		if o.Err == nil && o.Offset >= 0 {
			sum, responded = sum+o.Offset, responded+1
		}
	})
	return sum, responded
}

// event is about 1 KB of JSON, which lz4 compresses to a little over half.
func event(r *rand.Rand) []byte {
	v := fmt.Appendf(nil, `{"order":%d,"items":[`, r.Int64())
	for len(v) < 960 {
		v = fmt.Appendf(v, `{"article":"%016x%016x","quantity":%d,"price":%d},`,
			r.Uint64(), r.Uint64(), r.IntN(9), r.IntN(99999))
	}
	return append(v[:len(v)-1], "]}"...)
}

// fill writes size bytes of lz4 batches of 64 events, and returns the number of records. The
// batches repeat, so that the time goes into the measurement.
func fill(t testing.TB, c *kgo.Client, topic string, partitions int32, size int64) (records int64) {
	const perBatch = 64
	described, err := kadm.NewClient(c).ListTopics(t.Context(), topic)
	must(t, err)
	r, set := rand.New(rand.NewPCG(1, 2)), kmsg.ProduceRequestTopic{Topic: topic, TopicID: described[topic].ID}
	var perRequest int64
	for i := range partitions {
		w := batch.NewBuilder(batch.BuilderOptions{Codec: batch.LZ4, LeaderEpoch: -1})
		for range perBatch {
			must(t, w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: event(r)}))
		}
		b, err := w.Build()
		must(t, err)
		perRequest += int64(len(b))
		set.Partitions = append(set.Partitions, kmsg.ProduceRequestTopicPartition{Partition: i, Records: b})
	}
	const senders = 4
	each := (size + senders*perRequest - 1) / (senders * perRequest)
	var running sync.WaitGroup
	for range senders {
		running.Go(func() {
			for range each {
				req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{set}}
				if err := produce(t.Context(), c, req); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	running.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return senders * each * int64(partitions) * perBatch
}

func produce(ctx context.Context, c *kgo.Client, req *kmsg.ProduceRequest) error {
	resp, err := req.RequestWith(ctx, c.Broker(1))
	if err != nil {
		return err
	}
	for _, p := range resp.Topics[0].Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return err
		}
	}
	return nil
}

// lag writes 10,000 records of 200 bytes per second to the source. It returns the median and the
// 99th percentile of the time from a producer's call to a consumer of the mirror topic, after a
// warm-up.
func lag(t testing.TB, from, to, topic string, span time.Duration) (p50, p99 time.Duration) {
	const perSecond, warmUp = 10_000, 2 * time.Second
	syscall.Sync() // the backlog's writes are not part of this
	producer := connect(t, from, kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	consumer := connect(t, to, kgo.ConsumeTopics(topic))
	began, total := time.Now(), int((warmUp+span).Seconds()*perSecond)
	ctx, cancel := context.WithTimeout(t.Context(), span+2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		for sent := 0; sent < total && ctx.Err() == nil; time.Sleep(time.Millisecond) {
			for due := min(total, int(time.Since(began).Seconds()*perSecond)); sent < due; sent++ {
				value := make([]byte, 200)
				binary.BigEndian.PutUint64(value, uint64(time.Since(began)))
				producer.Produce(ctx, &kgo.Record{Value: value}, nil) // the consumer misses what fails
			}
		}
	})
	var lags []time.Duration
	for received := 0; received < total; {
		fetches := consumer.PollFetches(ctx)
		must(t, ctx.Err())
		now := time.Since(began)
		fetches.EachRecord(func(r *kgo.Record) {
			received++
			if time.Duration(binary.BigEndian.Uint64(r.Value)) > warmUp {
				lags = append(lags, now-time.Duration(binary.BigEndian.Uint64(r.Value)))
			}
		})
	}
	slices.Sort(lags)
	return lags[len(lags)/2], lags[len(lags)*99/100]
}
