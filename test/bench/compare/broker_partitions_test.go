//go:build compare && linux

package compare

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
)

var partitionCount = flag.Int("partitions", 10_000, "partitions of TestManyPartitionsOnOneBroker, in thousands")

// largeBroker is one broker with many topics of partitionsPerTopic partitions each.
type largeBroker struct {
	*proc.Broker
	t      *testing.T
	topics []string
	rounds int64 // records in each partition
}

const partitionsPerTopic = 1000

func TestManyPartitionsOnOneBroker(t *testing.T) {
	f := newMetricTable(t, "partitions")
	c := &largeBroker{Broker: startKarst(t).Broker(1), t: t}
	for i := range *partitionCount / partitionsPerTopic {
		c.topics = append(c.topics, fmt.Sprint("many-", i))
	}
	n, pid := len(c.topics)*partitionsPerTopic, process(c.PID())
	what := thousands(int64(n)) + " partitions: "

	admin := kadm.NewClient(connect(t, c.Addr))
	admin.SetTimeoutMillis(120_000)
	cpu, empty := pid.cpu(t), pid.residentMiB(t)
	for _, topic := range c.topics {
		_, err := admin.CreateTopic(t.Context(), partitionsPerTopic, 1, nil, topic)
		must(t, err)
	}
	c.write()
	time.Sleep(2 * time.Second) // each metrics scrape would count as CPU time
	await(t, "all is synced", func() bool { return c.Metric("karst_storage_unsynced_age_seconds") == 0 })
	f.add(what+"CPU to create one, write a record and sync it",
		millis(pid.cpu(t)-cpu)/float64(n), "ms").atMost(0.5)

	time.Sleep(10 * time.Second) // for two rounds of checkpoints, and the release of memory
	f.add(what+"resident memory per idle replica", (pid.residentMiB(t)-empty)*1024/float64(n), "KiB").atMost(4)
	f.add(what+"restart after kill -9, with all records synced", c.restart(), "ms").atMost(1000)
	f.add(what+"restart after kill -9, with an unsynced record in each", c.restart(), "ms").atMost(1000)
}

// restart kills the broker, and returns the milliseconds from its restart until every partition has
// accepted a write.
func (c *largeBroker) restart() float64 {
	c.Kill()
	began := time.Now()
	c.Start()
	c.write()
	return millis(time.Since(began))
}

// write adds a record to each partition. Its offset shows that no earlier one was lost.
func (c *largeBroker) write() {
	client := connect(c.t, c.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite(),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(*partitionCount))
	var records []*kgo.Record
	for _, topic := range c.topics {
		for i := range int32(partitionsPerTopic) {
			records = append(records, &kgo.Record{Topic: topic, Partition: i, Value: make([]byte, 100)})
		}
	}
	must(c.t, client.ProduceSync(c.t.Context(), records...).FirstErr())
	for _, r := range records {
		if r.Offset != c.rounds {
			c.t.Fatalf("%s-%d wrote at offset %d, want %d", r.Topic, r.Partition, r.Offset, c.rounds)
		}
	}
	c.rounds++
}
