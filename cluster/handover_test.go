package cluster

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// ledByBroker1 returns the controller of a cluster in which broker 1 leads three partitions whose
// preferred leader is broker 2.
func ledByBroker1(t *testing.T, handOver HandOverFunc) (*testCluster, *member) {
	s := startWith(t, 3, map[string]string{"auto.leader.rebalance.enable": "false"})
	m := s.leader()
	m.Member.log.handOver = handOver
	s.topic(m, []metadata.BrokerID{1, 2, 3}, []metadata.BrokerID{1, 2, 3}, []metadata.BrokerID{1, 2, 3})
	var rs []controller.Reassignment
	for i := range int32(3) {
		rs = append(rs, controller.NewReassignment("t", i, []int32{2, 1, 3}))
	}
	if err := errors.Join(m.Reassign(s.within(), rs)...); err != nil {
		t.Fatal(err)
	}
	return s, m
}

func leadersOf(m *member) (leaders []metadata.BrokerID) {
	for i := range 3 {
		leaders = append(leaders, partition(m.Image(), i).Leader)
	}
	return leaders
}

func TestPreferredElectionOmitsFailedHandovers(t *testing.T) {
	for name, c := range map[string]struct {
		behind []int
		err    error
		want   []metadata.BrokerID
	}{
		"one successor is behind":     {behind: []int{1}, want: []metadata.BrokerID{2, 1, 2}},
		"the leader does not respond": {err: context.DeadlineExceeded, want: []metadata.BrokerID{1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			handOver := func(context.Context, metadata.BrokerID, []controller.Handover, bool) ([]int, error) {
				return c.behind, c.err
			}
			s, m := ledByBroker1(t, handOver)
			for i, e := range m.ElectLeaders(s.within(), nil, false) {
				if omitted := errors.As(e.Err, new(*controller.HandoverError)); omitted != (c.want[i] == 1) {
					t.Errorf("partition %d: %v", i, e.Err)
				}
			}
			if got := leadersOf(m); !slices.Equal(got, c.want) {
				t.Errorf("the leaders are %v, want %v", got, c.want)
			}
		})
	}
}

func TestAutomaticChangeIsNotRetriedDuringItsBackoff(t *testing.T) {
	var attempts atomic.Int32
	s, m := ledByBroker1(t, func(context.Context, metadata.BrokerID, []controller.Handover, bool) ([]int, error) {
		attempts.Add(1)
		return []int{1}, nil
	})
	elections := func() []metadata.PartitionChange {
		return m.ControllerView().ElectPreferredLeaders(10, func(metadata.BrokerID) bool { return true })
	}
	failed := map[controller.Handover]error{controller.HandoverOf(elections()[1]): nil}
	if _, err := m.ProposeBalancingChange(s.within(), alterCommands(elections())[0]); err != nil {
		t.Fatal(err)
	}
	if got := leadersOf(m); !slices.Equal(got, []metadata.BrokerID{2, 1, 2}) || m.postponed.count() != 1 {
		t.Fatalf("the leaders are %v, and %d changes are postponed", got, m.postponed.count())
	}

	now := m.Member.o.Mono().Add(time.Hour)
	m.postponed.add(failed, now) // the second failure
	applied, err := m.ProposeBalancingChange(s.within(), alterCommands(elections())[0])
	if applied || err != nil || attempts.Load() != 1 {
		t.Errorf("during the backoff: applied %t, error %v, %d attempts", applied, err, attempts.Load())
	}
	for elapsed, want := range map[time.Duration]int{handoverBackoff.First: 0, 2 * handoverBackoff.First: 1} {
		if due := m.postponed.due(m.Image(), elections(), now.Add(elapsed)); len(due) != want {
			t.Errorf("%d changes are due %s after the second failure, want %d", len(due), elapsed, want)
		}
	}
}

func TestOptionalChangeIsNotSubmittedAfterItsHold(t *testing.T) {
	awaitController := func(ctx context.Context, _ []metadata.Command) []error {
		<-ctx.Done()
		return []error{ctx.Err()}
	}
	p := &changeProposer{kind: optional, submit: awaitController}
	cmds := alterCommands([]metadata.PartitionChange{{}})
	if err := p.submitWhileHeld(t.Context(), cmds, time.Now())[0]; !needsNewDecision(err) {
		t.Errorf("the error is %v", err)
	}
}
