//go:build compare && linux

package compare

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/proc"
)

var fleetSize = flag.Int("fleet-partitions", 100_000, "partitions of TestFailoverOfManyPartitions, from 200 on")

const fleetTopicSize = 100

// fleet is three brokers that each have a replica of every partition.
type fleet struct {
	*proc.Cluster
	t      *testing.T
	client *kgo.Client
	topics []string
	// live are the topics that are written during a failover: the first and the last to be applied.
	live  []string
	acked map[fleetPartition]int64 // the number of acknowledged records
}

type fleetPartition struct {
	topic string
	index int32
}

func TestFailoverOfManyPartitions(t *testing.T) {
	results := newMetricTable(t, "fleet")
	c := proc.NewCluster(t, 3, "leader.imbalance.check.interval.seconds=1")
	f := &fleet{Cluster: c, t: t, acked: map[fleetPartition]int64{}}
	f.Start()
	f.client = f.connect()
	f.step("create", f.create)
	f.step("first records", func() { f.inParts(f.write) })
	time.Sleep(time.Duration(*fleetSize) * 120 * time.Microsecond) // for the first syncs and checkpoints
	for _, role := range []string{"broker", "controller"} {
		victim := f.controller()
		if role == "broker" {
			victim = victim%3 + 1
		}
		writes, all, led := f.failOver(victim)
		what := fmt.Sprintf("%s partitions, kill -9 of a %s: ", thousands(int64(*fleetSize)), role)
		results.add(what+"time until writes resume", millis(writes), "ms").atMost(1000)
		results.add(what+"time until the "+thousands(int64(led))+" partitions that it led have new leaders",
			millis(all), "ms").atMost(1000)
		f.step("return", func() {
			f.Broker(int(victim)).StartWithoutWaiting()
			f.awaitFullISR()
		})
	}
	f.step("read back", func() { f.inParts(f.readBack) })
	before := f.Broker(1).Metric("karst_quorum_image_index")
	took, cpu := f.step("rest", func() { time.Sleep(6 * time.Second) })
	if after := f.Broker(1).Metric("karst_quorum_image_index"); after != before {
		t.Errorf("the idle cluster has changed its metadata %v times", after-before)
	}
	results.add("CPU of an idle broker with a replica of every partition",
		100*cpu.Seconds()/took.Seconds()/3, "% of a core")
	results.add("resident memory of an idle broker with a replica of every partition",
		process(f.Broker(1).PID()).residentMiB(t), "MiB")
}

// step logs the time that do takes, and what the brokers have used.
func (f *fleet) step(name string, do func()) (took, cpu time.Duration) {
	began, before := time.Now(), map[int]time.Duration{}
	for _, b := range f.Brokers {
		if b.Running() {
			before[b.PID()] = process(b.PID()).cpu(f.t)
		}
	}
	do()
	var resident float64
	for _, b := range f.Brokers {
		cpu += process(b.PID()).cpu(f.t) - before[b.PID()]
		resident = max(resident, process(b.PID()).residentMiB(f.t))
	}
	took = time.Since(began)
	f.t.Logf("%s: %v, %v of the brokers' CPU, at most %.0f MiB each", name, took, cpu, resident)
	return took, cpu
}

// connect returns a client that looks for a new leader every 50 ms. By default it would wait 5 s.
func (f *fleet) connect() *kgo.Client {
	const delay = 50 * time.Millisecond
	c, err := kgo.NewClient(kgo.SeedBrokers(f.BootstrapServers()...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(delay), kgo.RetryBackoffFn(func(int) time.Duration { return delay }),
		kgo.ProduceRequestTimeout(2*time.Minute), kgo.MaxBufferedRecords(*fleetSize))
	must(f.t, err)
	f.t.Cleanup(c.Close)
	return c
}

func (f *fleet) create() {
	for i := range *fleetSize / fleetTopicSize {
		f.topics = append(f.topics, fmt.Sprintf("topic-%05d", i))
	}
	f.live = []string{f.topics[0], f.topics[len(f.topics)-1]}
	admin, minimum := kadm.NewClient(f.client), map[string]*string{"min.insync.replicas": new("2")}
	admin.SetTimeoutMillis(120_000)
	for some := range slices.Chunk(f.topics, 50) {
		made, err := admin.CreateTopics(f.t.Context(), fleetTopicSize, 3, minimum, some...)
		must(f.t, err)
		must(f.t, made.Error())
	}
	f.awaitFullISR()
}

// inParts splits all topics among separate clients, so that each has a share that it handles
// quickly.
func (f *fleet) inParts(do func(*kgo.Client, []string)) {
	for some := range slices.Chunk(f.topics, 50) {
		c := f.connect()
		do(c, some)
		c.Close()
	}
}

// write adds a record to each partition of the topics, with acks=all. Its value is its offset.
func (f *fleet) write(c *kgo.Client, topics []string) {
	var records []*kgo.Record
	for _, topic := range topics {
		for i := range int32(fleetTopicSize) {
			p := fleetPartition{topic, i}
			records = append(records, &kgo.Record{Topic: topic, Partition: i, Value: fmt.Append(nil, f.acked[p])})
			f.acked[p]++
		}
	}
	must(f.t, c.ProduceSync(f.t.Context(), records...).FirstErr())
}

// metadata returns one broker's view of the given topics, or of all topics. It returns nil if the
// broker does not respond.
func (f *fleet) metadata(broker int32, topics ...string) *kmsg.MetadataResponse {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, _ := req.RequestWith(f.t.Context(), f.client.SeedBrokers()[broker-1]) // callers retry
	return resp
}

func (f *fleet) controller() int32 { return f.metadata(1, f.live...).ControllerID }

// count returns how many partitions of a response match.
func count(resp *kmsg.MetadataResponse, match func(*kmsg.MetadataResponseTopicPartition) bool) (n int) {
	for i := 0; resp != nil && i < len(resp.Topics); i++ {
		for j := range resp.Topics[i].Partitions {
			if match(&resp.Topics[i].Partitions[j]) {
				n++
			}
		}
	}
	return n
}

// awaitFullISR waits until all brokers report full ISRs, and the preferred replicas lead.
func (f *fleet) awaitFullISR() {
	whole := func(p *kmsg.MetadataResponseTopicPartition) bool {
		return len(p.ISR) == 3 && p.Leader == p.Replicas[0]
	}
	for broker := int32(1); broker <= 3; broker++ {
		await(f.t, "the ISRs are whole", func() bool {
			if count(f.metadata(broker, f.live...), whole) < len(f.live)*fleetTopicSize {
				return false
			}
			if count(f.metadata(broker), whole) == *fleetSize {
				return true
			}
			time.Sleep(time.Second) // that request is expensive
			return false
		})
	}
}

// failOver kills a broker. It returns the time until a client's next write to each live partition
// is acknowledged, and the time until the sending of the metadata requests which show that the
// other brokers lead all partitions between them. A broker lists itself as the leader only where it
// accepts writes.
func (f *fleet) failOver(victim int32) (writes, all time.Duration, led int) {
	ledBy := func(broker int32) int {
		return count(f.metadata(broker), func(p *kmsg.MetadataResponseTopicPartition) bool { return p.Leader == broker })
	}
	writer := f.connect()
	defer writer.Close()
	f.write(writer, f.live)
	led = ledBy(victim)
	began := time.Now()
	f.Broker(int(victim)).Kill()
	dead := time.Since(began)
	f.write(writer, f.live)
	writes = time.Since(began)
	await(f.t, "all partitions have a leader", func() bool {
		other := make(chan int)
		all = time.Since(began)
		go func() { other <- ledBy(victim%3 + 1) }()
		return ledBy((victim+1)%3+1)+<-other == *fleetSize
	})
	f.t.Logf("broker %d had ended after %v, writes went on after %v", victim, dead, writes)
	return writes, all, led
}

// readBack finds each acknowledged record once, at its offset.
func (f *fleet) readBack(reader *kgo.Client, topics []string) {
	var missing int64
	for p, n := range f.acked {
		if _, ok := slices.BinarySearch(topics, p.topic); ok {
			missing += n
		}
	}
	if sum, _ := ends(f.t, reader, topics...); sum != missing {
		f.t.Fatalf("the partitions have %d records, %d were acknowledged", sum, missing)
	}
	reader.AddConsumeTopics(topics...)
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Minute)
	defer cancel()
	for missing > 0 {
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			missing--
			if string(r.Value) != strconv.FormatInt(r.Offset, 10) {
				f.t.Fatalf("%s-%d has record %s at offset %d", r.Topic, r.Partition, r.Value, r.Offset)
			}
		})
		must(f.t, ctx.Err())
	}
}
