package replication

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

func TestMarkIsClearedOnlyInISRAndLossReportedOnlyBySoleLeader(t *testing.T) {
	type ids = []metadata.BrokerID
	older := incomplete.Mark{Causes: incomplete.CauseOlderDisk}
	for name, c := range map[string]struct {
		view   PartitionView
		next   incomplete.Mark
		losses int
	}{
		"no leader":             {PartitionView{Leader: metadata.NoBroker, ISR: ids{1}}, older, 0},
		"outside the ISR":       {PartitionView{Leader: 2, ISR: ids{2}, ELR: ids{1}}, older, 0},
		"follower in the ISR":   {PartitionView{Leader: 2, ISR: ids{2, 1}}, incomplete.Mark{}, 0},
		"leader beside the ELR": {PartitionView{Leader: 1, ISR: ids{1}, ELR: ids{2}}, incomplete.Mark{}, 0},
		"lone leader": {
			PartitionView{Leader: 1, LeaderEpoch: 4, ISR: ids{1}}, incomplete.Mark{LossPoint: incomplete.LossPoint{Epoch: 4, Offset: 9}}, 1,
		},
	} {
		if next, losses := c.view.ResolveIncompleteMark(1, older, 9); next != c.next || len(losses) != c.losses {
			t.Errorf("%s: mark %+v and losses %+v, want %+v and %d", name, next, losses, c.next, c.losses)
		}
	}
}
