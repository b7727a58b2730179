package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/delivery"
	"github.com/karstlog/karst/protocol"
)

// ShareAcknowledge, key 79, versions 1-2 (KIP-932): a ShareFetch that acquires nothing.
// v2 renewal of locks (KIP-1222)
func (h *shareAPI) shareAcknowledge(c *protocol.Call, req *kmsg.ShareAcknowledgeRequest) {
	r := delivery.Request{Group: orEmpty(req.GroupID), Member: orEmpty(req.MemberID), Epoch: req.ShareSessionEpoch, Renewing: req.IsRenewAck}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			named := delivery.PartitionAcks{Topic: t.TopicID, Partition: p.Partition}
			for _, b := range p.AcknowledgementBatches {
				named.Acks = append(named.Acks, share.Ack{First: b.FirstOffset, Last: b.LastOffset, Types: b.AcknowledgeTypes})
			}
			r.Partitions = append(r.Partitions, named)
		}
	}
	err := h.serveSession(c, r, "", func(done delivery.Response) {
		resp, _ := h.shareFetchResponse(c, done) // it has no records
		c.Reply(toAcknowledgeResponse(resp))
	})
	if err != nil {
		c.Reply(&kmsg.ShareAcknowledgeResponse{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
	}
}

// toAcknowledgeResponse builds a ShareAcknowledge response from the acknowledgement results of a
// ShareFetch response.
func toAcknowledgeResponse(f *kmsg.ShareFetchResponse) *kmsg.ShareAcknowledgeResponse {
	resp := &kmsg.ShareAcknowledgeResponse{AcquisitionLockTimeoutMillis: f.AcquisitionLockTimeoutMillis}
	for _, t := range f.Topics {
		topic := kmsg.ShareAcknowledgeResponseTopic{TopicID: t.TopicID}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.ShareAcknowledgeResponseTopicPartition{
				Partition: p.Partition, ErrorCode: p.AcknowledgeErrorCode, ErrorMessage: p.AcknowledgeErrorMessage,
				CurrentLeader: kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader(p.CurrentLeader),
			})
		}
		resp.Topics = append(resp.Topics, topic)
	}
	for _, e := range f.NodeEndpoints {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint(e))
	}
	return resp
}
