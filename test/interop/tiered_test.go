package interop

import (
	"bufio"
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

const tieredTopic = "clicks"

// pass is one read of the tiered topic, up to its last record.
type pass struct {
	isolation string
	time      int64    // where it begins; 0: at offset 0
	want      []string // as recordLine makes them
}

func recordLine(offset int64, at time.Time, key, value, header []byte) string {
	return fmt.Sprintf("%d %d %x %x %x", offset, at.UnixMilli(), key, value, header)
}

// tieredReader is a client that makes the passes in order, and emits a line for each record.
type tieredReader func(ctx context.Context, bootstrap string, last int64, passes []pass, emit func(string)) error

// No broker has a record on its disk, and the cache holds a fifth of them. In each pass, the leader
// is killed when all clients have read a third.
func TestClientsReadATieredTopicWhileLeadersDie(t *testing.T) {
	t.Parallel()
	store := s3test.StartSeaweedFSOrFake(t)
	settings := []string{
		"karst.store.piece.bytes=131072", "karst.store.block.bytes=16384", "karst.store.cache.bytes=262144",
		"karst.store.upload.interval.ms=200", "remote.log.manager.task.interval.ms=100",
		"log.retention.check.interval.ms=100", "offsets.topic.num.partitions=1",
		"karst.store.key=" + strings.Repeat("01", 32),
	}
	for name, value := range store.BrokerSettings() {
		settings = append(settings, name+"="+value)
	}
	c := serveCluster(t, settings...)
	kafkaTool := func(class string, args ...string) []string {
		return javaArgs(tool(t, "KAFKA_JARS"), append([]string{class, "--bootstrap-server", c.bootstrap()}, args...)...)
	}
	run(t, nil, "java", kafkaTool("org.apache.kafka.tools.TopicCommand", "--create", "--topic", tieredTopic,
		"--partitions", "1", "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1")...)
	passes, last := writeTiered(t, c.bootstrap())
	client := orPanic(kgo.NewClient(kgo.SeedBrokers(strings.Split(c.bootstrap(), ",")...),
		kgo.MetadataMinAge(10*time.Millisecond)))
	defer client.Close()
	admin := kadm.NewClient(client)
	retryUntilDone(t, "the records have left the disks", func(ctx context.Context) error {
		dirs, err := admin.DescribeAllLogDirs(ctx, nil)
		dirs.Each(func(d kadm.DescribedLogDir) {
			if size := d.Topics[tieredTopic][0].Size; size > 0 {
				err = fmt.Errorf("broker %d has %d bytes", d.Broker, size)
			}
		})
		return err
	})
	store.SetFault(objstoretest.Fault{Delay: 40 * time.Millisecond})

	readers := map[string]tieredReader{
		"Java": javaReader(tool(t, "KAFKA_JARS")), "librdkafka": readWithLibrdkafka, "franz-go": readWithFranz,
	}
	readDuring(t, c, last, passes, readers, func(proceed func()) {
		var leader *proc.Broker
		retryUntilDone(t, "the leader is known", func(ctx context.Context) error {
			topics, err := admin.ListTopics(ctx, tieredTopic)
			if id := topics[tieredTopic].Partitions[0].Leader; err == nil && id > 0 {
				leader = c.Brokers[id-1]
				return nil
			}
			return fmt.Errorf("%v, %v", topics, err)
		})
		before := store.BytesTransferred(objstore.OpGet)
		leader.Kill()
		proceed()
		leader.StartWithoutWaiting()
		c.awaitHealthy()
		testkit.Await(t, func() error {
			if n := store.BytesTransferred(objstore.OpGet) - before; n < 64<<10 {
				return fmt.Errorf("the store has served %d bytes since the kill", n)
			}
			return nil
		})
	})

	end := last + 2 // after the marker
	for spec, want := range map[string]int64{"earliest": 0, "earliest-local": end, "latest-tiered": end - 1} {
		args := kafkaTool("org.apache.kafka.tools.GetOffsetShell", "--topic", tieredTopic, "--time", spec)
		if got := run(t, nil, "java", args...); got != fmt.Sprintf("%s:0:%d\n", tieredTopic, want) {
			t.Errorf("kafka-get-offsets --time %s: %q, want %d", spec, got, want)
		}
	}
	out, err := exec.Command("java", kafkaTool("org.apache.kafka.tools.ConfigCommand", "--alter",
		"--topic", tieredTopic, "--add-config", "remote.storage.enable=false")...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "InvalidConfigurationException: It is invalid to disable remote") {
		t.Errorf("kafka-configs turns tiering off: %v\n%s", err, tail(string(out)))
	}
}

// writeTiered writes about 1.3 MB in transactions of three producers with three codecs. The
// transactions overlap, and every third is aborted.
func writeTiered(t *testing.T, bootstrap string) (passes []pass, last int64) {
	const rounds, perTransaction = 10, 50
	var producers []*kgo.Client
	for i, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		p := orPanic(kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.DefaultProduceTopic(tieredTopic),
			kgo.TransactionalID(fmt.Sprint("writer-", i)), kgo.ProducerBatchCompression(codec),
			kgo.ProducerBatchMaxBytes(10_000), kgo.TransactionTimeout(2*time.Minute)))
		defer p.Close()
		producers = append(producers, p)
	}
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	// A timestamp lookup also finds markers, so the records get later timestamps than the markers.
	random, at := rand.NewChaCha8([32]byte{}), time.Now().Add(15*time.Minute).Truncate(time.Second)
	middle := at.Add(rounds*perTransaction*time.Second + 17500*time.Millisecond).UnixMilli() // inside a batch
	passes = []pass{
		{isolation: "read_uncommitted"},
		{isolation: "read_committed"},
		{isolation: "read_uncommitted", time: middle},
		{isolation: "read_committed", time: middle},
	}
	for round := range rounds + 1 {
		if round == rounds {
			producers = producers[:1] // so that the last record is committed, and one marker follows it
		}
		commits := func(i int) bool { return round == rounds || (round+i)%3 != 1 }
		for i, p := range producers {
			must(p.BeginTransaction())
			var records []*kgo.Record
			for range perTransaction {
				b := make([]byte, 24+random.Uint64()%1700)
				_, _ = random.Read(b) // never fails
				at = at.Add(time.Second)
				records = append(records, &kgo.Record{
					Timestamp: at, Key: b[:8], Headers: []kgo.RecordHeader{{Key: "h", Value: b[8:16]}}, Value: b[16:],
				})
			}
			must(p.ProduceSync(t.Context(), records...).FirstErr())
			for _, r := range records {
				for n := range passes {
					if p := &passes[n]; r.Timestamp.UnixMilli() >= p.time && (commits(i) || p.isolation != "read_committed") {
						p.want = append(p.want, recordLine(r.Offset, r.Timestamp, r.Key, r.Value, r.Headers[0].Value))
					}
				}
				last = r.Offset
			}
		}
		for i, p := range producers {
			must(p.EndTransaction(t.Context(), kgo.TransactionEndTry(commits(i))))
		}
	}
	return passes, last
}

// readDuring runs the readers and compares what they read. When all have read a third of a pass, it
// calls disturb, and blocks them until disturb calls proceed.
func readDuring(t *testing.T, c *cluster, last int64, passes []pass, readers map[string]tieredReader,
	disturb func(proceed func()),
) {
	var want []string
	var stops []int
	for _, p := range passes {
		stops, want = append(stops, len(want)+len(p.want)/3), append(want, p.want...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	arrived := make(chan chan struct{})
	for name, read := range readers {
		running.Go(func() {
			var n int
			err := read(ctx, c.bootstrap(), last, passes, func(line string) {
				if ctx.Err() == nil && (n >= len(want) || line != want[n]) {
					t.Errorf("%s: record %d is %.60s, want %.60s", name, n, line, want[min(n, len(want)-1)])
					cancel()
				}
				if n++; slices.Contains(stops, n) {
					proceed := make(chan struct{})
					select {
					case arrived <- proceed:
					case <-ctx.Done():
					}
					select {
					case <-proceed:
					case <-ctx.Done():
					}
				}
			})
			if err != nil || n != len(want) {
				t.Errorf("%s read %d of %d records: %v", name, n, len(want), err)
				cancel()
			}
		})
	}
	for range passes {
		var held []chan struct{}
		for range readers {
			select {
			case proceed := <-arrived:
				held = append(held, proceed)
			case <-ctx.Done():
				t.Fatal("the readers have stopped")
			}
		}
		disturb(func() {
			for _, proceed := range held {
				close(proceed)
			}
		})
	}
	running.Wait()
}

// javaReader stops when emit does, because its lines soon fill the pipe.
func javaReader(jars string) tieredReader {
	return func(ctx context.Context, bootstrap string, last int64, passes []pass, emit func(string)) error {
		args := []string{"clients/TieredReader.java", bootstrap, tieredTopic, fmt.Sprint(last)}
		for _, p := range passes {
			args = append(args, fmt.Sprint(p.isolation, "@", p.time))
		}
		cmd, stderr := exec.CommandContext(ctx, "java", javaArgs(jars, args...)...), &strings.Builder{}
		cmd.Stderr = stderr
		out := bufio.NewScanner(orPanic(cmd.StdoutPipe()))
		if err := cmd.Start(); err != nil {
			return err
		}
		for out.Scan() {
			emit(out.Text())
		}
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%w: %s", err, tail(stderr.String()))
		}
		return nil
	}
}

func readWithFranz(ctx context.Context, bootstrap string, last int64, passes []pass, emit func(string)) error {
	for _, p := range passes {
		from, isolation := kgo.NewOffset().At(0), kgo.ReadUncommitted()
		if p.time != 0 {
			from = from.AfterMilli(p.time)
		}
		if p.isolation == "read_committed" {
			isolation = kgo.ReadCommitted()
		}
		c := orPanic(kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.FetchIsolationLevel(isolation),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{tieredTopic: {0: from}}),
			kgo.FetchMaxPartitionBytes(32768), kgo.MetadataMinAge(100*time.Millisecond)))
		defer c.Close()
		for at := int64(-1); at < last; {
			fetches := c.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return err
			}
			for _, r := range fetches.Records() {
				at = r.Offset
				emit(recordLine(at, r.Timestamp, r.Key, r.Value, r.Headers[0].Value))
			}
		}
	}
	return nil
}

func readWithLibrdkafka(ctx context.Context, bootstrap string, last int64, passes []pass, emit func(string)) error {
	for _, p := range passes {
		c := orPanic(kafka.NewConsumer(&kafka.ConfigMap{
			"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": false, "log_level": 0,
			"auto.offset.reset": "error", "isolation.level": p.isolation, "max.partition.fetch.bytes": 32768,
			"queued.min.messages": 50, "fetch.queue.backoff.ms": 10,
		}))
		defer c.Close()
		from := []kafka.TopicPartition{{Topic: new(tieredTopic), Offset: kafka.Offset(p.time)}}
		for found := p.time == 0; !found && ctx.Err() == nil; { // the lookup fails when the broker that serves it is killed
			if at, err := c.OffsetsForTimes(from, 10_000); err == nil && at[0].Error == nil {
				from, found = at, true
			}
		}
		if err := c.Assign(from); err != nil {
			return err
		}
		for at := int64(-1); at < last && ctx.Err() == nil; {
			switch e := c.Poll(100).(type) {
			case *kafka.Message:
				at = int64(e.TopicPartition.Offset)
				emit(recordLine(at, e.Timestamp, e.Key, e.Value, e.Headers[0].Value))
			case kafka.Error:
				if e.Code() != kafka.ErrTransport && e.Code() != kafka.ErrAllBrokersDown {
					return e
				}
			}
		}
	}
	return ctx.Err()
}
