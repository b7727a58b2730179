package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

const (
	events, eventPartitions    = "events", 6 // small and large records
	debits, credits            = "debits", "credits"
	compacted, compactedKeys   = "compacted", 64
	plainGroup, transferGroup  = "plain", "transfers"
	transferID                 = "transfers"
	revisedSetting, revisedTag = "leader.replication.throttled.replicas", "1:"
)

// load is the clients of a testCluster. They run from start to interrupt. Plain producers then
// retry their last request until the brokers are back. All other clients stop, because a retry
// would hide the loss of their previous request.
type load struct {
	*workload.Load
	brokers int16
	random  *rand.Rand // for the producer of large records

	cancel                context.CancelFunc
	retrying, nonRetrying sync.WaitGroup

	// Each of these fields is owned by one client, and by verify while the clients are stopped.
	nextKey          int
	offset, revision counter
	temporary        [3]temporaryTopic
	creations        int64
}

// counter is a number that a client keeps raising in the cluster.
type counter struct{ acknowledged, sent int64 }

func (c *counter) raise(store func(int64) error) error {
	c.sent++
	err := store(c.sent)
	if err == nil {
		c.acknowledged = c.sent
	}
	return err
}

// temporaryTopic is a topic that is deleted and created again, and then gets one record.
type temporaryTopic struct {
	uncertain bool         // a creation or deletion got no response
	id        kadm.TopicID // zero if the topic does not exist
	value     int64
	written   bool
}

func temporaryName(i int) string { return fmt.Sprint("temporary-", i) }

func newLoad(t *testing.T, seeds []string, seed uint64) *load {
	l := &load{brokers: int16(len(seeds)), random: rand.New(rand.NewPCG(seed, 0)), cancel: func() {}}
	l.Load = workload.New(t, seeds, kgo.MetadataMinAge(100*time.Millisecond), kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	t.Cleanup(func() {
		l.interrupt()
		l.retrying.Wait()
	})
	admin := kadm.NewClient(l.Client())
	defer admin.Close()
	create := func(name string, partitions int32, configs map[string]*string) {
		if _, err := admin.CreateTopic(t.Context(), partitions, l.brokers, configs, name); err != nil {
			t.Fatal(err)
		}
	}
	create(events, eventPartitions, nil)
	create(debits, 1, nil)
	create(credits, 1, nil)
	create(compacted, 1, map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("200"), "min.cleanable.dirty.ratio": new("0.01"),
	})
	l.Go(l.consume)
	return l
}

// start starts the clients, and waits until each has succeeded once.
func (l *load) start() {
	l.T.Helper()
	var ctx context.Context
	ctx, l.cancel = context.WithCancel(l.T.Context())
	successes := map[string]*atomic.Int64{}
	repeat := func(name string, running *sync.WaitGroup, interval time.Duration, step func() error, end func()) {
		n := new(atomic.Int64)
		successes[name] = n
		running.Go(func() {
			defer end()
			for ctx.Err() == nil {
				if step() == nil {
					n.Add(1)
				}
				timeutil.Sleep(ctx.Done(), interval)
			}
		})
	}
	produce := func(name string, interval time.Duration, records func() []*kgo.Record, options ...kgo.Opt) {
		p := l.NewProducer(l.T.Context(), l.NewProcessID(), options...)
		repeat(name, &l.retrying, interval, func() error { return p.Write(l.T.Context(), records()...) }, p.Close)
	}
	produce("small records", 5*time.Millisecond, smallRecords)
	produce("small records, second producer", 5*time.Millisecond, smallRecords)
	produce("acks=1", 20*time.Millisecond, smallRecords, kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck()))
	produce("large records", 100*time.Millisecond, l.largeRecord)
	produce("compacted records", 5*time.Millisecond, l.compactedRecord)

	administer := func(name string, interval time.Duration, step func(context.Context, *kadm.Client) error) {
		admin := kadm.NewClient(l.Client())
		repeat(name, &l.nonRetrying, interval, func() error { return step(ctx, admin) }, admin.Close)
	}
	administer("offset commits", 5*time.Millisecond, l.commitOffset)
	administer("configuration changes", 10*time.Millisecond, l.revise)
	administer("topic changes", 50*time.Millisecond, l.changeTopic)
	x := &transferrer{load: l, process: l.NewProcessID()}
	repeat("transactions", &l.nonRetrying, time.Millisecond, func() error { return x.transfer(ctx) }, x.close)
	for name, n := range successes {
		testkit.Eventually(l.T, name+" succeed", func() bool { return n.Load() > 0 })
	}
}

func (l *load) interrupt() {
	l.cancel()
	l.nonRetrying.Wait()
}

func smallRecords() (records []*kgo.Record) {
	for p := range int32(eventPartitions) {
		records = append(records, &kgo.Record{Topic: events, Partition: p})
	}
	return records
}

// largeRecord returns a record of 7 to 900 KB.
func (l *load) largeRecord() []*kgo.Record {
	key := bytes.Repeat([]byte{'k'}, 900_000>>l.random.IntN(8))
	return []*kgo.Record{{Topic: events, Partition: l.random.Int32N(eventPartitions), Key: key}}
}

func (l *load) compactedRecord() []*kgo.Record {
	l.nextKey++
	return []*kgo.Record{{Topic: compacted, Key: fmt.Append(nil, l.nextKey%compactedKeys)}}
}

func (l *load) commitOffset(ctx context.Context, admin *kadm.Client) error {
	return l.offset.raise(func(n int64) error {
		offsets := kadm.Offsets{}
		offsets.AddOffset(events, 0, n, -1)
		return admin.CommitAllOffsets(ctx, plainGroup, offsets)
	})
}

// revise stores the next revision in a setting that has no effect without a throttle rate. The value
// is long, so that its entry in the metadata log spans several sectors.
func (l *load) revise(ctx context.Context, admin *kadm.Client) error {
	return l.revision.raise(func(n int64) error {
		var value string
		for broker := range 250 {
			value += fmt.Sprint("0:", broker, ",")
		}
		value += fmt.Sprint(revisedTag, n)
		changed, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{{Name: revisedSetting, Value: &value}}, debits)
		if err != nil {
			return err
		}
		return changed[0].Err
	})
}

// changeTopic deletes one of the temporary topics, or creates it and writes its record.
func (l *load) changeTopic(ctx context.Context, admin *kadm.Client) error {
	l.creations++
	i := int(l.creations) % len(l.temporary)
	topic, name := &l.temporary[i], temporaryName(i)
	mayExist := *topic != temporaryTopic{}
	*topic = temporaryTopic{uncertain: true}
	if mayExist {
		_, err := admin.DeleteTopic(ctx, name)
		topic.uncertain = err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition)
		return err
	}
	created, err := admin.CreateTopic(ctx, 1, l.brokers, nil, name)
	if err != nil {
		return err
	}
	*topic = temporaryTopic{id: created.ID, value: l.creations}
	cl := l.Client() // an older client would remember the previous topic of this name
	defer cl.Close()
	defer context.AfterFunc(ctx, cl.Close)() // nothing else ends the retries of a batch
	err = cl.ProduceSync(ctx, &kgo.Record{Topic: name, Value: check.EncodePayload(topic.value)}).FirstErr()
	topic.written = err == nil
	return err
}

// transferrer runs transactions of a debit, a credit and an offset, and aborts every fifth. The
// offset is the debit's value.
type transferrer struct {
	*load
	process, begun int
	producer       *workload.Producer
}

func (x *transferrer) transfer(ctx context.Context) error {
	if x.producer == nil {
		x.producer = x.NewProducer(ctx, x.process, kgo.TransactionalID(transferID))
	}
	x.begun++
	debit := &kgo.Record{Topic: debits}
	err := x.producer.Write(ctx, debit, &kgo.Record{Topic: credits})
	if err == nil {
		value, _ := check.DecodePayload(debit.Value) // the producer has just encoded it
		err = x.producer.SendOffset(ctx, transferGroup, events, value)
	}
	if err == nil {
		err = x.producer.EndTransaction(ctx, x.begun%5 != 0)
	}
	if err != nil {
		x.close()
	}
	return err
}

func (x *transferrer) close() {
	if x.producer != nil {
		x.producer.Close()
		x.producer = nil
	}
}

// consume records what a consumer at the end of the logs receives, across all power losses.
func (l *load) consume(ctx context.Context) {
	cl := l.Client(kgo.ConsumeTopics(events, debits, credits), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	read := check.Read{Process: l.NewProcessID(), Committed: true}
	for ctx.Err() == nil {
		read.Invoke = l.Now()
		fetches := cl.PollFetches(ctx)
		read.Complete = l.Now()
		fetches.EachError(func(_ string, _ int32, err error) {
			if _, ok := errors.AsType[*kgo.ErrDataLoss](err); ok {
				l.T.Errorf("the consumer has detected data loss: %v", err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) {
			value, err := check.DecodePayload(r.Value)
			read.Seq++
			read.Partition, read.Offset = check.Partition{Topic: r.Topic, Index: r.Partition}, r.Offset
			read.Value, read.Corrupt = value, err != nil
			l.Recorder.Read(read)
		})
	}
}
