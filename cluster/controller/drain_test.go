package controller

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestDrainedBrokerLeadsOnlyWhileNoOtherCan(t *testing.T) {
	s := threeBrokers(t)
	for _, step := range [][]string{{"fence", "3"}, {"drain", "1"}, {"fence", "2"}} {
		s.line("decide", step)
	}
	s.line("brokers", []string{"id=2"})
	v := s.view()
	stored, _ := v.Image.Topic("t")
	p := stored.Partitions[0]
	if changes := v.RepairTopic(stored); p.Leader != 1 || len(changes) > 0 {
		t.Fatalf("before broker 2 has caught up, broker %d leads, with the changes %+v", p.Leader, changes)
	}
	p.ISR, p.ELR = []metadata.BrokerID{1, 2}, nil
	caughtUp := *stored
	caughtUp.Partitions = []metadata.Partition{p}
	if changes := v.RepairTopic(&caughtUp); len(changes) != 1 || changes[0].Leader != 2 {
		t.Errorf("%+v, want leader 2", changes)
	}
}
