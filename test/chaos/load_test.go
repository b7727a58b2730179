package chaos

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

const topic = "chaos"

// load is the set of clients that use the topic.
type load struct {
	*workload.Load
	partitions int32
}

// loadOptions configure the clients of a load.
type loadOptions struct {
	Producers, Consumers int
	Interval             time.Duration // between the records of a producer
}

func newLoad(t testing.TB, seeds []string, partitions int32) *load {
	return &load{workload.New(t, seeds, retryOptions(longTimeout)...), partitions}
}

// These are request timeouts. Clients that measure a failover use the short one, because the time
// that they wait for an unresponsive broker adds to the measurement. A timeout below the response
// time of a busy machine would make them retry constantly.
const (
	longTimeout  = time.Second
	shortTimeout = 200 * time.Millisecond
)

// retryOptions returns the options of a client that finds a new leader quickly, and retries a
// record until the test ends. step is how long it waits for an unresponsive broker before it tries
// another.
func retryOptions(step time.Duration) []kgo.Opt {
	opts := []kgo.Opt{
		kgo.MetadataMinAge(step / 20), kgo.MetadataMaxAge(5 * time.Second), kgo.RetryTimeout(2 * time.Minute),
		kgo.DialTimeout(step), kgo.RequestTimeoutOverhead(step), kgo.ProduceRequestTimeout(step),
	}
	if step < longTimeout { // up to ten dials to an isolated broker are queued ahead of the metadata request
		opts = append(opts, kgo.MaxVersions(pinnedVersions()), kgo.DialTimeout(step/4))
	}
	return opts
}

// pinnedVersions returns API versions that a client uses without an ApiVersions request. franz-go
// would send that request three times, each with the full timeout, before it considers a broker
// unreachable, and all other requests to that broker would wait behind it.
func pinnedVersions() *kversion.Versions {
	v := kversion.V4_1_0()
	v.SetMaxKeyVersion((&kmsg.ApiVersionsRequest{}).Key(), -1)
	return v
}

// createTopic returns when every broker has the topic, because a producer fails after five
// UNKNOWN_TOPIC_OR_PARTITION responses.
func (l *load) createTopic(replicas int16) {
	l.T.Helper()
	cl := l.Client()
	defer cl.Close()
	ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
	defer cancel()
	min := "2"
	if _, err := kadm.NewClient(cl).CreateTopic(ctx, l.partitions, replicas, map[string]*string{"min.insync.replicas": &min}, topic); err != nil {
		l.T.Fatal(err)
	}
	for _, b := range cl.SeedBrokers() {
		testkit.Eventually(l.T, "every broker has the topic", func() bool {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, b)
			return err == nil && slices.ContainsFunc(m.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == topic })
		})
	}
}

// start starts the clients.
func (l *load) start(o loadOptions) {
	for range o.Producers {
		l.StartProducer(topic, l.partitions, o.Interval, kgo.MaxBufferedRecords(2000))
	}
	for range o.Consumers {
		l.Go(l.consume)
	}
	l.Go(l.watchEnds)
}

// consume reads the topic from its start, in order, as long as the load lasts.
func (l *load) consume(ctx context.Context) {
	cl := l.Client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(250*time.Millisecond))
	defer cl.Close()
	process, seq := l.NewProcessID(), int64(0)
	for ctx.Err() == nil {
		asked := l.Now()
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			seq++
			l.Recorder.Read(l.read(r, process, seq, asked))
		})
	}
}

func (l *load) read(r *kgo.Record, process int, seq int64, asked time.Duration) check.Read {
	v, err := check.DecodePayload(r.Value)
	return check.Read{
		Process: process, Session: 1, Seq: seq, Partition: check.Partition{Topic: topic, Index: r.Partition}, Offset: r.Offset,
		Value: v, Corrupt: err != nil, Invoke: asked, Complete: l.Now(),
	}
}

// watchEnds repeatedly records the partitions' high watermarks. An isolated leader does not know
// that it was replaced, and still responds to requests without a leader epoch. Like other clients
// (KIP-320), this one ignores an older leader once it has seen a newer one.
func (l *load) watchEnds(ctx context.Context) {
	cl := l.Client()
	defer cl.Close()
	process := l.NewProcessID()
	epochs := map[int32]int32{}
	for ctx.Err() == nil {
		asked := l.Now()
		ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
		if err == nil {
			ends.Each(func(o kadm.ListedOffset) {
				if o.Err == nil && o.LeaderEpoch >= epochs[o.Partition] {
					epochs[o.Partition] = o.LeaderEpoch
					l.Recorder.ObserveBound(check.BoundObservation{
						Process: process, Bound: check.BoundHighWatermark, Partition: check.Partition{Topic: topic, Index: o.Partition},
						Offset: o.Offset, Invoke: asked, Complete: l.Now(),
					})
				}
			})
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}
