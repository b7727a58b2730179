package delivery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

const (
	maxLetters     = 1000     // dead letters in one round
	maxLetterBytes = 64 << 20 // in one batch, whatever the topic allows
)

// errDeadLetterTopic marks the failures that a retry cannot fix. The records are archived without
// dead letters then.
var errDeadLetterTopic = errors.New("the dead-letter topic cannot be used")

var errNoDeadLetterTopic = errors.New("they have reached the delivery limit, and the group has no dead-letter topic")

// forwardDeadLetters writes the queue's dead letters (KIP-1191) until none is left. A record stays
// in flight until its letter is committed and synced, so a failover or a power failure may repeat a
// letter and cannot lose one.
func (q *queue) forwardDeadLetters(ctx context.Context) {
	work := q.failingWork(failing.DeadLetters)
	defer q.s.o.Failures.Report(work, nil)
	for failed := false; !q.closed.Load(); {
		var due []share.Batch
		q.update(func(p *share.Partition) {
			due = p.DeadLetters(maxLetters)
			q.forwarding = len(due) > 0
		})
		if len(due) == 0 {
			return
		}
		err := q.flush().wait(ctx) // a deposed leader writes no letters
		if err == nil {
			err = q.writeLetters(ctx, due)
		}
		dropped := errors.Is(err, errDeadLetterTopic)
		if dropped {
			q.s.metrics.reportDroppedLetters(q, due, err)
			err = nil
		}
		q.s.o.Failures.Report(work, err)
		if err == nil {
			q.update(func(p *share.Partition) { p.Archive(due, dropped) })
			q.flush()
		} else if !failed {
			q.warn("cannot write dead letters; retrying", err)
		}
		if failed = err != nil; failed && !tick.Sleep(ctx.Done(), sweepInterval) {
			return
		}
	}
}

// deadLetterTopic returns the dead-letter topic and the largest batch size that it accepts.
func (s *Service) deadLetterTopic(ctx context.Context, conf config.DeadLetters) (*metadata.Topic, int, error) {
	unusable := func(why string) (*metadata.Topic, int, error) {
		return nil, 0, fmt.Errorf("%w: %q %s", errDeadLetterTopic, conf.Topic, why)
	}
	if !strings.HasPrefix(conf.Topic, conf.Prefix) {
		return unusable("lacks errors.deadletterqueue.topic.name.prefix=" + conf.Prefix)
	}
	if metadata.IsInternal(conf.Topic) || metadata.CheckTopicName(conf.Topic) != nil {
		return unusable("is not a valid name")
	}
	if _, ok := s.o.Set.Image().Topic(conf.Topic); !ok && conf.AutoCreate {
		ctx, cancel := context.WithTimeout(ctx, s.o.Config.WriteTimeout)
		defer cancel()
		if err := s.o.CreateDeadLetterTopic(ctx, conf.Topic); err != nil {
			return nil, 0, err
		}
	}
	im := s.o.Set.Image()
	t, ok := im.Topic(conf.Topic)
	if !ok {
		return unusable("does not exist")
	}
	settings, err := config.ParseTopic(s.o.Set.Layers(im, t.Name))
	if err != nil || !settings.DeadLetters {
		return unusable("lacks errors.deadletterqueue.group.enable=true")
	}
	return t, min(int(settings.Records.MaxBatchBytes), maxLetterBytes), nil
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

func (q *queue) writeLetters(ctx context.Context, due []share.Batch) error {
	conf := q.s.o.Settings(q.key.Group)
	topic, maxBytes, err := q.s.deadLetterTopic(ctx, conf.DeadLetters)
	if err != nil {
		return err
	}
	l := &deadLetterWriter{queue: q, conf: conf, topic: topic, maxBytes: maxBytes - batch.HeaderSize}
	reader := batch.NewReader(0) // NextWithin bounds the memory
	defer reader.Close()
	err = replica.Scan(ctx, q.part, q.epoch, due[0].First, due[len(due)-1].Last+1, chunkBytes, func(b batch.Batch) error {
		var here []share.Batch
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
	return l.send(ctx)
}

// addBatch adds the dead letters for offsets of one record batch. If the batch cannot be
// decompressed, its letters have no copy of the record.
func (l *deadLetterWriter) addBatch(ctx context.Context, reader *batch.Reader, b batch.Batch, due []share.Batch) error {
	damage := reader.Reset(b)
	more := damage == nil && reader.NextWithin(l.maxBytes)
	for _, d := range due {
		for offset := d.First; offset <= d.Last; offset++ {
			for more && reader.Record().Offset < offset {
				more = reader.NextWithin(l.maxBytes)
			}
			original := &batch.Record{Offset: offset}
			if more && reader.Record().Offset == offset {
				if !reader.Cut() { // otherwise the record is too large to copy
					original = reader.Record()
				}
			} else if damage == nil && reader.Err() == nil {
				continue // removed by compaction
			}
			if err := l.add(ctx, l.buildDeadLetter(original, d.Deliveries)); err != nil {
				return err
			}
		}
	}
	return nil
}

// buildDeadLetter builds the dead letter for a record, with Kafka's headers. It includes a copy of
// the record if the group asks for that and the topic allows the size.
func (l *deadLetterWriter) buildDeadLetter(original *batch.Record, deliveries int16) batch.Record {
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
		r.Headers = append(r.Headers, batch.Header{Key: []byte("__dlq.errors." + h[0]), Value: []byte(h[1])})
	}
	if l.conf.DeadLetters.CopyRecord && sizeOf(&r)+sizeOf(original) <= l.maxBytes {
		c := original.Clone()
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

// send commits the pending dead letters and archives their original records, so that a retry does
// not write those dead letters again.
func (l *deadLetterWriter) send(ctx context.Context) error {
	if len(l.pending) == 0 {
		return nil
	}
	build := batch.NewBuilder(batch.BuilderOptions{})
	var sent []share.Batch
	for _, r := range l.pending {
		if err := build.Append(r); err != nil {
			build.Drop()
			return err
		}
		sent = append(sent, share.Batch{First: r.Offset, Last: r.Offset})
	}
	b, err := build.Build()
	if err != nil {
		return err
	}
	if err := l.s.produce(ctx, l.topic, l.key.Partition%int32(len(l.topic.Partitions)), b); err != nil {
		return err
	}
	l.update(func(p *share.Partition) { p.Archive(sent, false) })
	l.s.metrics.lettersWritten.Add(float64(len(sent)))
	l.pending, l.size = nil, 0
	return nil
}

func (s *Service) produce(ctx context.Context, t *metadata.Topic, partition int32, b []byte) error {
	leader := t.Partitions[partition].Leader
	if leader == s.o.BrokerID || leader < 0 {
		return s.appendLetters(ctx, t.ID, partition, b)
	}
	ctx, cancel := context.WithTimeout(ctx, s.o.Config.WriteTimeout)
	defer cancel()
	resp, err := wire.DeadLetters.Call(ctx, s.o.Peers, leader, &wire.PbDeadLetters{Topic: t.ID[:], Partition: partition, Batch: b})
	switch {
	case err != nil || resp.GetFailure() == "":
		return err
	case resp.GetPermanent():
		return fmt.Errorf("%w: broker %d: %s", errDeadLetterTopic, leader, resp.GetFailure())
	}
	return fmt.Errorf("broker %d: %s", leader, resp.GetFailure())
}

func (s *Service) appendLetters(ctx context.Context, topic uuid.UUID, partition int32, b []byte) error {
	part, err := s.o.Set.ByID(topic, partition)
	if err != nil {
		return err
	}
	now, rules := s.o.Wall(), *part.Rules()
	rules.Now, rules.BeforeMax, rules.AfterMax = now.UnixMilli(), batch.NoLimit, batch.NoLimit
	admitted, err := batch.Admit(b, &rules)
	if err != nil {
		return fmt.Errorf("%w: %w", errDeadLetterTopic, err)
	}
	a, err := part.Append(admitted.Batch, replica.AppendOptions{Acks: -1, Now: now, Records: admitted.Records})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.o.Config.WriteTimeout)
	defer cancel()
	return replica.WaitDurable(ctx, part, a.Epoch, a.Last+1)
}

// API returns the route that accepts other brokers' dead letters on the cluster port. The handler
// blocks its connection until they are committed.
func (s *Service) API() protocol.API {
	api := wire.DeadLetters.Route(func(c *protocol.Call, req *wire.PbDeadLetters) {
		var topic uuid.UUID
		copy(topic[:], req.GetTopic())
		resp := &wire.PbDeadLettersStored{}
		if err := s.appendLetters(c.Ctx(), topic, req.GetPartition(), req.GetBatch()); err != nil {
			resp.Failure, resp.Permanent = err.Error(), errors.Is(err, errDeadLetterTopic)
		}
		wire.DeadLetters.Reply(c, resp)
	})
	api.MaxBodyBytes = maxLetterBytes + 1<<10
	return api
}
