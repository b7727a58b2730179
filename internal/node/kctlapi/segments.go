package kctlapi

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// These limit the size of one response.
const (
	maxSegments      = 200_000
	maxLargestTopics = 20
)

func (h *Handlers) describeSegments(
	ctx context.Context, c *protocol.Call, q kctlmsg.DescribeSegmentsRequest,
) kctlmsg.DescribeSegmentsResponse {
	who := h.o.Authorizer.Caller(c)
	var logs []*commitlog.Log
	if len(q.Dirs) > 0 {
		logs = h.largestLogs(q.Dirs, who)
	} else if t, ok := h.o.Quorum.Image().Topic(q.Topic); ok && who.MayDescribe(acl.Topic, q.Topic) {
		for i := range t.Partitions {
			if l, ok := h.o.Dirs.Get(files.TopicPartition{Topic: q.Topic, Partition: int32(i)}); ok {
				logs = append(logs, l)
			}
		}
	}
	a, count := kctlmsg.DescribeSegmentsResponse{Logs: []kctlmsg.LogSegments{}}, 0
	for _, l := range logs {
		ends, sizes, idle, err := l.StartState().SegmentStats()
		count += len(ends)
		if count > maxSegments || ctx.Err() != nil {
			break
		} else if err != nil {
			continue
		}
		tp := l.TopicPartition()
		one := kctlmsg.LogSegments{Topic: tp.Topic, Partition: tp.Partition, Ends: ends, Sizes: sizes, IdleMs: idle}
		if len(q.Dirs) > 0 {
			one.RetentionBytes = l.Config().RetentionBytes
		}
		a.Logs = append(a.Logs, one)
	}
	return a
}

// largestLogs returns the logs of the largest topics in the given directories whose retention can
// simply be lowered. With a lower retention, a compacted topic would lose keys, a tiered topic its
// archive, and a mirror topic the records that its source keeps.
func (h *Handlers) largestLogs(dirs []string, who caller) (largest []*commitlog.Log) {
	logs, sizes := map[string][]*commitlog.Log{}, map[string]int64{}
	for _, d := range h.o.Dirs.Describe() {
		if !slices.Contains(dirs, d.Path) {
			continue
		}
		for _, i := range d.Logs {
			if l, ok := h.o.Dirs.Get(i.TopicPartition); ok && !i.Future && i.Size > 0 {
				logs[i.Topic], sizes[i.Topic] = append(logs[i.Topic], l), sizes[i.Topic]+i.Size
			}
		}
	}
	topics := slices.DeleteFunc(slices.Sorted(maps.Keys(logs)), func(name string) bool {
		t, ok := h.o.Quorum.Image().Topic(name)
		c := logs[name][0].Config()
		return !ok || !c.Delete || c.Compact || c.SuspendCleanup || c.Archive.Tiered || metadata.IngestOf(t).SourceOwnsLog() ||
			!who.MayDescribe(acl.Topic, name) || !who.HasPermission(acl.DescribeConfigs, acl.Topic, name)
	})
	slices.SortStableFunc(topics, func(a, b string) int { return cmp.Compare(sizes[b], sizes[a]) })
	for _, name := range topics[:min(len(topics), maxLargestTopics)] {
		largest = append(largest, logs[name]...)
	}
	return largest
}
