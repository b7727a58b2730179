package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// OffsetDelete, key 47, version 0 (KIP-496): deletes a group's offsets for topics that no member subscribes to.
func (h *groupAPI) offsetDelete(c *protocol.Call, req *kmsg.OffsetDeleteRequest) {
	if !checkNameLengths(c, req.Group) {
		return
	}
	im := h.set.Image()
	resp := kmsg.NewPtrOffsetDeleteResponse()
	var list auditDetails
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			list.add("delete %.249s-%d", t.Topic, p.Partition)
		}
	}
	if err := h.authz.checkAppChange(c, acl.Delete, acl.Group, req.Group, list.lines()...); err != nil {
		resp.ErrorCode = responseCode(c, err)
		c.Reply(resp)
		return
	}
	r := &group.DeleteOffsetsRequest{}
	type place struct{ topic, partition int }
	var at []place // for each of r.Partitions, its position in resp
	for i, t := range req.Topics {
		out := kmsg.NewOffsetDeleteResponseTopic()
		out.Topic = t.Topic
		denied := h.authz.check(c, acl.Read, acl.Topic, t.Topic)
		for j, p := range t.Partitions {
			a := kmsg.NewOffsetDeleteResponseTopicPartition()
			a.Partition = p.Partition
			_, err := topicIDOfPartition(im, t.Topic, p.Partition)
			if a.ErrorCode = topicResponseCode(c, t.Topic, cmp.Or(denied, err)); a.ErrorCode == codeNone {
				r.Partitions = append(r.Partitions, group.TopicPartition{Topic: t.Topic, Partition: p.Partition})
				at = append(at, place{i, j})
			}
			out.Partitions = append(out.Partitions, a)
		}
		resp.Topics = append(resp.Topics, out)
	}
	h.sendToCoordinator(req.Group, r, func(a group.Response, err error) {
		if err != nil { // Kafka omits the topics after a group-level error
			resp.ErrorCode, resp.Topics = responseCode(c, err), nil
			c.Reply(resp)
			return
		}
		for i, err := range a.(*group.DeleteOffsetsResponse).Errs {
			resp.Topics[at[i].topic].Partitions[at[i].partition].ErrorCode = codeOf(err)
		}
		c.Reply(resp)
	})
}
