package partitionops

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestReassignmentCancelledElsewhereIsNotDone(t *testing.T) {
	tp, now := ops.TopicPartition{Topic: "t", Partition: 0}, time.Now()
	w := reassignmentWatch{
		reassignments: []PartitionReassignment{{tp, []int32{1}, []int32{2}, "started"}}, stopped: map[ops.TopicPartition]time.Time{},
	}
	old := PartitionRow{Replicas: []int32{1}}
	moving := PartitionRow{Replicas: []int32{2, 1}, Adding: []int32{2}, Removing: []int32{1}}
	var got string
	for _, r := range []PartitionRow{old, moving, old, old} { // the first poll is stale
		now = now.Add(ops.FailoverTimeout)
		left := w.update(map[ops.TopicPartition]PartitionRow{tp: r}, now)
		got += fmt.Sprintf("%s %d, ", w.reassignments[0].Status, left)
	}
	if got != "started 1, running 1, running 1, failed 0, " || len(w.errs) != 1 {
		t.Error(got, w.errs)
	}
}

func TestEstimateUsesTheThrottleThatWillApply(t *testing.T) {
	running := []PartitionReassignment{{Topic: "a"}}
	plan := kctlmsg.RebalancePlan{Partitions: 1, Replicas: 1, Bytes: 10 << 20, Brokers: []kctlmsg.BrokerRebalancePlan{{In: 10 << 20}}}
	for _, c := range []struct {
		throttles []kctlmsg.ReassignmentThrottle
		own       bool
		want      string
	}{
		{
			[]kctlmsg.ReassignmentThrottle{{Topic: "a", BytesPerSecond: 1 << 20}},
			false,
			"about 10s at 1.0 MiB/s. This estimate uses the throttle of a running reassignment",
		},
		{[]kctlmsg.ReassignmentThrottle{{Topic: "a", BytesPerSecond: 1 << 20}}, true, "about 2s at 5.0 MiB/s"},
		{[]kctlmsg.ReassignmentThrottle{{Topic: "a", BytesPerSecond: 9 << 20}}, false, "about 2s at 5.0 MiB/s"},
		{[]kctlmsg.ReassignmentThrottle{}, false, "about 2s at 5.0 MiB/s"},
		{nil, false, "replica, at 5.0 MiB/s or less"},
		{nil, true, "about 2s at 5.0 MiB/s"},
	} {
		got := DescribePlan(plan, effectiveThrottle(running, c.throttles, 5<<20, func(PartitionReassignment) bool { return c.own }))
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestPlanForAPartitionThatIsBeingReassigned uses each broker as the new target of a partition that
// is being reassigned from broker 1 to 2.
func TestPlanForAPartitionThatIsBeingReassigned(t *testing.T) {
	row := PartitionRow{Replicas: []int32{2, 1}, Adding: []int32{2}, Removing: []int32{1}}
	for to, want := range map[int32]string{
		1: "0 running, 1 replaced, 0 bytes", 2: "1 running, 0 replaced, 0 bytes", 3: "0 running, 1 replaced, 100 bytes",
	} {
		r := placement.PlanRequest{
			Brokers:    []placement.Broker{{ID: 2, Role: placement.RoleLeaving}, {ID: to, Role: placement.RoleAcceptsReplicas}},
			Partitions: []placement.Partition{{Replicas: row.TargetReplicas(), Removing: row.Removing, Bytes: 100}},
		}
		if to == 2 {
			r.Brokers = r.Brokers[1:]
		}
		p, err := makePlan([]PartitionRow{row}, r, func(int) bool { return true })
		got := fmt.Sprintf("%d running, %d replaced, %d bytes", p.Running, p.Replaced, p.Bytes)
		if err != nil || got != want {
			t.Errorf("to broker %d: %s, %v", to, got, err)
		}
	}
}
