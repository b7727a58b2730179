package rest

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	writeTimeout  = 30 * time.Second
	commitWait    = 5 * time.Second // how long a leader may wait for its followers in one attempt
	maxRecords    = 200_000
	maxChunkBytes = 1 << 20
	// recordOverhead and headerOverhead bound the lengths and deltas in a batch.
	recordOverhead, headerOverhead = 36, 10
	maxSequences                   = 1024
)

// producer is the id, epoch and sequence numbers of an idempotent producer, so that a retry writes
// no duplicate. One write at a time uses it.
type producer struct {
	id    int64
	epoch int16
	next  map[sequenceKey]int32
	sent  int // records in this epoch
}

type sequenceKey struct {
	topic     [16]byte
	partition int32
}

func (c *call) takeProducer() (p *producer, err error) {
	if p, ok := c.s.producers.take(struct{}{}); ok {
		return p, nil
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = 4
	err = c.retry(func() error {
		resp, err := callBroker[*kmsg.InitProducerIDResponse](c, c.s.o.ID, req)
		if err != nil {
			return err
		}
		p = &producer{id: resp.ProducerID, epoch: resp.ProducerEpoch, next: map[sequenceKey]int32{}}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	return p, err
}

// write holds the records of one HTTP request. They are put into batches as they are added, and no
// batch is sent before all records are added.
type write struct {
	c        *call
	topic    *metadata.Topic
	producer *producer
	keyless  int32
	// independent makes the other records of a partition be written even after a record that can
	// never be written.
	independent bool

	records []recordRef        // in the order of the input
	chunks  map[int32][]*chunk // by partition, the batches that have no outcome yet
	bytes   int
	failed  bool
}

// chunk is one batch of a write, with the outcome of sending it.
type chunk struct {
	builder *batch.Builder
	batch   batch.Batch
	bytes   int
	records []int32 // indexes of the batch's records in write.records

	maybeWritten bool  // an earlier attempt may have written the batch
	err          error // of the last attempt
	offset       int64
	appendTime   int64 // -1: the records keep their timestamps
	recordErrors map[int32]string
}

// recordRef locates a record: its batch, and its index in that batch.
type recordRef struct {
	chunk            *chunk
	partition, index int32
}

// newWrite takes a producer for a write. The caller must call close, which gives the producer back.
func newWrite(c *call, t *metadata.Topic) (*write, error) {
	if im := c.s.o.Image(); im != c.batchImage {
		layers := c.s.o.Layers(im, t.Name)
		c.confluent = layers.BrokerBool(config.ConfluentJSONKey)
		settings, err := config.ParseTopic(layers)
		if err != nil {
			return nil, err
		}
		c.batchImage, c.batchBytes = im, int(min(maxChunkBytes, settings.Records.MaxBatchBytes, settings.Segment.Bytes))
	}
	p, err := c.takeProducer()
	if err != nil {
		return nil, err
	}
	w := &write{c: c, topic: t, producer: p, chunks: map[int32][]*chunk{}}
	for range t.Partitions {
		w.keyless = int32(c.s.keyless.Add(1) % uint32(len(t.Partitions)))
		if t.Partitions[w.keyless].Leader != metadata.NoBroker {
			break
		}
	}
	return w, nil
}

// close returns the producer to the pool. After a failure the producer's sequences have gaps, so it
// begins a new epoch (KIP-360), in which they start at 0.
func (w *write) close() {
	p := w.producer
	if w.failed || len(w.chunks) > 0 || len(p.next) > maxSequences || p.sent > math.MaxInt32/2 {
		p.epoch, p.sent = p.epoch+1, 0
		clear(p.next)
	}
	if p.epoch < math.MaxInt16-1 {
		w.c.s.producers.put(struct{}{}, p)
	}
}

// add copies a record. Its partition may be -1, and its timestamp zero.
func (w *write) add(r *kgo.Record) error {
	partition := r.Partition
	switch {
	case partition == -1 && r.Key == nil:
		partition = w.keyless
	case partition == -1:
		partition = int32(w.c.s.keyed.Partition(r, len(w.topic.Partitions)))
	case partition < 0 || int(partition) >= len(w.topic.Partitions):
		return noPartition(w.topic, partition)
	}
	if r.Timestamp.IsZero() {
		r.Timestamp = time.Now()
	} else {
		recordops.WarnOfWrongTimestampUnit(r.Timestamp, w.c.warn)
	}
	record := batch.Record{Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value}
	size := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, batch.Header{Key: []byte(h.Key), Value: h.Value})
		size += headerOverhead + len(h.Key) + len(h.Value)
	}
	if w.bytes += size; len(w.records) == maxRecords || w.bytes > 2*maxBodyBytes {
		return apiErrorf(http.StatusRequestEntityTooLarge,
			"a request can contain at most %d records, with an encoded size of at most 16 MiB in total", maxRecords)
	}
	ch := w.chunkFor(partition, size)
	w.records = append(w.records, recordRef{partition: partition})
	w.producer.sent++
	ch.bytes += size
	return w.put(ch, int32(len(w.records)-1), record)
}

// discard drops the records that have been added. It must not be called after send.
func (w *write) discard() {
	w.records, w.bytes = nil, 0
	clear(w.chunks)
}

// put adds a record to a batch. The parameter place is the record's index in w.records.
func (w *write) put(ch *chunk, place int32, record batch.Record) error {
	w.records[place].chunk, w.records[place].index = ch, int32(len(ch.records))
	ch.records = append(ch.records, place)
	return ch.builder.Append(record)
}

func noPartition(t *metadata.Topic, partition int32) error {
	e := apiErrorf(http.StatusNotFound, "topic %s only has partitions 0 to %d; partition %d does not exist",
		t.Name, len(t.Partitions)-1, partition)
	e.kafka, e.code = kerr.UnknownTopicOrPartition, codeNoPartition
	return e
}

func (w *write) chunkFor(partition int32, size int) *chunk {
	if all := w.chunks[partition]; len(all) > 0 && all[len(all)-1].bytes+size <= w.c.batchBytes {
		return all[len(all)-1]
	}
	ch := w.newChunk()
	w.chunks[partition] = append(w.chunks[partition], ch)
	return ch
}

func (w *write) newChunk() *chunk {
	return &chunk{bytes: batch.HeaderSize, builder: batch.NewBuilder(batch.BuilderOptions{
		LeaderEpoch: -1, HasProducer: true, ProducerID: w.producer.id, ProducerEpoch: w.producer.epoch,
	})}
}

// buildFirst builds a partition's first batch. Its base sequence is not known earlier, because a
// rejected batch consumes no sequence numbers.
func (w *write) buildFirst(partition int32) (err error) {
	ch := w.chunks[partition][0]
	if ch.batch, err = ch.builder.Build(); err == nil {
		ch.batch.SetBaseSequence(w.producer.next[sequenceKey{w.topic.ID, partition}])
	}
	ch.builder = nil
	return err
}

// advance removes a partition's first batch, and puts others in its place.
func (w *write) advance(partition int32, others ...*chunk) error {
	if w.chunks[partition] = slices.Insert(w.chunks[partition][1:], 0, others...); len(w.chunks[partition]) > 0 {
		return w.buildFirst(partition)
	}
	delete(w.chunks, partition)
	return nil
}

// send produces all batches, and records the outcome of each. It sends one batch of every partition
// at a time.
func (w *write) send() (err error) {
	for partition := range w.chunks {
		if err := w.buildFirst(partition); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(w.c.ctx, writeTimeout)
	defer cancel()
	for begun := time.Now(); len(w.chunks) > 0; {
		w.sendNextBatches(ctx)
		retries := false
		for partition, all := range w.chunks {
			ch := all[0]
			mayRetry := ctx.Err() == nil && (ch.maybeWritten || time.Since(begun) < ops.FailoverTimeout)
			switch {
			case ch.err == nil:
				w.producer.next[sequenceKey{w.topic.ID, partition}] += ch.batch.RecordCount()
				err = w.advance(partition)
			case w.independent && ch.failedOnBadRecords():
				err = w.retryWithoutRejected(partition)
			case retriable(ch.err) && mayRetry:
				retries = true
			default:
				w.failPartition(partition)
			}
			if err != nil {
				return err
			}
		}
		if retries {
			timeutil.Sleep(ctx.Done(), retryBackoff)
		}
	}
	return nil
}

// failPartition fails a partition's remaining batches, so that no later record is written after an
// earlier one has failed.
func (w *write) failPartition(partition int32) {
	all := w.chunks[partition]
	first := classify(all[0].err)
	if all[0].maybeWritten {
		all[0].err = apiErrorf(http.StatusGatewayTimeout, "the record was not acknowledged, but may still be written: %v", first)
		if w.independent && !first.temporary() {
			first = &apiError{status: http.StatusServiceUnavailable} // the later records can be retried
		}
	}
	for _, ch := range all[1:] {
		ch.err = &apiError{
			status: first.status, kafka: first.kafka,
			text: "not written, because an earlier record for the same partition failed",
		}
	}
	delete(w.chunks, partition)
	w.failed = true
}

func (w *write) sendNextBatches(ctx context.Context) {
	byLeader := map[metadata.BrokerID][]kmsg.ProduceRequestTopicPartition{}
	t, gone := w.c.currentTopic(w.topic)
	for partition, all := range w.chunks {
		switch {
		case gone != nil:
			all[0].err = gone
		case t.Partitions[partition].Leader == metadata.NoBroker:
			all[0].err = noLeader(partition)
		default:
			leader := t.Partitions[partition].Leader
			byLeader[leader] = append(byLeader[leader],
				kmsg.ProduceRequestTopicPartition{Partition: partition, Records: all[0].batch})
		}
	}
	conns := map[metadata.BrokerID]*brokerConn{}
	for leader, partitions := range byLeader {
		l, err := w.c.request(ctx, leader, &kmsg.ProduceRequest{
			Version: 13, Acks: -1, TimeoutMillis: int32(commitWait.Milliseconds()),
			Topics: []kmsg.ProduceRequestTopic{{TopicID: t.ID, Partitions: partitions}},
		}, commitWait)
		if err == nil {
			conns[leader] = l
			continue
		}
		for _, p := range partitions {
			w.chunks[p.Partition][0].err = err
		}
	}
	for leader, l := range conns {
		w.readOutcomes(l, byLeader[leader])
	}
}

func noLeader(partition int32) error {
	return operr.WithMessage(kerr.LeaderNotAvailable, fmt.Sprintf("partition %d has no leader", partition))
}

// readOutcomes reads a leader's response, and notes the outcome of each batch that was sent to it.
func (w *write) readOutcomes(l *brokerConn, sent []kmsg.ProduceRequestTopicPartition) {
	resp := &kmsg.ProduceResponse{Version: 13}
	err := w.c.awaitResponseSize(l)
	if err == nil {
		err = w.c.receive(l, resp, nil)
	}
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(sent)) {
		err = operr.ErrMissingFromResponse
	}
	for i, p := range sent {
		ch := w.chunks[p.Partition][0]
		if err != nil {
			ch.err, ch.maybeWritten = err, true
			continue
		}
		got := resp.Topics[0].Partitions[i]
		ch.err = partitionError(p.Partition, got.ErrorCode, got.ErrorMessage)
		ch.offset, ch.appendTime = got.BaseOffset, got.LogAppendTime
		if retriable(ch.err) && !errors.Is(ch.err, kerr.NotEnoughReplicas) {
			ch.maybeWritten = true // a leader can lose its role, or its followers, after the append
		}
		ch.recordErrors = map[int32]string{}
		for _, r := range got.ErrorRecords {
			if r.ErrorMessage != nil {
				ch.recordErrors[r.RelativeOffset] = *r.ErrorMessage
			}
		}
	}
}

// outcome returns a record's offset, or why it has none.
func (s recordRef) outcome() (int64, *apiError) {
	if s.chunk.err == nil {
		return s.chunk.offset + int64(s.index), nil
	}
	e := *classify(s.chunk.err)
	if text, ok := s.chunk.recordErrors[s.index]; ok {
		e.text = text
	} else if len(s.chunk.recordErrors) > 0 {
		e.text = "not written, because another record in the same batch was rejected"
	}
	return -1, &e
}

// respond sends the response: head, an entry for each record, and tail. It buffers only about
// ioBufferBytes of that text at a time.
func (w *write) respond(status int, head, tail string, entry func([]byte, recordRef) []byte) error {
	text := []byte(head)
	for i, s := range w.records {
		if i > 0 {
			text = append(text, ',')
		}
		if text = entry(text, s); len(text) < ioBufferBytes {
			continue
		}
		if !w.c.statusSent {
			w.c.sendStatus(status)
		}
		if err := w.c.send(text); err != nil {
			return err
		}
		text = text[:0]
	}
	text = append(text, tail+"\n"...)
	if w.c.statusSent {
		return w.c.send(text)
	}
	return w.c.reply(status, text)
}

// failedOnBadRecords reports whether a batch was rejected because of some of its records, and is
// certainly not written.
func (ch *chunk) failedOnBadRecords() bool {
	k, _ := errors.AsType[*kerr.Error](ch.err)
	return !ch.maybeWritten &&
		(k == kerr.MessageTooLarge || k == kerr.RecordListTooLarge || k == kerr.InvalidRecord || k == kerr.InvalidTimestamp)
}

// retryWithoutRejected removes the records that the broker has rejected from a partition's first
// batch, and queues the others again. A broker identifies only some of the bad records, or none, so
// the others are split into two batches: no record is then sent more than a logarithmic number of
// times.
func (w *write) retryWithoutRejected(partition int32) error {
	ch := w.chunks[partition][0]
	var halves []*chunk
	if len(ch.records) > 1 {
		halves = []*chunk{w.newChunk(), w.newChunk()}
		reader := batch.NewReader(0)
		defer reader.Close()
		err := reader.Reset(ch.batch)
		for i := 0; err == nil && reader.Next(); i++ {
			if _, named := ch.recordErrors[int32(i)]; !named {
				err = w.put(halves[2*i/len(ch.records)], ch.records[i], *reader.Record())
			}
		}
		if err := errors.Join(err, reader.Err()); err != nil {
			return operr.Wrap("cannot retry the remaining records of a rejected batch", err)
		}
	}
	ch.batch, ch.records = nil, nil
	halves = slices.DeleteFunc(halves, func(half *chunk) bool { return len(half.records) == 0 })
	return w.advance(partition, halves...)
}

// failure returns the error that represents the write's failed records, or nil, and whether any
// record was written. It is the error of the first failed record. Among independent records a
// temporary error takes precedence, so that a client that looks only at the status retries.
func (w *write) failure() (e *apiError, anyWritten bool) {
	for _, s := range w.records {
		if s.chunk.err == nil {
			anyWritten = true
		} else if own := classify(s.chunk.err); e == nil || w.independent && own.temporary() && !e.temporary() {
			e = own
		}
	}
	return e, anyWritten
}
