package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Acks selects which replicas must have a record before it is acknowledged (acks,
// request.required.acks).
type Acks int8

// The values of Acks. The zero value is the safe one.
const (
	AcksAll    Acks = iota // all in-sync replicas, at least min.insync.replicas
	AcksLeader             // the leader only; lost if it fails before replication
	AcksNone               // no acknowledgement; losses are not reported
)

// Compression is the codec of batches (compression.type, compression.codec).
type Compression int8

// The values of Compression.
const (
	Uncompressed Compression = iota
	Gzip
	Snappy
	LZ4
	Zstd
)

// ProducerOptions configures a Producer. Only Bootstrap must be given.
type ProducerOptions struct {
	Bootstrap []string // host:port of some brokers (bootstrap.servers)
	ClientID  string   // client.id; "": karst

	Acks Acks
	// Retries is how often a batch is resent after a retriable error (retries). 0: unlimited within DeliveryTimeout; below
	// 0: never. With AcksAll, retries make no duplicates: the producer is idempotent.
	Retries         int
	DeliveryTimeout time.Duration // from Send to the last retry (delivery.timeout.ms); 0: two minutes
	RequestTimeout  time.Duration // how long brokers wait for replicas (request.timeout.ms); 0: 30 s

	Partitioner Partitioner // nil: ByKey
	Compression Compression
	// CompressedTopics are the only topics whose batches are compressed (compressed.topics); empty: all.
	CompressedTopics []string

	Linger     time.Duration // how long a batch waits for more records (linger.ms); 0: not at all
	BatchBytes int           // largest batch (batch.size, max.request.size); 0: 1 MiB
	BufferMax  int           // buffered records at which Send and SendAsync block; 0: 10,000

	AutoCreateTopics bool // ask brokers to create topics that do not exist (auto.create.topics.enable there)

	Extra []kgo.Opt // franz-go options, which override those above
}

// Producer writes records. It is safe for concurrent use. The records that one goroutine sends to
// one partition stay in order.
type Producer struct {
	compressing     *kgo.Client
	uncompressed    *kgo.Client // for topics that are not in compressed.topics; nil: there are none
	topics          []string    // compressed.topics
	deliveryTimeout time.Duration
	stalls          *stallWatch
}

// NewProducer creates a producer. It does not wait for a broker, so an unreachable cluster is first
// noticed by Send.
func NewProducer(o ProducerOptions) (*Producer, error) {
	opts, err := o.opts()
	if err != nil {
		return nil, err
	}
	p := &Producer{topics: slices.Clone(o.CompressedTopics), deliveryTimeout: cmp.Or(o.DeliveryTimeout, 2*time.Minute)}
	checker := new(clusterChecker)
	opts = append(opts, kgo.WithHooks(checker))
	codec := slices.Concat(opts, []kgo.Opt{kgo.ProducerBatchCompression(o.Compression.codec())}, o.Extra)
	if p.compressing, err = kgo.NewClient(codec...); err != nil {
		return nil, err
	}
	p.stalls = newStallWatch(p.compressing, checker)
	if len(p.topics) == 0 || o.Compression == Uncompressed {
		return p, nil
	}
	raw := slices.Concat(opts, o.Extra, []kgo.Opt{kgo.ProducerBatchCompression(kgo.NoCompression())})
	if p.uncompressed, err = kgo.NewClient(raw...); err != nil {
		p.compressing.Close()
		return nil, err
	}
	return p, nil
}

func (o ProducerOptions) opts() ([]kgo.Opt, error) {
	if len(o.Bootstrap) == 0 {
		return nil, errNoBootstrap
	}
	if o.Partitioner == nil {
		o.Partitioner = ByKey()
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(o.Bootstrap...), kgo.ClientID(cmp.Or(o.ClientID, "karst")),
		kgo.RecordPartitioner(o.Partitioner),
		kgo.ProducerLinger(o.Linger),
		kgo.AllowIdempotentProduceCancellation(), // DeliveryTimeout is enforced through a context
		kgo.AlwaysRetryEOF(),                     // a proxy closes new connections while its broker is down
		kgo.ProduceRequestTimeout(cmp.Or(o.RequestTimeout, 30*time.Second)),
		kgo.ProducerBatchMaxBytes(int32(cmp.Or(o.BatchBytes, 1<<20))),
		kgo.MaxBufferedRecords(cmp.Or(o.BufferMax, 10_000)),
	}
	switch o.Acks {
	case AcksLeader:
		opts = append(opts, kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	case AcksNone:
		opts = append(opts, kgo.RequiredAcks(kgo.NoAck()), kgo.DisableIdempotentWrite())
	}
	switch {
	case o.Retries > 0:
		opts = append(opts, kgo.RecordRetries(o.Retries))
	case o.Retries < 0:
		opts = append(opts, kgo.RecordRetries(0))
	}
	if o.AutoCreateTopics {
		opts = append(opts, kgo.AllowAutoTopicCreation())
	}
	return opts, nil
}

func (c Compression) codec() kgo.CompressionCodec {
	switch c {
	case Gzip:
		return kgo.GzipCompression()
	case Snappy:
		return kgo.SnappyCompression()
	case LZ4:
		return kgo.Lz4Compression()
	case Zstd:
		return kgo.ZstdCompression()
	}
	return kgo.NoCompression()
}

// Send writes records and waits until all are acknowledged. It returns the first error; records
// after one that failed may have been written. The records of one call are batched.
//
// If DeliveryTimeout or the deadline of ctx passes, the error matches context.DeadlineExceeded with
// errors.Is. Its text includes the current cause: a failed or closed connection, a missing topic,
// an unavailable leader, or a shrunken ISR (NOT_ENOUGH_REPLICAS). A wrong TLS or SASL setting can
// look like a broker that is restarting, so it too may be reported only at the deadline.
func (p *Producer) Send(ctx context.Context, records ...*Record) error {
	ctx, cancel := context.WithTimeout(ctx, p.deliveryTimeout) // franz-go's own limit counts from the record's timestamp, which may be old
	defer cancel()
	call := p.stalls.begin(ctx, records...)
	defer call.end()
	if p.uncompressed == nil {
		for _, result := range p.compressing.ProduceSync(ctx, records...) {
			if result.Err != nil {
				return call.explain(result.Record, result.Err)
			}
		}
		return nil
	}
	errs := make(chan error, len(records))
	for _, r := range records {
		p.clientFor(r).Produce(ctx, r, func(r *Record, err error) { errs <- call.explain(r, err) })
	}
	var first error
	for range records {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}

// SendAsync queues a record and returns. It blocks only while BufferMax records are buffered. done is called once, when the
// record is acknowledged or fails; it may be nil and must not block. ctx cancels a record that is not sent yet.
func (p *Producer) SendAsync(ctx context.Context, r *Record, done func(*Record, error)) {
	ctx, cancel := context.WithTimeout(ctx, p.deliveryTimeout)
	call := p.stalls.begin(ctx, r)
	p.clientFor(r).Produce(ctx, r, func(r *Record, err error) {
		cancel()
		err = call.explain(r, err)
		call.end()
		if done != nil {
			done(r, err)
		}
	})
}

// clientFor returns the client with the right compression for a record's topic.
func (p *Producer) clientFor(r *Record) *kgo.Client {
	if p.uncompressed == nil || slices.Contains(p.topics, r.Topic) {
		return p.compressing
	}
	return p.uncompressed
}

// Flush waits until every queued record is acknowledged or has failed.
func (p *Producer) Flush(ctx context.Context) error {
	err := p.compressing.Flush(ctx)
	if p.uncompressed != nil {
		err = errors.Join(err, p.uncompressed.Flush(ctx))
	}
	return err
}

// Close flushes the queued records until ctx ends, and stops the producer.
func (p *Producer) Close(ctx context.Context) error {
	err := p.Flush(ctx)
	p.compressing.Close()
	if p.uncompressed != nil {
		p.uncompressed.Close()
	}
	p.stalls.wait()
	return err
}
