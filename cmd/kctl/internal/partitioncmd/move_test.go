package partitioncmd

import (
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
)

func TestMoveThatWasCancelledElsewhereIsNotDone(t *testing.T) {
	tp, now := admin.TopicPartition{Topic: "t", Partition: 0}, time.Now()
	w := moveWatch{moves: []ReplicaMove{{tp, []int32{1}, []int32{2}, "started"}}, stopped: map[admin.TopicPartition]time.Time{}}
	old, moving := PartitionRow{Replicas: []int32{1}}, PartitionRow{Replicas: []int32{2, 1}, adding: []int32{2}, removing: []int32{1}}
	var got string
	for _, r := range []PartitionRow{old, moving, old, old} { // the first look is stale
		now = now.Add(admin.FailoverTimeout)
		left := w.update(map[admin.TopicPartition]PartitionRow{tp: r}, now)
		got += fmt.Sprintf("%s %d, ", w.moves[0].status, left)
	}
	if got != "started 1, running 1, running 1, failed 0, " || len(w.errs) != 1 {
		t.Error(got, w.errs)
	}
}
