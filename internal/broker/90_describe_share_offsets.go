package broker

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DescribeShareGroupOffsets, key 90, versions 0-1 (KIP-932): start offsets; -1 where a group has not begun to read.
// v1 lag (KIP-1226)
func (h *shareAPI) describeShareOffsets(c *protocol.Call, req *kmsg.DescribeShareGroupOffsetsRequest) {
	resp, seen := kmsg.NewPtrDescribeShareGroupOffsetsResponse(), map[string]bool{}
	for _, g := range req.Groups {
		if seen[g.GroupID] {
			continue
		}
		seen[g.GroupID] = true
		topics, err := h.shareOffsets(c, g.GroupID, g.Topics)
		resp.Groups = append(resp.Groups, kmsg.DescribeShareGroupOffsetsResponseGroup{
			GroupID: g.GroupID, Topics: topics, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
		})
	}
	c.Reply(resp)
}

// shareOffsets describes the requested partitions. If asked is nil, it describes all that the
// caller may see.
func (h *shareAPI) shareOffsets(c *protocol.Call, id string, asked []kmsg.DescribeShareGroupOffsetsRequestGroupTopic,
) (topics []kmsg.DescribeShareGroupOffsetsResponseGroupTopic, err error) {
	if err := h.authorizeShareGroup(c, acl.Describe, id); err != nil {
		return nil, err
	}
	var stored []share.PartitionOffset
	if err := h.groups.WithGroup(id, func(g *group.Group) { stored = coordinator.SharePartitions(g) }); err != nil {
		return nil, err
	}
	stored = slices.DeleteFunc(stored, func(p share.PartitionOffset) bool { return !h.authz.allows(c, acl.Describe, acl.Topic, p.Name) })
	lags, err := h.groups.ShareStartOffsets(c.Ctx(), id, stored)
	if err != nil {
		return nil, err
	}
	h.groups.MeasureLags(c.Ctx(), lags)
	byPartition := map[group.TopicPartition]coordinator.Lag{}
	for _, l := range lags {
		byPartition[group.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = l
	}
	if asked == nil {
		stored = append(stored, h.groups.AddedPartitions(stored)...)
		slices.SortStableFunc(stored, func(a, b share.PartitionOffset) int { return cmp.Compare(a.Name, b.Name) })
		asked = requestForAllPartitions(stored)
	}
	for _, t := range asked {
		topic, denied := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic}, h.authz.check(c, acl.Describe, acl.Topic, t.Topic)
		if meta, ok := h.set.Image().Topic(t.Topic); ok && denied == nil {
			topic.TopicID = meta.ID
		}
		for _, partition := range t.Partitions {
			p := kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{
				Partition: partition, StartOffset: share.NoStartOffset, Lag: -1, ErrorCode: codeOf(denied),
				ErrorMessage: errorMessage(denied),
			}
			if l, ok := byPartition[group.TopicPartition{Topic: t.Topic, Partition: partition}]; ok {
				p.StartOffset, p.LeaderEpoch = l.Offset, l.LeaderEpoch
				if l.Known {
					p.Lag = l.Position().OffsetLag()
				}
			}
			topic.Partitions = append(topic.Partitions, p)
		}
		topics = append(topics, topic)
	}
	return topics, nil
}

func requestForAllPartitions(stored []share.PartitionOffset) (asked []kmsg.DescribeShareGroupOffsetsRequestGroupTopic) {
	for i, p := range stored {
		if i == 0 || p.Name != stored[i-1].Name {
			asked = append(asked, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: p.Name})
		}
		t := &asked[len(asked)-1]
		t.Partitions = append(t.Partitions, p.Partition)
	}
	return asked
}
