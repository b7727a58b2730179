package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// ReadShareGroupStateSummary, key 87, versions 0-1: returns states without their batches.
func (h *shareAPI) summarizeShareState(c *protocol.Call, req *kmsg.ReadShareGroupStateSummaryRequest) {
	r := stateRequest{kind: share.OpReadSummary, group: req.GroupID}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r.add(t.TopicID, p.Partition, share.State{})
		}
	}
	resp, next := kmsg.NewPtrReadShareGroupStateSummaryResponse(), h.applyState(c, r)
	for _, t := range req.Topics {
		topic := kmsg.ReadShareGroupStateSummaryResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			s, err := next()
			topic.Partitions = append(topic.Partitions, kmsg.ReadShareGroupStateSummaryResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
				StateEpoch: s.StateEpoch, LeaderEpoch: s.LeaderEpoch, StartOffset: s.Start, DeliveryCompleteCount: s.Complete,
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	c.Reply(resp)
}
