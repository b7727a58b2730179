package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol"
)

// InitializeShareGroupState, key 83, version 0: replaces the states of share partitions by empty ones.
func (h *shareAPI) initializeShareState(c *protocol.Call, req *kmsg.InitializeShareGroupStateRequest) {
	r := stateRequest{kind: share.OpInitialize, group: req.GroupID}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r.add(t.TopicID, p.Partition, share.State{StateEpoch: p.StateEpoch, Start: p.StartOffset})
		}
	}
	resp, next := kmsg.NewPtrInitializeShareGroupStateResponse(), h.applyState(c, r)
	for _, t := range req.Topics {
		topic := kmsg.InitializeShareGroupStateResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			_, err := next()
			topic.Partitions = append(topic.Partitions, kmsg.InitializeShareGroupStateResponseTopicPartition{
				Partition: p.Partition, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	c.Reply(resp)
}
