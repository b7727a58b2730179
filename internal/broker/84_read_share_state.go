package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// ReadShareGroupState, key 84, version 0: returns states and fences leaders of older epochs.
func (h *shareAPI) readShareState(c *protocol.Call, req *kmsg.ReadShareGroupStateRequest) {
	r := stateRequest{kind: share.OpRead, group: req.GroupID}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r.add(t.TopicID, p.Partition, share.State{LeaderEpoch: p.LeaderEpoch})
		}
	}
	resp, next := kmsg.NewPtrReadShareGroupStateResponse(), h.applyState(c, r)
	for _, t := range req.Topics {
		topic := kmsg.ReadShareGroupStateResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			s, err := next()
			var batches []kmsg.ReadShareGroupStateResponseTopicPartitionStateBatch
			for _, b := range s.Batches {
				batches = append(batches, kmsg.ReadShareGroupStateResponseTopicPartitionStateBatch{
					FirstOffset: b.First, LastOffset: b.Last, DeliveryState: int8(b.Status), DeliveryCount: b.Deliveries,
				})
			}
			topic.Partitions = append(topic.Partitions, kmsg.ReadShareGroupStateResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
				StateEpoch: s.StateEpoch, StartOffset: s.Start, StateBatches: batches,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	c.Reply(resp)
}
