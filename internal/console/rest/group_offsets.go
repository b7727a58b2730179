package rest

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/textfile"
)

const maxCommitBytes = 256 << 10

// callCoordinator sends a request to a group's coordinator. It repeats the request until check
// accepts the response, or an error is not retriable.
func callCoordinator[R kmsg.Response](c *call, group string, req kmsg.Request, check func(R) error) error {
	return operr.Wrap("group "+group, c.retry(func() error {
		find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group}
		found, err := callBroker[*kmsg.FindCoordinatorResponse](c, c.s.o.ID, find)
		if err != nil {
			return err
		} else if found.ErrorCode != 0 {
			return operr.FromCode(found.ErrorCode, found.ErrorMessage)
		}
		resp, err := callBroker[R](c, metadata.BrokerID(found.NodeID), req)
		if err != nil {
			return err
		}
		return check(resp)
	}))
}

// committedPositions adds a group's committed offsets to the positions of a cursor. Offsets of open
// transactions do not count.
func (c *call) committedPositions(group string, t *metadata.Topic, positions map[int32]readPosition) error {
	req := &kmsg.OffsetFetchRequest{
		Version: 7, Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: t.Name, Partitions: partitionsOf(t)}},
	}
	return callCoordinator(c, group, req, func(resp *kmsg.OffsetFetchResponse) error {
		failure := kerr.ErrorForCode(resp.ErrorCode)
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				failure = cmp.Or(failure, partitionError(p.Partition, p.ErrorCode, nil))
				if p.Offset >= 0 {
					positions[p.Partition] = readPosition{p.Offset, -1}
				}
			}
		}
		return failure
	})
}

// commit stores a cursor as the offsets of a group. A coordinator allows that only while the group
// has no members.
func (c *call) commit() error {
	group := c.r.PathValue("group")
	if !c.allows(acl.Read, acl.Group, group) {
		return operr.WithMessage(kerr.GroupAuthorizationFailed,
			c.user.Principal+" does not have the Read permission on group "+group)
	}
	if err := c.checkQuota(anyRequest); err != nil {
		return err
	}
	var asked struct{ Topic, Cursor string }
	err := c.withBody(func(text []byte) error {
		if len(text) > maxCommitBytes || textfile.DecodeJSONWithLimit(text, maxMembers, &asked) != nil || asked.Topic == "" {
			return invalid(`the body must be {"topic":"NAME","cursor":"CURSOR"}`)
		}
		return nil
	})
	if err != nil {
		return err
	}
	t, err := c.topic(asked.Topic, acl.Read)
	if err != nil {
		return err
	}
	at, err := cursorOf(t, asked.Cursor)
	if err != nil {
		return err
	}
	type entry struct {
		Partition int32 `json:"partition"`
		Offset    int64 `json:"offset"`
	}
	done, topic := []entry{}, kmsg.OffsetCommitRequestTopic{Topic: t.Name}
	for _, p := range slices.Sorted(maps.Keys(at.positions)) {
		done = append(done, entry{p, at.positions[p].offset})
		topic.Partitions = append(topic.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: at.positions[p].offset, LeaderEpoch: -1})
	}
	req := &kmsg.OffsetCommitRequest{
		Version: 9, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic},
	}
	err = callCoordinator(c, group, req, func(resp *kmsg.OffsetCommitResponse) (failure error) {
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				failure = cmp.Or(failure, partitionError(p.Partition, p.ErrorCode, nil))
			}
		}
		return failure
	})
	members := []error{kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.RebalanceInProgress, kerr.StaleMemberEpoch}
	if slices.ContainsFunc(members, func(code error) bool { return errors.Is(err, code) }) {
		return apiErrorf(http.StatusConflict, "cannot change the offsets of group %s while it has active members; stop "+
			"the consumers first", group)
	} else if err != nil {
		return err
	}
	return c.replyJSON(map[string][]entry{"offsets": done})
}
