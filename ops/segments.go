package ops

import (
	"context"
	"slices"

	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// LeaderSegments returns the segments of some partitions of one topic, as far as their leaders tell.
func LeaderSegments(ctx context.Context, c Client, logs []PartitionLog) map[int32]private.LogSegments {
	var ids []int32
	leaders := map[int32]int32{}
	for _, l := range logs {
		leaders[l.Partition] = l.Leader
		if !slices.Contains(ids, l.Leader) {
			ids = append(ids, l.Leader)
		}
	}
	answers, _ := askEach(ctx, ids, func(ctx context.Context, id int32) (private.Segments, error) {
		q := private.SegmentsRequest{Topic: logs[0].Topic}
		return private.DescribeSegments.Call(ctx, c.Kafka.Broker(int(id)), q)
	})
	segments := map[int32]private.LogSegments{}
	for i, a := range answers {
		for _, l := range a.Logs {
			if leader, ok := leaders[l.Partition]; ok && leader == ids[i] {
				segments[l.Partition] = l
			}
		}
	}
	return segments
}

// gatherLargest fetches what the advice for nearly full disks needs. A failure is no health.Gap:
// the findings stand, with general advice.
func gatherLargest(ctx context.Context, c Client, s *health.Snapshot, checks []health.Check) {
	disks := health.CrowdedDisks(s, checks)
	if len(disks) == 0 {
		return
	}
	answers, _ := askEach(ctx, disks, func(ctx context.Context, d health.Crowded) (private.Segments, error) {
		return private.DescribeSegments.Call(ctx, c.Kafka.Broker(int(d.Broker)), private.SegmentsRequest{Dirs: d.Paths})
	})
	for i, a := range answers {
		disks[i].Largest = a.Logs
	}
	s.Crowded = disks
	if placed := (health.Snapshot{Cluster: s.Cluster}); len(s.Live) == 0 && c.gatherTopics(ctx, &placed) == nil {
		s.Topics = placed.Topics
	}
}
