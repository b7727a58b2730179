package topiccmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestTruncatedPartitionListPrefersUnhealthyPartitions(t *testing.T) {
	var all []partitionDetail
	for i := range int32(9) {
		all = append(all, partitionDetail{Partition: i, Replicas: []int32{1, 2}, ISR: []int32{1, 2}})
	}
	all[5].ISR, all[7].Leader = []int32{1}, -1
	for n, want := range map[int][]int32{1: {7}, 3: {0, 5, 7}, 10: {0, 1, 2, 3, 4, 5, 6, 7, 8}} {
		var got []int32
		for _, p := range leastHealthy(all, n) {
			got = append(got, p.Partition)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%d partitions: got %v, want %v", n, got, want)
		}
	}
}

func TestUnreportedProducerAcksAreShownAsUnknown(t *testing.T) {
	if got := producerText(kctlmsg.ProducerStats{WroteAgoMs: 5}); !strings.HasSuffix(got, "acks=unknown") {
		t.Errorf("got %q", got)
	}
}
