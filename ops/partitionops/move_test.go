package partitionops

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/ops"
)

func TestMoveThatWasCancelledElsewhereIsNotDone(t *testing.T) {
	tp, now := ops.TopicPartition{Topic: "t", Partition: 0}, time.Now()
	w := moveWatch{
		moves: []ReplicaMove{{tp, []int32{1}, []int32{2}, "started"}}, stopped: map[ops.TopicPartition]time.Time{},
	}
	old := PartitionRow{Replicas: []int32{1}}
	moving := PartitionRow{Replicas: []int32{2, 1}, Adding: []int32{2}, Removing: []int32{1}}
	var got string
	for _, r := range []PartitionRow{old, moving, old, old} { // the first look is stale
		now = now.Add(ops.FailoverTimeout)
		left := w.update(map[ops.TopicPartition]PartitionRow{tp: r}, now)
		got += fmt.Sprintf("%s %d, ", w.moves[0].Status, left)
	}
	if got != "started 1, running 1, running 1, failed 0, " || len(w.errs) != 1 {
		t.Error(got, w.errs)
	}
}
