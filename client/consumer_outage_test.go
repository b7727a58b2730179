package client

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestOutageReportsAreDelayedAndRateLimited(t *testing.T) {
	var o outage
	var reports []time.Duration
	for second := range int64(70) {
		if length, due := o.failed(time.Unix(second, 0)); due {
			reports = append(reports, length)
		}
	}
	if want := []time.Duration{5 * time.Second, 35 * time.Second, 65 * time.Second}; !slices.Equal(reports, want) {
		t.Errorf("reported after %v, want %v", reports, want)
	}
}

func TestOnlyConsumedPartitionsNeedALeader(t *testing.T) {
	resp := &kmsg.MetadataResponse{Topics: []kmsg.MetadataResponseTopic{{
		Topic: new("t"), Partitions: []kmsg.MetadataResponseTopicPartition{{Partition: 0, Leader: 1}, {Partition: 1, Leader: -1}},
	}}}
	if all, _ := statusFromMetadata(resp, nil); !errors.Is(all.problem(), kerr.LeaderNotAvailable) {
		t.Errorf("with all partitions: %v", all.problem())
	}
	if first, leaders := statusFromMetadata(resp, map[string][]int32{"t": {0}}); first.problem() != nil || !leaders[1] {
		t.Errorf("with partition 0: %v, %v", leaders, first.problem())
	}
}
