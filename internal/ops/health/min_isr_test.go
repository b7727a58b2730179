package health

import "testing"

// The brokers report one default for a topic, although each partition has its own.
func TestDefaultMinISRIsEvaluatedForEachPartition(t *testing.T) {
	one, two, three := []int32{1}, []int32{1, 2}, []int32{1, 2, 3}
	for name, c := range map[string]struct {
		reported            int
		isDefault           bool
		partition           Partition
		under, noSlack, low int
	}{
		"three replicas":       {2, true, Partition{Replicas: three}, 1, 0, 0},
		"two replicas":         {2, true, Partition{Replicas: two}, 0, 0, 0},
		"two replicas, set":    {2, false, Partition{Replicas: two}, 1, 1, 0},
		"growing":              {2, true, Partition{Replicas: three, Adding: three[2:]}, 0, 0, 0},
		"shrinking":            {1, true, Partition{Replicas: three, Removing: three[2:]}, 0, 0, 0},
		"set to 1":             {1, false, Partition{Replicas: three}, 0, 0, 1},
		"the default of Kafka": {1, true, Partition{Replicas: three}, 0, 0, 1},
	} {
		c.partition.Leader, c.partition.ISR = 1, one
		s := healthySnapshot()
		s.Topics = []Topic{
			{Name: "t", MinISR: c.reported, MinISRIsDefault: c.isDefault, Partitions: []Partition{c.partition}},
		}
		got := [...]int{len(underMinISR(s)), len(minISRAtReplicaCount(s)), len(lowMinISR(s))}
		if want := [...]int{c.under, c.noSlack, c.low}; got != want {
			t.Errorf("%s: %v findings of under-min-isr, no-slack and low-min-isr, want %v", name, got, want)
		}
	}
}
