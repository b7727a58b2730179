package ops

import (
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// BytesFreedByTrim returns the disk space that the leaders reclaim if the partitions of a topic are
// trimmed to the given start offsets. known is false unless the leaders of all those partitions
// describe their segments.
func BytesFreedByTrim(ctx context.Context, c Client, topic string, starts map[int32]int64) (freed int64, known bool) {
	logs := LeaderSegments(ctx, c, topic, func(partition int32) bool { _, ok := starts[partition]; return ok })
	for partition, l := range logs {
		freed += l.BytesFreedByDeletion(starts[partition], -1)
	}
	return freed, len(logs) == len(starts)
}

// LeaderSegments returns the segments of some partitions of a topic. It leaves out those whose
// leaders do not describe them.
func LeaderSegments(ctx context.Context, c Client, topic string, wanted func(partition int32) bool,
) map[int32]kctlmsg.LogSegments {
	described, err := c.Topics(ctx, []string{topic}, true)
	if err != nil || len(described) == 0 {
		return nil
	}
	leaders := map[int32]int32{}
	for _, p := range described[0].Partitions {
		if wanted(p.Partition) {
			leaders[p.Partition] = p.Leader
		}
	}
	ids := slices.Compact(slices.Sorted(maps.Values(leaders)))
	responses, _ := queryEach(ctx, ids, func(ctx context.Context, id int32) (kctlmsg.DescribeSegmentsResponse, error) {
		leader := BestEffortRequestor(c.Kafka.Broker(int(id)))
		return kctlmsg.DescribeSegments.Call(ctx, leader, kctlmsg.DescribeSegmentsRequest{Topic: topic})
	})
	logs := map[int32]kctlmsg.LogSegments{}
	for i, a := range responses {
		for _, l := range a.Logs {
			if leader, ok := leaders[l.Partition]; ok && leader == ids[i] {
				logs[l.Partition] = l
			}
		}
	}
	return logs
}

// gatherLargest fetches the largest logs of nearly full disks, which the advice for those disks
// needs. A failure is not a health.MissingInput: the findings remain valid, with generic advice.
func gatherLargest(ctx context.Context, c Client, s *health.Snapshot, checks []health.Check) {
	disks := health.LowSpaceDisks(s, checks)
	if len(disks) == 0 {
		return
	}
	responses, _ := queryEach(ctx, disks, func(ctx context.Context, d health.LowSpaceDisk) (kctlmsg.DescribeSegmentsResponse, error) {
		return kctlmsg.DescribeSegments.Call(ctx, c.Kafka.Broker(int(d.Broker)), kctlmsg.DescribeSegmentsRequest{Dirs: d.Paths})
	})
	for i, a := range responses {
		disks[i].Largest = a.Logs
	}
	s.LowSpace = disks
	more := health.Snapshot{Cluster: s.Cluster, Live: s.Live}
	if len(s.Live) == 0 && c.gatherTopics(ctx, &more) == nil {
		s.Topics = more.Topics
	}
	if len(s.Logs) == 0 { // they report stray logs, and defaults that differ between brokers
		c.gatherLogs(ctx, &more)
		s.Logs = more.Logs
	}
}
