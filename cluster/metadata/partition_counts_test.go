package metadata

import "testing"

func TestPartitionsAreCountedByCondition(t *testing.T) {
	type ids = []BrokerID
	for name, c := range map[string]struct {
		p    Partition
		want PartitionCounts
	}{
		"healthy": {Partition{Leader: 1, Replicas: ids{1, 2}, ISR: ids{1, 2}}, PartitionCounts{}},
		"single":  {Partition{Leader: 1, Replicas: ids{1}, ISR: ids{1}}, PartitionCounts{}},
		"moving": {
			Partition{Leader: 1, Replicas: ids{1, 2, 3}, ISR: ids{1, 2}, Adding: ids{3}}, PartitionCounts{Moving: 1},
		},
		"failed over": {
			Partition{Leader: 2, Replicas: ids{1, 2, 3}, ISR: ids{2, 3}},
			PartitionCounts{UnderReplicated: 1, NotPreferred: 1},
		},
		"offline": {
			Partition{Leader: NoBroker, Replicas: ids{1, 2}},
			PartitionCounts{Leaderless: 1, UnderReplicated: 1, UnderMinISR: 1, NotPreferred: 1},
		},
	} {
		var got PartitionCounts
		got.Add(&c.p, 2)
		c.want.Partitions = 1
		if got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}
