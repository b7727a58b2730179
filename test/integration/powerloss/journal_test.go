package powerloss

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/storage/dirstate"
)

const slowPartitions = 1000

// trickle writes one record to each partition of the topic slow.
func (s *testCluster) trickle(value string) {
	s.Helper()
	records := make([]*kgo.Record, slowPartitions)
	for i := range records {
		records[i] = &kgo.Record{Topic: "slow", Partition: int32(i), Value: fmt.Append(nil, value, i)}
	}
	s.Must(s.NewClient().ProduceSync(s.Ctx(), records...).FirstErr())
}

// countZero returns on how many brokers a gauge is 0.
func (s *testCluster) countZero(gauge string) (brokers int) {
	for _, m := range s.Brokers {
		families, err := m.Node().Gatherer().Gather()
		s.Must(err)
		for _, f := range families {
			if f.GetName() == gauge && f.GetMetric()[0].GetGauge().GetValue() == 0 {
				brokers++
			}
		}
	}
	return brokers
}

// allSynced reports whether no broker has an unsynced record.
func (s *testCluster) allSynced() bool {
	return s.countZero("karst_storage_unsynced_age_seconds") == len(s.Brokers)
}

// startJournals writes to the topic "first" until all brokers use their journals.
func (s *testCluster) startJournals() {
	cl := s.NewClient()
	testkit.Eventually(s, "all brokers use their journals", func() bool {
		s.Must(cl.ProduceSync(s.Ctx(), &kgo.Record{Topic: "first"}).FirstErr())
		return s.countZero("karst_storage_journal_bytes") == 0
	})
}

// A thousand low-traffic partitions go through two power losses, and lose nothing that only the
// journal has synced. With fsync that is everything acknowledged, and with cache everything older
// than the flush interval.
func TestLowTrafficPartitionsSurvivePowerLoss(t *testing.T) {
	testkit.Slow(t)
	for _, durability := range []string{synced, unsynced} {
		t.Run(durability, func(t *testing.T) {
			onEachSize(t, func(s *testCluster) { slowPartitionsSurvive(s, durability) }, "karst.flush.interval.ms=1000")
		})
	}
}

func slowPartitionsSurvive(s *testCluster, durability string) {
	configs := map[string]*string{"karst.durability": &durability}
	_, err := s.admin().CreateTopic(s.Ctx(), slowPartitions, int16(len(s.Brokers)), configs, "slow")
	s.Must(err)
	configs = map[string]*string{"karst.durability": new(synced)}
	_, err = s.admin().CreateTopic(s.Ctx(), 1, int16(len(s.Brokers)), configs, "first")
	s.Must(err)
	values := []string{"a", "b", "c", "d"}
	for round := range slices.Chunk(values, 2) {
		s.startJournals()
		for _, value := range round {
			s.trickle(value)
		}
		if durability == unsynced {
			testkit.Eventually(s, "all replicas have synced their records", s.allSynced)
		}
		s.cutAllPower()
		for i, m := range s.Brokers {
			if entries, err := m.Disk.ReadDir(m.Data + "/log"); err != nil || !dirstate.HasJournalFileList(entries) {
				s.Fatalf("broker %d has no journal: %v", i+1, err)
			}
		}
		s.start()
	}
	cl, next := s.NewClient(kgo.ConsumeTopics("slow")), make([]int, slowPartitions)
	for ctx, left := s.Ctx(), slowPartitions*len(values); left > 0; {
		for _, r := range cl.PollFetches(ctx).Records() {
			if want := fmt.Sprint(values[next[r.Partition]], r.Partition); string(r.Value) != want {
				s.Fatalf("offset %d has %q, want %q", r.Offset, r.Value, want)
			}
			next[r.Partition]++
			left--
		}
		if ctx.Err() != nil {
			s.Fatalf("%d records are missing", left)
		}
	}
}
