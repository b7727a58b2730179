package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	maxDeadLetters     = 1000     // dead-letter records in one round
	maxDeadLetterBytes = 64 << 20 // in one batch, whatever the topic allows
)

// The values of the header share.DeadLetterOmittedHeader.
const (
	tooLarge   = "The record is too large for this topic."
	unreadable = "The record cannot be decompressed."
)

// errDeadLetterTopic marks the failures that last until a user changes a setting or a topic.
var errDeadLetterTopic = errors.New("the dead-letter topic cannot be used")

var errNoDeadLetterTopic = errors.New("the records reached the delivery limit, and the group has no dead-letter topic")

// forwardDeadLetters writes the queue's dead-letter records (KIP-1191) until none is left. A record
// stays in flight until its dead-letter record is committed and synced, so a failover or a power
// loss may duplicate a dead-letter record but cannot lose one.
func (q *queue) forwardDeadLetters(ctx context.Context) {
	work := q.failingWork(taskhealth.KindDeadLetters)
	defer q.s.o.Failures.Report(work, nil)
	for failure := error(nil); !q.closed.Load(); {
		due, conf := q.dueDeadLetters()
		if len(due) == 0 {
			return
		}
		l, err := q.newDeadLetterWriter(ctx, conf)
		if err == nil {
			if errors.Is(failure, errDeadLetterTopic) { // the user may also have reset the group
				q.update((*share.Partition).MarkDirty)
			}
			err = l.write(ctx, due)
		}
		q.s.o.Failures.Report(work, err)
		if err != nil && failure == nil {
			q.warn("cannot write to the dead-letter topic; keeping the records and retrying", err)
		}
		if failure = err; failure != nil && !timeutil.Sleep(ctx.Done(), sweepInterval) {
			return
		}
	}
}

// dueDeadLetters returns the next records to write to the dead-letter topic, and ends the
// forwarding if there are none. If a user has unset the dead-letter topic, the records that were
// waiting for it are discarded.
func (q *queue) dueDeadLetters() (due []share.StateBatch, conf *config.ShareGroup) {
	q.update(func(p *share.Partition) {
		if conf = p.Config; conf.DeadLetters.Topic == "" {
			q.s.metrics.deadLettersDropped.Add(float64(p.CountInState(share.RecordArchiving)))
			p.Archive([]share.StateBatch{{Last: math.MaxInt64 - 1}})
		}
		due = p.PendingDeadLetters(maxDeadLetters)
		q.forwarding = len(due) > 0
	})
	return due, conf
}

// newDeadLetterWriter returns a writer for the group's dead-letter topic. It creates the topic if
// the settings allow that.
func (q *queue) newDeadLetterWriter(ctx context.Context, conf *config.ShareGroup) (*deadLetterWriter, error) {
	im, name := q.s.o.Set.Image(), conf.DeadLetters.Topic
	topic, exists := im.Topic(name)
	layers := q.s.o.Set.ConfigLayers(im, name)
	if f := share.CheckDeadLetterTopic(conf.DeadLetters, layers, exists, name == q.part.Topic()).Fault; f.BlocksWrites() {
		return nil, fmt.Errorf("%w: it %s", errDeadLetterTopic, f)
	}
	if !exists {
		ctx, cancel := context.WithTimeout(ctx, q.s.o.Config.WriteTimeout)
		defer cancel()
		if err := q.s.o.CreateDeadLetterTopic(ctx, name); err != nil {
			return nil, err
		}
		once := *conf
		once.DeadLetters.AutoCreate = false
		return q.newDeadLetterWriter(ctx, &once)
	}
	settings, err := config.ParseTopic(layers)
	return &deadLetterWriter{queue: q, conf: conf, topic: topic, maxBytes: maxDeadLetterBatchBytes(&settings)}, err
}

// maxDeadLetterBatchBytes returns the total size of records in one batch that the topic is sure to
// accept.
func maxDeadLetterBatchBytes(c *config.TopicConfig) int {
	room := min(c.Records.MaxBatchBytes, c.Segment.Bytes, maxDeadLetterBytes) - batch.HeaderSize
	if codec := c.Records.Codec; codec != "producer" && codec != "uncompressed" {
		room = min(room-room/256-64, c.Records.MaxDecompressedBytes) // random bytes grow when they are compressed
	}
	return int(room)
}

// deadLetterWriter builds and sends the dead-letter batches for one list of records that are due.
type deadLetterWriter struct {
	*queue
	conf     *config.ShareGroup
	topic    *metadata.Topic
	maxBytes int // of the records of a batch
	pending  []batch.Record
	size     int
}

// write writes the dead-letter records, and archives the original records.
func (l *deadLetterWriter) write(ctx context.Context, due []share.StateBatch) error {
	if err := l.flush().wait(ctx); err != nil { // a deposed leader writes no dead-letter records
		return err
	}
	reader := batch.NewReader(0) // NextWithSizeLimit bounds the memory
	defer reader.Close()
	err := l.part.ScanCommitted(ctx, l.epoch, due[0].First, due[len(due)-1].Last+1, chunkBytes, func(b batch.Batch) error {
		var here []share.StateBatch
		for _, d := range due {
			d.First, d.Last = max(d.First, b.BaseOffset()), min(d.Last, b.LastOffset())
			if d.Len() > 0 {
				here = append(here, d)
			}
		}
		if len(here) == 0 || isUndeliverable(b, nil) {
			return nil
		}
		return l.addBatch(ctx, reader, b, here)
	})
	if err != nil {
		return err
	}
	if err := l.send(ctx); err != nil {
		return err
	}
	ends, err := l.part.OffsetBounds(l.epoch)
	if err != nil {
		return err
	}
	l.update(func(p *share.Partition) { // the log no longer has the others
		p.DiscardBelowLogStart(ends.Start)
		p.Archive(due)
	})
	l.flush()
	return nil
}

// addBatch adds the dead-letter records for offsets of one record batch. If the batch cannot be
// decompressed, they contain no copy of the original record.
func (l *deadLetterWriter) addBatch(ctx context.Context, reader *batch.Reader, b batch.Batch, due []share.StateBatch) error {
	readErr := reader.Reset(b)
	more := readErr == nil && reader.NextWithSizeLimit(l.maxBytes)
	for _, d := range due {
		for offset := d.First; offset <= d.Last; offset++ {
			for more && reader.Record().Offset < offset {
				more = reader.NextWithSizeLimit(l.maxBytes)
			}
			original, omitted := &batch.Record{Offset: offset}, unreadable
			if more && reader.Record().Offset == offset {
				original, omitted = reader.Record(), ""
				if reader.ValueOmitted() {
					omitted = tooLarge
				}
			} else if readErr == nil && reader.Err() == nil {
				continue // removed by compaction
			}
			if err := l.add(ctx, l.buildDeadLetter(original, d.Deliveries, omitted)); err != nil {
				return err
			}
		}
	}
	return nil
}

// buildDeadLetter builds the dead-letter record for a record, with Kafka's headers. It includes a
// copy of the original if the group asks for that. omitted is set if the value is known to be left
// out.
func (l *deadLetterWriter) buildDeadLetter(original *batch.Record, deliveries int16, omitted string) batch.Record {
	cause := "Offset rejected by client."
	if int(deliveries) >= l.conf.DeliveryLimit {
		cause = "Offset delivery count exceeded the threshold."
	}
	r := batch.Record{Offset: original.Offset, Timestamp: l.s.o.Wall().UnixMilli()}
	for _, h := range [][2]string{
		{"topic", l.part.Topic()},
		{"partition", strconv.Itoa(int(l.key.Partition))},
		{"offset", strconv.FormatInt(original.Offset, 10)},
		{"group", l.key.Group},
		{"delivery.count", strconv.Itoa(int(deliveries))},
		{"message", cause},
	} {
		r.Headers = append(r.Headers, batch.Header{Key: []byte(share.DeadLetterHeaderPrefix + h[0]), Value: []byte(h[1])})
	}
	if !l.conf.DeadLetters.CopyRecord {
		return r
	}
	c := *original
	if omitted != "" || sizeOf(&r)+sizeOf(&c) > l.maxBytes {
		why := batch.Header{Key: []byte(share.DeadLetterOmittedHeader), Value: []byte(cmp.Or(omitted, tooLarge))}
		r.Headers, c = append(r.Headers, why), batch.Record{Key: c.Key}
	}
	if sizeOf(&r)+sizeOf(&c) <= l.maxBytes {
		c = c.Clone()
		r.Key, r.Value, r.Headers = c.Key, c.Value, slices.Concat(c.Headers, r.Headers)
	}
	return r
}

// sizeOf is an upper bound of a record's bytes in a batch.
func sizeOf(r *batch.Record) int {
	size := 40 + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += 10 + len(h.Key) + len(h.Value)
	}
	return size
}

func (l *deadLetterWriter) add(ctx context.Context, r batch.Record) error {
	if l.size+sizeOf(&r) > l.maxBytes {
		if err := l.send(ctx); err != nil {
			return err
		}
	}
	l.pending, l.size = append(l.pending, r), l.size+sizeOf(&r)
	return nil
}

// send commits the pending dead-letter records and archives the original records, so that a retry
// does not write them again.
func (l *deadLetterWriter) send(ctx context.Context) error {
	if len(l.pending) == 0 {
		return nil
	}
	build := batch.NewBuilder(batch.BuilderOptions{})
	var sent []share.StateBatch
	for _, r := range l.pending {
		if err := build.Append(r); err != nil {
			build.Discard()
			return err
		}
		sent = append(sent, share.StateBatch{First: r.Offset, Last: r.Offset})
	}
	b, err := build.Build()
	if err != nil {
		return err
	}
	if err := l.s.produce(ctx, l.topic, l.key.Partition%int32(len(l.topic.Partitions)), b); err != nil {
		return err
	}
	l.update(func(p *share.Partition) { p.Archive(sent) })
	l.s.metrics.deadLettersWritten.Add(float64(len(sent)))
	l.pending, l.size = nil, 0
	return nil
}

func (s *Service) produce(ctx context.Context, t *metadata.Topic, partition int32, b []byte) error {
	leader := t.Partitions[partition].Leader
	if leader == s.o.BrokerID || leader < 0 {
		return s.appendDeadLetters(ctx, t.ID, partition, b)
	}
	ctx, cancel := context.WithTimeout(ctx, s.o.Config.WriteTimeout)
	defer cancel()
	resp, err := wire.WriteDeadLettersRPC.Call(ctx, s.o.Peers, leader, &wire.PbDeadLetters{Topic: t.ID[:], Partition: partition, Batch: b})
	if err != nil || resp.GetFailure() == "" {
		return err
	}
	return fmt.Errorf("broker %d: %s", leader, resp.GetFailure())
}

func (s *Service) appendDeadLetters(ctx context.Context, topic uuid.UUID, partition int32, b []byte) error {
	part, err := s.o.Set.ByID(topic, partition)
	if err != nil {
		return err
	}
	now, rules := s.o.Wall(), *part.BatchRules()
	rules.Now, rules.BeforeMax, rules.AfterMax = now.UnixMilli(), batch.NoTimestampLimit, batch.NoTimestampLimit
	admitted, err := batch.ValidateProduced(b, &rules)
	if err != nil {
		return fmt.Errorf("the dead-letter topic rejected the records: %w", err)
	}
	a, err := part.Append(admitted.Batch, replica.AppendOptions{Acks: -1, Now: now, Records: admitted.Records})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.o.Config.WriteTimeout)
	defer cancel()
	return part.WaitDurable(ctx, a.Epoch, a.Last+1)
}

// DeadLetterAPI returns the route that accepts dead-letter records from other brokers on the
// cluster port. The handler blocks its connection until they are committed.
func (s *Service) DeadLetterAPI() protocol.API {
	api := wire.WriteDeadLettersRPC.Handler(func(c *protocol.Call, req *wire.PbDeadLetters) {
		var topic uuid.UUID
		copy(topic[:], req.GetTopic())
		resp := &wire.PbDeadLettersStored{}
		if err := s.appendDeadLetters(c.Ctx(), topic, req.GetPartition(), req.GetBatch()); err != nil {
			resp.Failure = err.Error()
		}
		wire.WriteDeadLettersRPC.Reply(c, resp)
	})
	api.MaxBodyBytes = maxDeadLetterBytes + 1<<10
	return api
}
