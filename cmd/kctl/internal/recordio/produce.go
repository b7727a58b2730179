package recordio

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// Producer writes to one topic, for `kctl produce` and for kctl's versions of Kafka's tools. It is
// not safe for concurrent use.
type Producer struct {
	*admin.Client
	topic           string
	opts            []kgo.Opt
	batchBytes      atomic.Int32
	oversizedClient *kgo.Client // created on demand by sendOversized
	retries         RetryLogger

	commandCtx      context.Context // cancelled by an interrupt
	sendCtx         context.Context // cancelled shortly after an interrupt
	abort           context.CancelCauseFunc
	watching        sync.WaitGroup
	sent, completed atomic.Int64
}

// NewProducer connects with the command's flags and client properties. The caller closes it.
func NewProducer(s *ui.Session, c *cli.Context, topic string, opts ...kgo.Opt) (*Producer, error) {
	props, err := admin.LoadProperties(s, c)
	if err != nil {
		return nil, err
	}
	own, err := ProducerOptions(c, props)
	if err != nil {
		return nil, err
	}
	p := &Producer{topic: topic, commandCtx: c.Context}
	p.opts = slices.Concat(own, opts, []kgo.Opt{kgo.WithLogger(&p.retries)})
	p.batchBytes.Store(1 << 20)
	byTopic := kgo.ProducerBatchMaxBytesFn(p.MaxBatchBytes)
	if p.Client, err = admin.Connect(
		s, c, admin.WithProfileNotice, admin.WithKgoOptions(p.opts...), admin.WithKgoOptions(byTopic),
	); err != nil {
		return nil, err
	}
	p.ResumeAfterTimeout()
	return p, nil
}

// MaxBatchBytes returns the size limit of a batch, for kgo.ProducerBatchMaxBytesFn.
func (p *Producer) MaxBatchBytes(string) int32 { return p.batchBytes.Load() }

// PrepareTopic returns the topic's partition count, and sets the batch size limit to the topic's
// limit. If create is set, it tries to auto-create a missing topic. A missing topic thus fails
// immediately, and not only after the client's retries.
func (p *Producer) PrepareTopic(create bool) (partitions int, err error) {
	ctx, cancel := context.WithTimeout(p.commandCtx, p.Timeout)
	defer cancel()
	topics, err := p.Topics(ctx, []string{p.topic}, true)
	if errors.Is(err, kerr.UnknownTopicOrPartition) && create {
		topics, err = autoCreate(ctx, p.Client, p.topic)
	}
	if err != nil {
		return 0, err
	}
	p.batchBytes.Store(TopicMaxBatchBytes(ctx, p.Client, p.topic, p.batchBytes.Load()))
	return len(topics[0].Partitions), nil
}

// autoCreate triggers automatic topic creation and waits for leaders. It times out if the topic is
// still unknown after two seconds.
func autoCreate(ctx context.Context, l *admin.Client, topic string) ([]kmsg.MetadataResponseTopic, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req := ops.MetadataRequest([]string{topic})
	req.AllowAutoTopicCreation = true
	for {
		resp, err := req.RequestWith(ctx, l.Kafka)
		if err != nil && ctx.Err() == nil {
			return nil, err
		}
		if err == nil && len(resp.Topics) == 1 {
			t := resp.Topics[0]
			err = exit.KafkaError(t.ErrorCode, nil)
			leaderless := func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader < 0 }
			if err == nil && len(t.Partitions) > 0 && !slices.ContainsFunc(t.Partitions, leaderless) {
				l.Session.Info("the broker created topic %s with %s", topic,
					humanize.Count(len(t.Partitions), "partition"))
				return resp.Topics, nil
			}
			if err != nil && !kerr.IsRetriable(err) {
				return nil, exit.Wrap("topic "+topic, err)
			}
		}
		if !timeutil.Sleep(ctx.Done(), 20*time.Millisecond) {
			return nil, ops.MissingTopicError(topic)
		}
	}
}

// Send produces a record asynchronously. The function done is called with the outcome, on any
// goroutine.
func (p *Producer) Send(r *kgo.Record, done func(*kgo.Record, error)) {
	r.Topic = p.topic
	p.sent.Add(1)
	sendCtx := p.sendCtx
	complete := func(r *kgo.Record, err error) {
		switch {
		case err != nil && sendCtx.Err() != nil:
			err = context.Cause(sendCtx)
		case errors.Is(err, kerr.MessageTooLarge):
			err = &exit.Error{Err: err, Advice: "increase the topic's max.message.bytes"}
		}
		p.completed.Add(1)
		done(r, err)
	}
	if !p.FitsSizeLimit(r) && p.Kafka.OptValue(kgo.RequiredAcks) != kgo.NoAck() {
		complete(r, p.sendOversized(r))
		return
	}
	p.Kafka.Produce(sendCtx, r, complete)
}

// FitsSizeLimit reports whether a record is sure to be within the topic's limit, as far as that is
// known.
func (p *Producer) FitsSizeLimit(r *kgo.Record) bool {
	return batchSizeBound(r) <= int(p.batchBytes.Load())
}

// batchSizeBound returns an upper bound for the size of an uncompressed batch that contains only
// this record.
func batchSizeBound(r *kgo.Record) int {
	const framing, headerFraming = 100, 10
	size := framing + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += headerFraming + len(h.Key) + len(h.Value)
	}
	return size
}

// sendOversized sends a record that exceeds the batch size limit, and leaves the decision to the
// broker. The record may fit once it is compressed, or the user may not have permission to read the
// topic's actual limit. A franz-go client has a single limit for records and batches, so this needs
// a second client.
func (p *Producer) sendOversized(r *kgo.Record) (err error) {
	if p.oversizedClient == nil {
		if p.oversizedClient, err = p.Derive(append(p.opts, kgo.ProducerBatchMaxBytes(maxBatchBytes))...); err != nil {
			return err
		}
	}
	if err := p.Flush(); err != nil { // keeps the order
		return err
	}
	return p.oversizedClient.ProduceSync(p.sendCtx, r).FirstErr()
}

// Flush waits until every record has been acknowledged or has failed. cancelWhenStalled bounds that
// wait.
func (p *Producer) Flush() error { return p.Kafka.Flush(context.WithoutCancel(p.commandCtx)) }

// ResumeAfterTimeout lets a producer send again after it has timed out. Until ResumeAfterTimeout is
// called, every record fails.
func (p *Producer) ResumeAfterTimeout() {
	if p.sendCtx != nil && p.sendCtx.Err() == nil {
		return
	}
	p.watching.Wait()
	_ = p.Flush() // new records must not share a batch with cancelled ones
	p.sendCtx, p.abort = context.WithCancelCause(context.WithoutCancel(p.commandCtx))
	p.watching.Go(p.cancelWhenStalled)
}

// cancelWhenStalled cancels in-flight records after --timeout without an acknowledgement, or two
// seconds after an interrupt. The client's own timeout counts from the record's timestamp, which is
// arbitrary.
func (p *Producer) cancelWhenStalled() {
	ticker := time.NewTicker(min(p.Timeout/10+1, 100*time.Millisecond))
	defer ticker.Stop()
	last, since, timeout := int64(-1), time.Now(), p.Timeout
	interrupted := p.commandCtx.Done()
	for {
		select {
		case <-p.sendCtx.Done():
			return
		case <-interrupted:
			interrupted, timeout, since = nil, min(timeout, 2*time.Second), time.Now()
		case <-ticker.C:
		}
		if completed := p.completed.Load(); completed != last || completed == p.sent.Load() {
			last, since = completed, time.Now()
		} else if time.Since(since) > timeout {
			p.abort(p.retries.TimeoutError(fmt.Sprintf("no acknowledgement for %s", timeout)))
			return
		}
	}
}

// Close fails the records that are still in flight, and closes the connections.
func (p *Producer) Close() {
	p.abort(nil)
	p.watching.Wait()
	if p.oversizedClient != nil {
		p.oversizedClient.Close()
	}
	p.Client.Close()
}
