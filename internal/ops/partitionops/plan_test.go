package partitionops

import (
	"cmp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/ops"
)

func anything(int32) bool { return true }

func TestPlansMoveAsLittleAsTheyCan(t *testing.T) {
	brokers := []BrokerPlace{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}
	rows := []PartitionRow{
		{TopicPartition: ops.TopicPartition{Topic: "t", Partition: 0}, Replicas: []int32{1, 2}},
		{TopicPartition: ops.TopicPartition{Topic: "t", Partition: 1}, Replicas: []int32{2, 3}},
	}
	for _, c := range []struct {
		name    string
		allowed func(int32) bool
		size    int
		want    [][]int32
	}{
		{"away from 2", func(b int32) bool { return b != 2 }, 0, [][]int32{{1, 4}, {3, 4}}},
		{"more replicas", anything, 3, [][]int32{{1, 2, 4}, {2, 3, 4}}},
		{"fewer replicas: the leader stays", anything, 1, [][]int32{{1}, {2}}},
		{"only to 3 and 4", func(b int32) bool { return b > 2 }, 0, [][]int32{{4, 3}, {3, 4}}},
	} {
		p := NewPlanner(brokers, rows)
		for i, r := range rows {
			if got := p.Place(r, c.allowed, cmp.Or(c.size, len(r.Replicas))); !slices.Equal(got, c.want[i]) {
				t.Errorf("%s: partition %d: %v, want %v", c.name, i, got, c.want[i])
			}
		}
	}
}

func TestPlansUseOtherRacks(t *testing.T) {
	brokers := []BrokerPlace{{1, "a"}, {2, "a"}, {3, "b"}}
	row := PartitionRow{Replicas: []int32{1}}
	if got := NewPlanner(brokers, []PartitionRow{row}).Place(row, anything, 2); !slices.Equal(got, []int32{1, 3}) {
		t.Error(got)
	}
}

// Whatever the beginning, a rebalance keeps the number of replicas, puts none twice on a broker, and ends with brokers that
// differ by one at most.
func TestRebalanceEvensOut(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var brokers []BrokerPlace
		var ids []int32
		for i := range rapid.IntRange(1, 6).Draw(t, "brokers") {
			brokers, ids = append(brokers, BrokerPlace{ID: int32(i + 1)}), append(ids, int32(i+1))
		}
		var rows []PartitionRow
		for i := range rapid.IntRange(1, 40).Draw(t, "partitions") {
			all := rapid.Permutation(ids).Draw(t, "replicas")
			rows = append(rows, PartitionRow{
				TopicPartition: ops.TopicPartition{Topic: "t", Partition: int32(i)},
				Replicas:       all[:rapid.IntRange(1, len(all)).Draw(t, "rf")],
			})
		}
		before := slices.Clone(rows)
		p := NewPlanner(brokers, rows)
		p.Even(rows)
		for i, r := range rows {
			unique := slices.Compact(slices.Sorted(slices.Values(r.Replicas)))
			if len(r.Replicas) != len(before[i].Replicas) || len(unique) != len(r.Replicas) {
				t.Fatalf("%v became %v", before[i].Replicas, r.Replicas)
			}
		}
		spread := p.sorted(p.replicas)
		if d := p.replicas[spread[len(spread)-1]] - p.replicas[spread[0]]; d > 1 {
			t.Fatalf("replicas differ by %d: %v", d, p.replicas)
		}
	})
}
