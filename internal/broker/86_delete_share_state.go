package broker

import (
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// DeleteShareGroupState, key 86, version 0: deletes states, whatever their epochs.
func (h *shareAPI) deleteShareState(c *protocol.Call, req *kmsg.DeleteShareGroupStateRequest) {
	r := stateRequest{kind: share.OpDelete, group: req.GroupID}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r.add(t.TopicID, p.Partition, share.State{StateEpoch: math.MaxInt32})
		}
	}
	resp, next := kmsg.NewPtrDeleteShareGroupStateResponse(), h.applyState(c, r)
	for _, t := range req.Topics {
		topic := kmsg.DeleteShareGroupStateResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			_, err := next()
			topic.Partitions = append(topic.Partitions, kmsg.DeleteShareGroupStateResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	c.Reply(resp)
}
