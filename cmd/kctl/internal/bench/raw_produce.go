package bench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/batch"
)

// The defaults of Kafka's Java producer.
const (
	rawBatchSize   = 16 << 10
	rawRequestSize = 1 << 20
	rawInFlight    = 5
)

// rawLoad holds the load that all connections of a produce benchmark with --raw share.
type rawLoad struct {
	load
	m     *meter
	acks  int16
	batch batch.Batch
	sent  atomic.Int64 // records
}

func rawProducers(c *cli.Context, l *admin.Client, q load, m *meter) (workers []worker, err error) {
	r := &rawLoad{load: q, m: m, acks: -1}
	switch cmp.Or(c.String("acks"), l.Props.Values["acks"]) {
	case "0":
		return nil, exit.Usagef("--raw counts acknowledgements, so it requires --acks 1 or all")
	case "1":
		r.acks = 1
	}
	codec, _ := batch.ParseCodec(cmp.Or(c.String("compression"), l.Props.Values["compression.type"], "none"))
	if r.batch, err = prepareBatch(q.size, cmp.Or(q.batchSize, rawBatchSize), codec); err != nil {
		return nil, err
	}
	ranges, err := futureRanges(c.Context, l, q.topic)
	if err != nil {
		return nil, err
	}
	leaders, err := leadersOf(c.Context, l, ranges)
	if err != nil {
		return nil, err
	}
	for _, to := range slices.Repeat(leaders, q.clients) {
		perSecond := cmp.Or(q.limit.BytesPerSecond, q.limit.RecordsPerSecond*float64(q.size))
		limiter := recordio.NewRateLimiter(ops.Rate{BytesPerSecond: perSecond * float64(len(to.ranges)) / float64(len(ranges))})
		workers = append(workers, func(ctx context.Context) error {
			return withRawConn(c.Context, l, to.addr, func(w *rawConn) error { return r.run(ctx, w, to, limiter) })
		})
	}
	return workers, nil
}

// prepareBatch builds a batch of generated records. It has at least one record, and otherwise at
// most limit bytes before compression.
func prepareBatch(size, limit int64, codec batch.Codec) (batch.Batch, error) {
	const framing = 12 // maximum overhead of a record, in bytes
	values, err := recordio.NewRandomRecordGenerator(fmt.Sprint("size=", size))
	if err != nil {
		return nil, err
	}
	w, now := batch.NewBuilder(batch.BuilderOptions{Codec: codec, LeaderEpoch: -1}), time.Now().UnixMilli()
	for range max(1, (limit-batch.HeaderSize)/(size+framing)) {
		r, _ := values.Next()                                      // it never fails
		_ = w.Append(batch.Record{Timestamp: now, Value: r.Value}) // Build returns the error
	}
	return w.Build()
}

// encodedRequest is a produce request in wire format, with the number of records that it contains.
type encodedRequest struct {
	bytes   []byte
	records int64
}

// prepare encodes the produce requests for one leader. It spreads the leader's partitions evenly
// over as few requests as the size limit allows.
func (r *rawLoad) prepare(w *rawConn, to leader) (requests []encodedRequest, version int16) {
	divideUp := func(a, b int) int { return (a + b - 1) / b }
	n := divideUp(len(to.ranges), max(1, rawRequestSize/len(r.batch)))
	for ranges := range slices.Chunk(to.ranges, divideUp(len(to.ranges), n)) {
		topic := kmsg.ProduceRequestTopic{Topic: to.topic, TopicID: to.topicID}
		for _, s := range ranges {
			topic.Partitions = append(topic.Partitions,
				kmsg.ProduceRequestTopicPartition{Partition: s.Log.Partition, Records: r.batch})
		}
		q := &kmsg.ProduceRequest{
			Acks: r.acks, TimeoutMillis: int32(w.timeout.Milliseconds()), Topics: []kmsg.ProduceRequestTopic{topic},
		}
		requests = append(requests, encodedRequest{w.encode(q), int64(len(ranges)) * int64(r.batch.RecordCount())})
		version = q.Version
	}
	return requests, version
}

// inFlightRequest is a request that is awaiting its response.
type inFlightRequest struct {
	records int64
	sent    time.Time
}

// run sends produce requests until ctx ends, and then waits for the outstanding responses.
func (r *rawLoad) run(ctx context.Context, w *rawConn, to leader, limiter *recordio.RateLimiter) error {
	requests, version := r.prepare(w, to)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	slots, flights := make(chan struct{}, rawInFlight), make(chan inFlightRequest, rawInFlight)
	readErr := make(chan error, 1)
	go func() {
		defer cancel()
		readErr <- r.readResponses(w, version, flights, slots)
	}()
	var err error
	for i := 0; err == nil; i = (i + 1) % len(requests) {
		q := requests[i]
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
		}
		if ctx.Err() != nil || limiter.Wait(ctx, q.records*r.size) != nil ||
			r.records > 0 && r.sent.Add(q.records)-q.records >= r.records {
			break
		}
		flights <- inFlightRequest{q.records, time.Now()}
		err = w.send(q.bytes)
	}
	close(flights)
	return cmp.Or(<-readErr, err)
}

func (r *rawLoad) readResponses(w *rawConn, version int16, flights <-chan inFlightRequest, slots <-chan struct{}) error {
	for f := range flights {
		a := &kmsg.ProduceResponse{Version: version}
		if err := w.receive(a); err != nil {
			return err
		}
		for _, t := range a.Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					return fmt.Errorf("partition %d: %w", p.Partition, err)
				}
			}
		}
		r.countAcknowledged(r.m, f.records, f.sent)
		<-slots
	}
	return nil
}
