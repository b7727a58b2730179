package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// DeleteTopics, key 20, versions 0-6. When the response is sent, the topic no longer appears in
// Metadata. Its files are deleted later.
// v5 error messages
// v6 deletion by id (KIP-516)
func (a *adminAPI) deleteTopics(c *protocol.Call, req *kmsg.DeleteTopicsRequest) {
	ctx, cancel := adminContext(c, req.TimeoutMillis)
	defer cancel()
	im := a.admin.Image()
	resp := req.ResponseKind().(*kmsg.DeleteTopicsResponse)
	for i := range req.TopicNames {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &req.TopicNames[i]})
	}
	quota := a.quotas.mutations(c, 5, false)
	var toDelete []uuid.UUID
	var rows []int // for each topic in toDelete, its index in resp.Topics
	seen := map[uuid.UUID]int{}
	for _, t := range req.Topics {
		row := len(resp.Topics)
		rt := kmsg.NewDeleteTopicsResponseTopic()
		rt.Topic, rt.TopicID = t.Topic, t.TopicID
		topic, err := a.findDeletableTopic(c, im, t)
		if topic != nil && errors.Is(err, errTopicDenied) && a.authz.allows(c, acl.Describe, acl.Topic, topic.Name) {
			rt.Topic = &topic.Name
		}
		if err == nil && metadata.IsInternal(topic.Name) {
			err = errInternalTopic
		}
		if err == nil {
			if first, twice := seen[topic.ID]; twice {
				setDeleteTopicError(&resp.Topics[first], errDuplicateTopic)
				continue
			}
			seen[topic.ID] = row
			err = quota.reserve(topic.ID.String(), len(topic.Partitions))
			rt.Topic, rt.TopicID = &topic.Name, topic.ID
			toDelete, rows = append(toDelete, topic.ID), append(rows, row)
		}
		setDeleteTopicError(&rt, err)
		resp.Topics = append(resp.Topics, rt)
	}
	a.deleteAll(toDelete, rows, resp, func(ids []uuid.UUID) []error {
		errs := a.admin.DeleteTopics(ctx, ids)
		for i, err := range errs {
			quota.recordOutcome(ids[i].String(), err)
		}
		a.awaitApplied(ctx)
		return errs
	})
	quota.finish()
	c.Reply(resp)
}

// deleteAll deletes the topics whose rows have no error yet, and records the results.
func (a *adminAPI) deleteAll(toDelete []uuid.UUID, rows []int, resp *kmsg.DeleteTopicsResponse, del func([]uuid.UUID) []error) {
	var ids []uuid.UUID
	var at []int
	for i, row := range rows {
		if resp.Topics[row].ErrorCode == codeNone {
			ids, at = append(ids, toDelete[i]), append(at, row)
		}
	}
	if len(ids) == 0 {
		return
	}
	for i, err := range del(ids) {
		setDeleteTopicError(&resp.Topics[at[i]], err)
	}
}

func setDeleteTopicError(t *kmsg.DeleteTopicsResponseTopic, err error) {
	t.ErrorCode, t.ErrorMessage = codeOf(err), errorMessage(err)
}

func (a *adminAPI) findDeletableTopic(c *protocol.Call, im *metadata.Image, t kmsg.DeleteTopicsRequestTopic) (*metadata.Topic, error) {
	if !a.deleteEnabled {
		return nil, errDeletionDisabled
	}
	id := uuid.UUID(t.TopicID)
	switch {
	case t.Topic != nil && !id.IsZero(), t.Topic == nil && id.IsZero():
		return nil, errBadRequest
	case t.Topic == nil:
		topic, ok := im.TopicByID(id)
		if !ok {
			return nil, &metadata.UnknownTopicIDError{ID: id}
		}
		return topic, a.authz.check(c, acl.Delete, acl.Topic, topic.Name)
	}
	if err := a.authz.check(c, acl.Describe, acl.Topic, *t.Topic); err != nil {
		return nil, err
	}
	topic, ok := im.Topic(*t.Topic)
	if !ok {
		return nil, &metadata.UnknownTopicError{Name: *t.Topic}
	}
	return topic, a.authz.check(c, acl.Delete, acl.Topic, topic.Name)
}
