package controller

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

func impaired(cause impairment.Cause, ids ...metadata.BrokerID) (s impairment.State) {
	for _, id := range ids {
		s.Brokers = append(s.Brokers, impairment.Broker{ID: id, Cause: cause})
	}
	return s
}

// The leader has shrunk the ISR to itself.
func TestELRReplacesALiveLeaderOnlyIfItCannotRejoin(t *testing.T) {
	drain := func(v View) []metadata.PartitionChange { c, _, _ := v.DrainBroker(1, true); return c.Changes }
	cut := []impairment.Link{{A: 1, B: 2, Cause: impairment.CauseUnreachable}, {A: 1, B: 3, Cause: impairment.CauseUnreachable}}
	for _, c := range []struct {
		name   string
		state  impairment.State
		decide func(View) []metadata.PartitionChange
		leader metadata.BrokerID
	}{
		{"cut off", impairment.State{Links: cut}, View.AvoidImpairedBrokers, 2},
		{"cut off, without steps", impairment.State{Links: cut, ReportOnly: true}, View.AvoidImpairedBrokers, 1},
		{"cut off and drained", impairment.State{Links: cut, ReportOnly: true}, drain, 2},
		{"drained", impairment.State{}, drain, 1},
		{"slow", impaired(impairment.CauseSlowDisk, 1), View.AvoidImpairedBrokers, 1},
	} {
		s := threeBrokers(t)
		v := s.view()
		topic, _ := s.im.Topic("t")
		shrink, err := v.ChangeISR(v.member(1), ISRChange{TopicID: topic.ID, ISR: []metadata.Member{v.member(1)}})
		if err != nil {
			t.Fatal(err)
		}
		s.apply(shrink)
		v = s.view()
		v.Impaired = c.state
		s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: c.decide(v)})
		topic, _ = s.im.Topic("t")
		if p := topic.Partitions[0]; !slices.Equal(p.ISR, []metadata.BrokerID{c.leader}) || len(p.ELR) != 2 {
			t.Errorf("%s: %+v, want leader %d and the others in the ELR", c.name, p, c.leader)
		}
	}
}

func TestDrainedBrokerStaysInISRIfOtherMembersAreDisconnected(t *testing.T) {
	v := threeBrokers(t).view()
	v.Impaired.Links = []impairment.Link{{A: 2, B: 3, Cause: impairment.CauseUnreachable}}
	drain, _, _ := v.DrainBroker(1, true)
	if c := drain.Changes[0]; c.Leader != 2 || c.ISR[0].Broker != 1 {
		t.Errorf("%+v, want leader 2 with broker 1 in sync", c)
	}
}

func TestReassignmentElectsALeaderThatCanReachTheNewReplica(t *testing.T) {
	s := threeBrokers(t)
	s.line("brokers", []string{"id=4"})
	s.line("decide", []string{"reassign", "topic=t", "to=1,2,4"})
	v := s.view()
	v.Impaired.Links = []impairment.Link{{A: 1, B: 4, Cause: impairment.CauseUnreachable}}
	if c := v.AvoidImpairedBrokers(); len(c) != 1 || c[0].Leader != 2 {
		t.Errorf("%+v, want leader 2", c)
	}
}
