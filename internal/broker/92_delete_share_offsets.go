package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

var errNoShareOffsets = errors.New("the share group has no offsets for this topic")

// DeleteShareGroupOffsets, key 92, version 0 (KIP-932): deletes an empty share group's state for whole topics.
func (h *shareAPI) deleteShareOffsets(c *protocol.Call, req *kmsg.DeleteShareGroupOffsetsRequest) {
	topics, err := h.deleteTopicOffsets(c, req)
	c.Reply(&kmsg.DeleteShareGroupOffsetsResponse{Topics: topics, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
}

func (h *shareAPI) deleteTopicOffsets(c *protocol.Call, req *kmsg.DeleteShareGroupOffsetsRequest,
) (topics []kmsg.DeleteShareGroupOffsetsResponseTopic, err error) {
	var list auditDetails
	for _, t := range req.Topics {
		list.add("delete %.249s", t.Topic)
	}
	if err := h.authorizeShareGroup(c, acl.Delete, req.GroupID, list.lines()...); err != nil {
		return nil, err
	}
	var allowed []string
	for _, t := range req.Topics {
		if err := h.authz.check(c, acl.Read, acl.Topic, t.Topic); err != nil {
			topics = append(topics, kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: t.Topic, ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
		} else {
			allowed = append(allowed, t.Topic)
		}
	}
	if len(allowed) == 0 {
		return topics, nil
	}
	found, err := h.share.Admin.DeleteOffsets(c.Ctx(), req.GroupID, allowed)
	if err != nil {
		return nil, err
	}
	for _, name := range allowed {
		t := kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: name, TopicID: found[name]}
		if _, ok := found[name]; !ok {
			t.ErrorCode, t.ErrorMessage = codeOf(errNoShareOffsets), errorMessage(errNoShareOffsets)
		}
		topics = append(topics, t)
	}
	return topics, nil
}
