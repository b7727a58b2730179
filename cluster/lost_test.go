package cluster

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestWhoWasAloneInSync(t *testing.T) {
	type ids = []metadata.BrokerID
	for name, c := range map[string]struct {
		p    metadata.Partition
		want bool
	}{
		"the only replica":        {metadata.Partition{ISR: ids{3}, LeaderEpoch: 2}, true},
		"the last one in the ISR": {metadata.Partition{ISR: ids{3}, LastKnown: ids{3}, LeaderEpoch: 2}, true},
		"another broker":          {metadata.Partition{ISR: ids{1}, LeaderEpoch: 2}, false},
		"beside the ELR":          {metadata.Partition{ISR: ids{3}, ELR: ids{1}, LeaderEpoch: 2}, false},
		"after a power cut":       {metadata.Partition{ISR: ids{3}, LastKnown: ids{1, 2, 3}, LeaderEpoch: 2}, false},
		"a new partition":         {metadata.Partition{ISR: ids{3}}, false},
	} {
		if got := wasAloneInSync(&c.p, 3); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
