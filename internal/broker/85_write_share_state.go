package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// WriteShareGroupState, key 85, versions 0-1: merges batches into states. The count of complete records (v1) is derived.
func (h *shareAPI) writeShareState(c *protocol.Call, req *kmsg.WriteShareGroupStateRequest) {
	r := stateRequest{kind: share.OpWrite, group: req.GroupID}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			s := share.State{StateEpoch: p.StateEpoch, LeaderEpoch: p.LeaderEpoch, Start: p.StartOffset}
			for _, b := range p.StateBatches {
				s.Batches = append(s.Batches, share.StateBatch{
					First: b.FirstOffset, Last: b.LastOffset, Status: share.RecordState(b.DeliveryState), Deliveries: b.DeliveryCount,
				})
			}
			r.add(t.TopicID, p.Partition, s)
		}
	}
	resp, next := kmsg.NewPtrWriteShareGroupStateResponse(), h.applyState(c, r)
	for _, t := range req.Topics {
		topic := kmsg.WriteShareGroupStateResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			_, err := next()
			topic.Partitions = append(topic.Partitions, kmsg.WriteShareGroupStateResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	c.Reply(resp)
}
