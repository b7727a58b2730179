package broker

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// commitSet holds the offsets of an OffsetCommit or TxnOffsetCommit that go to the group, and their positions in the
// response.
type commitSet struct {
	im      *metadata.Image
	byID    bool // topics have ids instead of names
	authz   *Authorizer
	denied  error // the caller may not use the group or the transactional id
	at      []commitIndex
	offsets []group.OffsetToCommit
}

type commitIndex struct{ topic, partition int }

// authorizedTopicName returns the name of a topic of the request, and an error if its id is unknown
// or the caller may not commit to it.
func (s *commitSet) authorizedTopicName(c *protocol.Call, topic string, id [16]byte) (string, error) {
	err := s.denied
	if err == nil && s.byID {
		topic, err = topicNameByID(s.im, id)
	}
	if err != nil {
		return topic, err
	}
	return topic, s.authz.check(c, acl.Read, acl.Topic, topic)
}

// reserve makes room for n more offsets. The amount is capped, because all of them may be rejected.
func (s *commitSet) reserve(n int) {
	n = min(n, 1024)
	s.at, s.offsets = slices.Grow(s.at, n), slices.Grow(s.offsets, n)
}

// add accepts an offset if its topic and partition exist, and otherwise returns an error code. missing is the error of the
// topic lookup.
func (s *commitSet) add(c *protocol.Call, missing error, at commitIndex, o group.OffsetToCommit) int16 {
	err := missing
	if err == nil {
		o.TopicID, err = topicIDOfPartition(s.im, o.Topic, o.Partition)
	}
	if err == nil {
		s.at, s.offsets = append(s.at, at), append(s.offsets, o)
	}
	return topicResponseCode(c, o.Topic, err)
}

// setOffsetErrors sets the error of each offset. An error of the whole request applies to all of
// them.
func (s *commitSet) setOffsetErrors(a group.Response, err error, put func(at commitIndex, err error)) {
	for i, at := range s.at {
		each := err
		if err == nil {
			each = a.(*group.CommitResponse).Errs[i]
		}
		put(at, each)
	}
}

// topicNameByID finds the topic with an id.
func topicNameByID(im *metadata.Image, id [16]byte) (string, error) {
	t, ok := im.TopicByID(id)
	if !ok {
		return "", &metadata.UnknownTopicIDError{ID: id}
	}
	return t.Name, nil
}
