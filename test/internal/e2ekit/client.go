package e2ekit

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/proc"
)

// Client returns a client that is closed when the test ends. It has a short retry backoff, since
// the tests stop brokers, and more retries than the default of 20, which would be used up before a
// busy broker has loaded a coordinator.
func Client(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(addr), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RetryTimeout(time.Minute), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50 * time.Millisecond),
		kgo.RequestRetries(500),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// PlainClient returns a client of all brokers that has the default retry settings and does not
// compress.
func PlainClient(t *testing.T, c *proc.Cluster, opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.BootstrapServers()...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	NoError(t, err)
	t.Cleanup(cl.Close)
	return cl
}

// Within is a context for one step of a test.
func Within(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Create makes a topic; configs are pairs of name and value.
func Create(t *testing.T, cl *kgo.Client, topic string, partitions int32, configs ...string) {
	t.Helper()
	set := map[string]*string{}
	for i := 0; i < len(configs); i += 2 {
		set[configs[i]] = &configs[i+1]
	}
	if _, err := kadm.NewClient(cl).CreateTopic(Within(t), partitions, 1, set, topic); err != nil {
		t.Fatalf("create %s: %v", topic, err)
	}
}

// Produce writes values from..to-1 to partition 0 and waits for them.
func Produce(t *testing.T, cl *kgo.Client, topic string, from, to uint64, size int) {
	t.Helper()
	records := make([]*kgo.Record, 0, to-from)
	for n := from; n < to; n++ {
		records = append(records, &kgo.Record{Topic: topic, Value: Value(n, size)})
	}
	if err := cl.ProduceSync(Within(t), records...).FirstErr(); err != nil {
		t.Fatalf("produce to %s: %v", topic, err)
	}
}

// Read returns the records of a topic's partition 0 from its start to its end, which must be there.
func Read(t *testing.T, addr, topic string, opts ...kgo.Opt) []*kgo.Record {
	t.Helper()
	cl := Client(t, addr, append([]kgo.Opt{
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}),
	}, opts...)...)
	defer cl.Close()
	start, end := Offsets(t, cl, topic)
	var records []*kgo.Record
	for next := start; next < end; {
		fetches := cl.PollFetches(Within(t))
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %s at %d of %d: %v", topic, next, end, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			records = append(records, r)
			next = r.Offset + 1
		})
	}
	return records
}

// Offsets returns the start and end offsets of a topic's partition 0.
func Offsets(t *testing.T, cl *kgo.Client, topic string) (start, end int64) {
	t.Helper()
	adm := kadm.NewClient(cl)
	starts, err := adm.ListStartOffsets(Within(t), topic)
	if err != nil {
		t.Fatal(err)
	}
	ends, err := adm.ListEndOffsets(Within(t), topic)
	if err != nil {
		t.Fatal(err)
	}
	s, _ := starts.Lookup(topic, 0)
	e, _ := ends.Lookup(topic, 0)
	if err := errors.Join(s.Err, e.Err); err != nil {
		t.Fatalf("offsets of %s: %v", topic, err)
	}
	return s.Offset, e.Offset
}

// FollowInGroup consumes a topic in the background. The returned function waits for n different
// records and closes the consumer.
func FollowInGroup(t *testing.T, topic string, opts ...kgo.Opt) func(n int) {
	cl := Client(t, "", append([]kgo.Opt{
		kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(200 * time.Millisecond),
	}, opts...)...)
	ctx, cancel := context.WithCancel(t.Context())
	var count atomic.Int64
	var reading sync.WaitGroup
	reading.Go(func() {
		seen := map[string]bool{}
		for ctx.Err() == nil {
			cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { seen[string(r.Value)] = true })
			count.Store(int64(len(seen)))
		}
	})
	t.Cleanup(reading.Wait)
	return func(n int) {
		t.Helper()
		testkit.Eventually(t, "the group has read "+topic, func() bool { return count.Load() == int64(n) })
		cancel()
		cl.Close()
	}
}

// AwaitRegistry repeats a call to one broker until the response has a status, and returns the
// response.
func AwaitRegistry(t *testing.T, b *proc.Broker, status int, method, uri, body string) (reply string) {
	t.Helper()
	cl := Client(t, b.Addr, kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"))
	defer cl.Close()
	q := kctlmsg.SchemaRegistryRequest{Method: method, URI: uri, Body: []byte(body)}
	for ctx := Within(t); ; time.Sleep(20 * time.Millisecond) {
		a, err := kctlmsg.CallSchemaRegistry.Call(ctx, cl.SeedBrokers()[0], q)
		if a.Status == status {
			return string(a.Body)
		} else if ctx.Err() != nil || a.Status != 0 && a.Status < 500 {
			t.Fatalf("%s %s: %d %s %v, want %d", method, uri, a.Status, a.Body, err, status)
		}
	}
}
