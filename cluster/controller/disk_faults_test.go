package controller

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

func TestUnwritableBrokerLeadsOnlyAsLastResort(t *testing.T) {
	fence := func(v View) []metadata.PartitionChange { c, _ := v.FenceBroker(1); return c.Changes }
	drain := func(v View) []metadata.PartitionChange { c, _, _ := v.DrainBroker(1, true); return c.Changes }
	for _, c := range []struct {
		name       string
		unwritable []metadata.BrokerID
		decide     func(View) []metadata.PartitionChange
		leader     metadata.BrokerID
	}{
		{"the leader", []metadata.BrokerID{1}, View.AvoidImpairedBrokers, 2},
		{"the leader and the next", []metadata.BrokerID{1, 2}, View.AvoidImpairedBrokers, 3},
		{"all", []metadata.BrokerID{1, 2, 3}, View.AvoidImpairedBrokers, 1},
		{"a follower", []metadata.BrokerID{2}, View.AvoidImpairedBrokers, 1},
		{"the next at a failover", []metadata.BrokerID{2}, fence, 3},
		{"all others at a failover", []metadata.BrokerID{2, 3}, fence, 2},
		{"the next at a drain", []metadata.BrokerID{2}, drain, 3},
	} {
		s := threeBrokers(t)
		v := s.view()
		v.Impaired = impaired(impairment.CauseLogDirUnwritable, c.unwritable...)
		s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: c.decide(v)})
		if topic, _ := s.im.Topic("t"); topic.Partitions[0].Leader != c.leader {
			t.Errorf("%s: %+v, want leader %d", c.name, topic.Partitions[0], c.leader)
		}
	}
	s := threeBrokers(t)
	s.line("decide", []string{"reassign", "topic=t", "to=2,1,3"})
	v, settled := s.view(), func(metadata.BrokerID) bool { return true }
	if len(v.ElectPreferredLeaders(1, settled)) != 1 {
		t.Fatal("the preferred replica does not get its leadership")
	}
	v.Impaired = impaired(impairment.CauseLogDirUnwritable, 2)
	if len(v.ElectPreferredLeaders(1, settled)) != 0 {
		t.Error("the preferred replica gets a leadership although it cannot write")
	}
}

func TestBrokersWithUnwritableMetadataLogLeaveOnlyLargeISRs(t *testing.T) {
	s := threeBrokers(t)
	for range 2 {
		v := s.view()
		v.Impaired = impaired(impairment.CauseMetadataUnwritable, 1, 2, 3)
		changes := v.AvoidImpairedBrokers()
		s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes})
		topic, _ := s.im.Topic("t")
		if p := topic.Partitions[0]; p.Leader != 1 || !slices.Equal(p.ISR, []metadata.BrokerID{1, 3}) || len(p.ELR) > 0 {
			t.Fatalf("%+v, want leader 1 with 3 in sync", p)
		}
	}
}

func TestNewPartitionsAvoidBrokersThatCannotWrite(t *testing.T) {
	v := threeBrokers(t).view()
	v.Impaired = impaired(impairment.CauseLogDirUnwritable, 2)
	for factor := 1; factor <= 3; factor++ {
		for _, replicas := range v.placeReplicas(0, 12, factor, 1, 0) {
			if at := slices.Index(replicas, 2); len(replicas) != factor || at == 0 || at == 1 {
				t.Errorf("%d replicas: %v", factor, replicas)
			}
		}
	}
	v.Impaired = impaired(impairment.CauseLogDirUnwritable, 1, 2, 3)
	if got := slices.Concat(v.placeReplicas(0, 3, 1, 1, 0)...); !slices.Equal(got, []metadata.BrokerID{1, 2, 3}) {
		t.Errorf("no broker can write: %v, want one partition on each", got)
	}
}

func TestUnservableLogCountsAsReportedButIsNotElected(t *testing.T) {
	s := threeBrokers(t)
	for _, id := range []string{"id=1", "id=2", "id=3"} {
		s.line("brokers", []string{id, "incarnation=2"}) // with unverified logs
	}
	v := s.view()
	topic, _ := s.im.Topic("t")
	ends := []LogEnd{{Replica: v.member(1), End: 30, Unservable: true}, {Replica: v.member(2), End: 10}, {Replica: v.member(3), End: 20}}
	if c, ok := v.HoldRecoveryElection(topic, 0, ends, 0); !ok || c.Leader != 3 {
		t.Errorf("leader %d, %v", c.Leader, ok)
	}
	if _, ok := v.HoldRecoveryElection(topic, 0, ends[1:], 0); ok {
		t.Error("decided without asking broker 1")
	}

	s.line("decide", []string{"fence", "2"})
	if n, topics := s.view().PartitionsAwaitingBroker(2); n != 1 || !slices.Equal(topics, []string{"t"}) {
		t.Errorf("%d partitions of %v wait for the absent broker", n, topics)
	}
	if c, err := s.view().ElectLongestLog(TopicPartition{"t", 0}, ends); err != nil || c.Leader != 3 {
		t.Errorf("unclean election: leader %d, %v", c.Leader, err)
	}

	ends[1].Unservable, ends[2].Unservable = true, true
	if _, ok := v.HoldRecoveryElection(topic, 0, ends, 0); ok {
		t.Error("a leader although no log can be served")
	}
}

// Broker 2 lost power a moment before the others, and so is not among the last known replicas.
func TestEmptyLogsAreElectedUnlessTheirDisksAreNew(t *testing.T) {
	s := threeBrokers(t)
	s.line("decide", []string{"fence", "2"})
	for _, id := range []string{"id=1", "id=2", "id=3"} {
		s.line("brokers", []string{id, "incarnation=2"}) // with unverified logs
	}
	v := s.view()
	topic, _ := s.im.Topic("t")
	if p := topic.Partitions[0]; !p.Unverified || slices.Contains(p.LastKnown, 2) {
		t.Fatalf("%+v", p)
	}
	for name, c := range map[string]struct {
		other          []LogEnd
		mayHaveRecords bool
	}{
		"empty":        {[]LogEnd{{Replica: v.member(2)}}, false},
		"silent":       {nil, true},
		"with records": {[]LogEnd{{Replica: v.member(2), End: 1}}, true},
		"damaged":      {[]LogEnd{{Replica: v.member(2), Unservable: true}}, true},
	} {
		for _, causes := range []incomplete.Causes{0, incomplete.CauseSuspectedLoss, incomplete.CauseNewDisk} {
			ends := append(c.other,
				LogEnd{Replica: v.member(1), Causes: causes}, LogEnd{Replica: v.member(3), Causes: causes})
			waits := causes == incomplete.CauseNewDisk && c.mayHaveRecords
			if change, ok := v.HoldRecoveryElection(topic, 0, ends, 0); ok == waits || change.Leader == 2 && causes != incomplete.CauseNewDisk {
				t.Errorf("broker 2 is %s, the others are marked %q: leader %d, %v", name, causes, change.Leader, ok)
			}
		}
	}
	committed := []LogEnd{
		{Replica: v.member(1)}, {Replica: v.member(2), End: 1, HighWatermark: 1}, {Replica: v.member(3)},
	}
	if change, ok := v.HoldRecoveryElection(topic, 0, committed, 0); !ok || change.Leader != 2 {
		t.Errorf("only broker 2 has a committed record: leader %d, %v", change.Leader, ok)
	}
}
