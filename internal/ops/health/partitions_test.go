package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestPartitionCountsAreReportedAndMarkedStaleWithoutController(t *testing.T) {
	s := healthySnapshot()
	s.Topics, s.Partitions = nil, kctlmsg.PartitionCounts{Total: 30, Leaderless: 1, UnderReplicated: 25}
	expectText := func(id, want string) {
		t.Helper()
		if got := findingTexts(s, id); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%s: %q, want %q", id, got, want)
		}
	}
	expectText("under-replicated", "the cluster: 25 of 30")
	s.Controller = -1
	expectText("under-replicated", "25 of 30 partitions have replicas out of sync, according to the last known metadata")
	expectText("leaderless", "the current number is unknown")
	s.Partitions.UnderReplicated = 1
	if len(findingTexts(s, "under-replicated")) > 0 {
		t.Error("a leaderless partition has two findings")
	}
}

func TestLeaderlessPartitionsDoNotHideUnderMinISR(t *testing.T) {
	for _, c := range []struct {
		listed             []Partition
		leaderless, counts int
		want               string
	}{
		{nil, 2, 5, "5 of 30 partitions reject"},
		{nil, 2, 2, ""}, // these may be the same two
		{[]Partition{{Leader: -1, Replicas: all[:1], ISR: all[:1]}}, 1, 1, "1 of 30 partitions rejects"},
		{[]Partition{{Leader: -1, Replicas: all}}, 1, 1, ""},
		{[]Partition{{Leader: -1, Replicas: all}}, 1, 3, "2 of 30 partitions reject"},
	} {
		s := healthySnapshot()
		s.Topics[0].Partitions = c.listed
		s.Partitions = kctlmsg.PartitionCounts{Total: 30, Leaderless: c.leaderless, UnderMinISR: c.counts}
		got := strings.Join(findingTexts(s, "under-min-isr"), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
