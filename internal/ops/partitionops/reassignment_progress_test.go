package partitionops

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops"
)

func TestMeterDistinguishesStalledAndThrottledReassignments(t *testing.T) {
	const mib, whole = 1 << 20, 100 << 20
	reassignment := PartitionReassignment{Topic: "t", From: []int32{1}, To: []int32{1, 2}}
	tp := reassignment.TopicPartition
	var meter ProgressMeter
	for _, step := range []struct {
		second, copied, throttle int64
		down                     bool
		rate, leftMs             int64
		stalled                  string
	}{
		{second: 0, rate: -1, leftMs: -1},
		{second: 2, copied: 20 * mib, rate: 10 * mib, leftMs: 8000},
		{second: 20, copied: 20 * mib, rate: 0, leftMs: -1},
		{second: 40, copied: 20 * mib, rate: 0, leftMs: -1, stalled: "nothing was copied for 38s"},
		// At this throttle, the replica pauses for 16 seconds after each fetch.
		{second: 41, copied: 20 * mib, throttle: mib / 16, rate: -1, leftMs: 80 * 16_000},
		{second: 55, copied: 20 * mib, throttle: mib / 16, rate: -1, leftMs: 80 * 16_000},
		{second: 73, copied: 22 * mib, throttle: mib / 16, rate: mib / 16, leftMs: 78 * 16_000},
		{second: 74, copied: -1, throttle: mib / 16, down: true, rate: -1, leftMs: -1, stalled: "broker 2 is down"},
	} {
		now := conditions{
			rows: map[ops.TopicPartition]PartitionRow{tp: {Leader: 1}}, live: []int32{1, 2},
			throttles: map[ops.TopicPartition]int64{tp: step.throttle},
		}
		sizes := map[PartitionReplica]int64{{tp, 1}: whole, {tp, 2}: step.copied}
		if step.down {
			now.live = []int32{1}
			delete(sizes, PartitionReplica{tp, 2})
		}
		want := ReassignmentProgress{whole, step.copied, step.rate, step.throttle, step.leftMs, step.stalled}
		if got := meter.record([]PartitionReassignment{reassignment}, now, sizes, time.Unix(step.second, 0))[tp]; got != want {
			t.Errorf("after %d s: %+v, want %+v", step.second, got, want)
		}
	}
}
