package process

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// readPartition returns all records of a partition up to its end at the beginning of the call.
func readPartition(t *testing.T, addr, topic string, partition int32, opts ...kgo.Opt) []*kgo.Record {
	t.Helper()
	start := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}})
	cl := e2ekit.Client(t, addr, append([]kgo.Opt{start}, opts...)...)
	defer cl.Close()
	var end int64
	testkit.Eventually(t, "the end of "+topic+" is known", func() bool {
		ends, err := kadm.NewClient(cl).ListEndOffsets(e2ekit.Within(t), topic)
		e, ok := ends.Lookup(topic, partition)
		if err != nil || !ok || e.Err != nil {
			return false
		}
		end = e.Offset
		return true
	})
	var records []*kgo.Record
	for next := int64(0); next < end; {
		fetches := cl.PollFetches(e2ekit.Within(t))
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
