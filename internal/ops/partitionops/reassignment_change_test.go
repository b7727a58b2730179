package partitionops

import (
	"regexp"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/ops"
)

func TestReducingTheReplicationFactorIsReportedAsALoss(t *testing.T) {
	reassignment := func(topic string, partition int32, to ...int32) PartitionReassignment {
		tp := ops.TopicPartition{Topic: topic, Partition: partition}
		return PartitionReassignment{TopicPartition: tp, From: []int32{1, 2, 3}, To: to}
	}
	ch := ReassignmentPlan{Reassignments: []PartitionReassignment{
		reassignment("a", 0, 4, 5, 6), reassignment("a", 1, 1, 2, 3, 4),
		reassignment("b", 0, 1, 2), reassignment("b", 1, 3), reassignment("b", 2, 2, 4),
	}}.Change(ops.Client{}, 0, nil)
	lines, err := ch.Losses(t.Context())
	want := regexp.MustCompile(`^2 partitions of b will be reduced from 3 replicas to 2\nb-1 .* to 1, .* brokers 1 and 2; writes with acks=all.*$`)
	if err != nil || !want.MatchString(strings.Join(lines, "\n")) || ch.ApprovalWord != "b" || !ch.Explicit {
		t.Errorf("%q, %v, %+v", lines, err, ch)
	}
}
