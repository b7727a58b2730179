//go:build compare && linux

package compare

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/test/internal/proc"
)

// These are the goals for tiering and backups that apply to Karst alone, without a baseline.

var (
	distantMiB    = flag.Int64("distant", 384, "MiB in a store that responds after 30 ms")
	produceFor    = flag.Duration("produce", 4*time.Second, "each of six spans in which produce is timed")
	cutPartitions = flag.Int("backup-partitions", 40_000, "partitions in a backup")
)

func startWith(t *testing.T, settings ...string) (*proc.Cluster, *kgo.Client) {
	c := proc.NewCluster(t, 1, settings...)
	c.Start()
	return c, connect(t, c.Broker(1).Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func TestTieringWithAHighLatencyStore(t *testing.T) {
	f := newMetricTable(t, "distant-store")
	store, settings := s3test.Start(t), []string{"log.retention.check.interval.ms=1000"}
	for name, value := range store.BrokerSettings() {
		settings = append(settings, name+"="+value)
	}
	_, c := startWith(t, settings...)
	createOnFirst(t, c, "bulk", 1, "remote.storage.enable=true", "local.retention.ms=1")
	fill(t, c, "bulk", 1, *distantMiB<<20)
	awaitRemote(t, c, "bulk")
	store.SetFault(objstoretest.Fault{Delay: 30 * time.Millisecond})
	before := store.RequestCount(objstore.OpGet)
	rate := readRate(t, c, "bulk", 1, *distantMiB<<20*2/3)
	t.Logf("%d requests", store.RequestCount(objstore.OpGet)-before)
	f.add("one reader of one partition, from an object store with 30 ms of latency", rate, "MB/s").atLeast(100)
}

// The producer writes 32 MB/s, so a data object is uploaded every two seconds. Periods with and
// without uploads alternate. The store shares the broker's disk.
func TestProduceLatencyDuringTiering(t *testing.T) {
	f := newMetricTable(t, "uploads")
	f.baseline = "without uploads"
	cluster, c := startWith(t, "karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=1000")
	createOnFirst(t, c, "plain", 1)
	createOnFirst(t, c, "tiered", 1, "remote.storage.enable=true")
	producer := connect(t, cluster.Broker(1).Addr, kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	latencies := map[string][]time.Duration{}
	for range 3 {
		for _, topic := range []string{"plain", "tiered"} {
			syscall.Sync()
			latencies[topic] = append(latencies[topic], produceSteadily(t, producer, topic, *produceFor)...)
			time.Sleep(1500 * time.Millisecond) // the last upload is no part of the next span
		}
	}
	plain, tiered := percentile99(latencies["plain"]), percentile99(latencies["tiered"])
	f.addPair("produce p99 at 32 MB/s, with uploads", millis(tiered), millis(plain), "ms").atMost(1.2)
	if cluster.Broker(1).Metric(`karst_store_bytes_total{op="put"}`) == 0 {
		t.Error("nothing was uploaded")
	}
}

// produceSteadily sends 32 KB every millisecond, whether or not the previous record has been
// acknowledged.
func produceSteadily(t *testing.T, c *kgo.Client, topic string, span time.Duration) []time.Duration {
	value := make([]byte, 32_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value) // never fails
	latencies, began := make([]time.Duration, span/time.Millisecond), time.Now()
	var pendingAcks sync.WaitGroup
	for i := range latencies {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Millisecond)))
		sent := time.Now()
		pendingAcks.Add(1)
		c.Produce(t.Context(), &kgo.Record{Topic: topic, Value: value}, func(_ *kgo.Record, err error) {
			defer pendingAcks.Done()
			latencies[i] = time.Since(sent)
			if err != nil {
				t.Error(err)
			}
		})
	}
	pendingAcks.Wait()
	return latencies
}

func percentile99(d []time.Duration) time.Duration {
	slices.Sort(d)
	return d[len(d)*99/100].Round(10 * time.Microsecond)
}

// One partition in a hundred has records. A producer commits all the time.
func TestBackupDelaysCommitsOnlyBriefly(t *testing.T) {
	const backups, perTopic = 5, 1000
	f := newMetricTable(t, "backup")
	cluster, c := startWith(t, "karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0")
	var records []*kgo.Record
	for i := range *cutPartitions / perTopic {
		createTopics(t, c, perTopic, fmt.Sprint("many-", i))
		for p := int32(0); p < perTopic; p += 100 {
			records = append(records, &kgo.Record{Topic: fmt.Sprint("many-", i), Partition: p, Value: []byte("v")})
		}
	}
	must(t, c.ProduceSync(t.Context(), records...).FirstErr())
	producer := connect(t, cluster.Broker(1).Addr, kgo.TransactionalID("steady"), kgo.ProducerLinger(0))
	commit := func() time.Duration {
		must(t, producer.BeginTransaction())
		must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "many-0", Value: []byte("v")}).FirstErr())
		began := time.Now()
		must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
		return time.Since(began)
	}
	commit()
	cluster.MustKctl("backup", "create") // the first one also uploads
	held := func() float64 { return cluster.Broker(1).Metric("karst_backup_hold_seconds_sum") }
	var longestHold, longestCommit float64
	for range backups {
		before, done := held(), make(chan string, 1)
		go func() {
			_, errOut, status := cluster.Kctl("backup", "create")
			done <- fmt.Sprint(status, " ", errOut)
		}()
		for len(done) == 0 {
			longestCommit = max(longestCommit, commit().Seconds())
		}
		if result := <-done; result[0] != '0' {
			t.Fatalf("kctl backup create: status %s", result)
		}
		longestHold = max(longestHold, held()-before)
	}
	f.add("longest time that commits were held back, in five backups of "+thousands(int64(*cutPartitions))+" partitions",
		1000*longestHold, "ms").atMost(100)
	f.add("slowest commit during the five backups", 1000*longestCommit, "ms")
	if longestHold == 0 {
		t.Error("no hold was counted")
	}
}
