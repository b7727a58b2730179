package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// AlterShareGroupOffsets, key 91, version 0 (KIP-932): sets start offsets in an empty or new share group, and drops the
// delivery state of those partitions.
func (h *shareAPI) alterShareOffsets(c *protocol.Call, req *kmsg.AlterShareGroupOffsetsRequest) {
	topics, err := h.resetShareGroup(c, req)
	c.Reply(&kmsg.AlterShareGroupOffsetsResponse{Topics: topics, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
}

func (h *shareAPI) resetShareGroup(c *protocol.Call, req *kmsg.AlterShareGroupOffsetsRequest,
) (topics []kmsg.AlterShareGroupOffsetsResponseTopic, err error) {
	var list auditDetails
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			list.addOffset(t.Topic, p.Partition, p.StartOffset)
		}
	}
	if err := h.authorizeShareGroup(c, acl.Read, req.GroupID, list.lines()...); err != nil {
		return nil, err
	}
	var positions []share.PartitionOffset
	for _, t := range req.Topics {
		topic, denied := kmsg.AlterShareGroupOffsetsResponseTopic{Topic: t.Topic}, h.authz.check(c, acl.Read, acl.Topic, t.Topic)
		for _, p := range t.Partitions {
			id, err := topicIDOfPartition(h.set.Image(), t.Topic, p.Partition)
			if err = cmp.Or(denied, err); err == nil {
				topic.TopicID = id
				positions = append(positions, share.PartitionOffset{
					Name: t.Topic, Topic: id, Partition: p.Partition, Offset: p.StartOffset,
				})
			}
			topic.Partitions = append(topic.Partitions, kmsg.AlterShareGroupOffsetsResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
			})
		}
		topics = append(topics, topic)
	}
	if len(positions) == 0 {
		return topics, nil
	}
	h.ensureOffsetsTopic()
	if err := h.share.Admin.ResetStartOffsets(c.Ctx(), req.GroupID, positions); err != nil {
		return nil, err
	}
	return topics, nil
}
