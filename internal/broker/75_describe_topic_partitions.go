package broker

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DescribeTopicPartitions, key 75, version 0 (KIP-966): describes topics in the order of their
// names. A response has a bounded number of partitions, and a cursor for the next page.
func (a *adminAPI) describeTopicPartitions(c *protocol.Call, req *kmsg.DescribeTopicPartitionsRequest) {
	resp := req.ResponseKind().(*kmsg.DescribeTopicPartitionsResponse)
	if !validCursor(req) {
		for _, asked := range req.Topics {
			t := kmsg.NewDescribeTopicPartitionsResponseTopic()
			t.Topic, t.ErrorCode = &asked.Topic, codeOf(errInvalidRequest)
			resp.Topics = append(resp.Topics, t)
		}
		c.Reply(resp)
		return
	}
	left := max(min(a.maxDescribe, req.ResponsePartitionLimit), 1)
	im := a.set.Image()
	for name := range requestedTopicNames(im, req) {
		from := int32(0)
		if req.Cursor != nil {
			if name < req.Cursor.Topic {
				continue
			}
			if name == req.Cursor.Topic {
				from = req.Cursor.Partition
			}
		}
		if len(req.Topics) == 0 && !a.authz.allows(c, acl.Describe, acl.Topic, name) {
			continue // skip it here, so that no cursor reveals its name
		}
		if left <= 0 {
			resp.NextCursor = cursor(name, from)
			break
		}
		t := kmsg.NewDescribeTopicPartitionsResponseTopic()
		t.Topic, t.IsInternal, t.AuthorizedOperations = &name, metadata.IsInternal(name), a.authz.authorizedOperations(c, true, acl.Topic, name)
		topic, ok := im.Topic(name)
		switch {
		case a.authz.check(c, acl.Describe, acl.Topic, name) != nil:
			t.ErrorCode, t.AuthorizedOperations = codeTopicNotAuthorized, operationsOmitted
		case metadata.CheckTopicName(name) != nil:
			t.ErrorCode = codeInvalidTopic
		case !ok:
			t.ErrorCode = codeUnknownTopic
		default:
			t.TopicID = topic.ID
			end := from + min(left, int32(len(topic.Partitions))-from)
			for i := from; i < end; i++ {
				t.Partitions = append(t.Partitions, describePartition(im, i, topic.Partitions[i]))
			}
			left -= max(end-from, 0)
			if end < int32(len(topic.Partitions)) {
				resp.NextCursor = cursor(name, end)
			}
		}
		resp.Topics = append(resp.Topics, t)
		if resp.NextCursor != nil {
			break
		}
	}
	c.Reply(resp)
}

// validCursor reports whether the cursor, if there is one, points into the topics that are asked for.
func validCursor(req *kmsg.DescribeTopicPartitionsRequest) bool {
	if req.Cursor == nil {
		return true
	}
	named := func(t kmsg.DescribeTopicPartitionsRequestTopic) bool { return t.Topic == req.Cursor.Topic }
	return req.Cursor.Partition >= 0 && (len(req.Topics) == 0 || slices.ContainsFunc(req.Topics, named))
}

// requestedTopicNames yields the topic names of the request in order, without duplicates. If the
// request names no topic, it yields the names of all topics.
func requestedTopicNames(im *metadata.Image, req *kmsg.DescribeTopicPartitionsRequest) iter.Seq[string] {
	if len(req.Topics) == 0 {
		return func(yield func(string) bool) {
			for t := range im.Topics() {
				if !yield(t.Name) {
					return
				}
			}
		}
	}
	names := make([]string, len(req.Topics))
	for i, t := range req.Topics {
		names[i] = t.Topic
	}
	slices.Sort(names)
	return slices.Values(slices.Compact(names))
}

func cursor(topic string, partition int32) *kmsg.DescribeTopicPartitionsResponseNextCursor {
	n := kmsg.NewDescribeTopicPartitionsResponseNextCursor()
	n.Topic, n.Partition = topic, partition
	return &n
}

func describePartition(im *metadata.Image, i int32, p metadata.Partition) kmsg.DescribeTopicPartitionsResponseTopicPartition {
	out := kmsg.NewDescribeTopicPartitionsResponseTopicPartition()
	out.Partition, out.LeaderID, out.LeaderEpoch = i, int32(p.Leader), int32(p.LeaderEpoch)
	out.Replicas, out.ISR, out.OfflineReplicas = ids(p.Replicas), reportedISR(im, p), offlineReplicas(im, p)
	out.EligibleLeaderReplicas, out.LastKnownELR = eligibleLeaderReplicas(im, p), ids(p.LastKnown)
	if p.Leader == metadata.NoBroker {
		out.ErrorCode = codeLeaderNotAvailable
	}
	return out
}
