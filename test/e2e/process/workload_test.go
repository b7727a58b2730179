package process

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// newLoad returns a load whose clients have the same retry settings as those of client, and whose
// values have that much padding.
func newLoad(t *testing.T, seeds []string, padding int, opts ...kgo.Opt) *workload.Load {
	l := workload.New(t, seeds, append([]kgo.Opt{
		kgo.RetryTimeout(time.Minute), kgo.RequestRetries(500), kgo.MetadataMinAge(20 * time.Millisecond),
	}, opts...)...)
	l.Payload = func(n int64) []byte { return value(uint64(n), padding) }
	return l
}

// drive begins writing about perSecond records, each on its own, to a topic's partitions in turn.
func drive(t *testing.T, c *proc.Cluster, topic string, partitions int32, perSecond int,
	opts ...kgo.Opt,
) *workload.Load {
	l := newLoad(t, c.Bootstrap(), 20, opts...)
	l.Stream(topic, partitions, time.Second/time.Duration(perSecond), kgo.RecordDeliveryTimeout(2*time.Minute),
		kgo.MaxBufferedRecords(1<<20))
	return l
}

// readPartition returns all records of a partition up to its end at the beginning of the call.
func readPartition(t *testing.T, addr, topic string, partition int32, opts ...kgo.Opt) []*kgo.Record {
	t.Helper()
	start := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}})
	cl := client(t, addr, append([]kgo.Opt{start}, opts...)...)
	defer cl.Close()
	var end int64
	testkit.Eventually(t, "the end of "+topic+" is known", func() bool {
		ends, err := kadm.NewClient(cl).ListEndOffsets(within(t), topic)
		e, ok := ends.Lookup(topic, partition)
		if err != nil || !ok || e.Err != nil {
			return false
		}
		end = e.Offset
		return true
	})
	var records []*kgo.Record
	for next := int64(0); next < end; {
		fetches := cl.PollFetches(within(t))
		if err := fetches.Err(); err != nil {
			t.Fatalf("read %s-%d at %d of %d: %v", topic, partition, next, end, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset != next {
				t.Fatalf("%s-%d: offset %d follows %d", topic, partition, r.Offset, next-1)
			}
			records = append(records, r)
			next = r.Offset + 1
		})
	}
	return records
}
