package brokertest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/karsttest"
)

// shareWorkers fills one partition and returns consumers that fetch ten records at a time.
func shareWorkers(t testing.TB, records, consumers int) (r *shareFixture, workers []*kgo.Client) {
	r = newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "jobs", "share.record.lock.duration.ms=60000")
	producer := r.client(kgo.ProducerBatchMaxBytes(16 << 10))
	for range records {
		producer.Produce(t.Context(), kgo.SliceRecord(make([]byte, 100)), nil)
	}
	r.want(producer.Flush(t.Context()), nil)
	r.want(r.reset(0), nil)
	for range consumers {
		workers = append(workers, r.client(kgo.ShareGroup(r.name), kgo.ConsumeTopics(r.name), kgo.FetchMaxWait(50*time.Millisecond),
			kgo.ShareMaxRecords(10), kgo.ShareMaxRecordsStrict()))
	}
	return r, workers
}

// drain lets the workers accept records until they have had n.
func drain(r *shareFixture, workers []*kgo.Client, n int, work func([]*kgo.Record)) {
	ctx, stop := context.WithTimeout(r.Context(), 2*time.Minute)
	defer stop()
	var done atomic.Int64
	var wg sync.WaitGroup
	for _, w := range workers {
		wg.Go(func() {
			for ctx.Err() == nil {
				records := w.PollFetches(ctx).Records()
				work(records)
				w.MarkAcks(kgo.AckAccept, records...)
				if done.Add(int64(len(records))) >= int64(n) {
					stop()
				}
			}
		})
	}
	wg.Wait()
	r.want(done.Load(), n)
}

func TestShareConsumersProcessOnePartitionConcurrently(t *testing.T) {
	const records = 3000
	r, workers := shareWorkers(t, records, 16)
	var deliveries [records]atomic.Int32
	count := func(records []*kgo.Record) {
		for _, record := range records {
			deliveries[record.Offset].Add(1)
		}
	}
	for _, w := range workers { // each holds records before any acknowledges
		count(r.poll(w, 10))
	}
	drain(r, workers, records-10*len(workers), count)
	for i := range deliveries {
		r.want(deliveries[i].Load(), 1)
	}
	r.await("3000+0", r.position)
}

// BenchmarkShareConsumers shows how one partition scales with consumers whose jobs take a millisecond each.
func BenchmarkShareConsumers(b *testing.B) {
	for _, consumers := range []int{1, 4, 16, 64} {
		b.Run(fmt.Sprint(consumers), func(b *testing.B) {
			r, workers := shareWorkers(b, b.N, consumers)
			b.ResetTimer()
			drain(r, workers, b.N, func(records []*kgo.Record) { time.Sleep(time.Duration(len(records)) * time.Millisecond) })
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "records/s")
		})
	}
}
