package broker

import (
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// groupAPI holds the handlers of consumer groups. A call that waits for others (JoinGroup, SyncGroup) or for a write holds
// no goroutine: the coordinator calls back.
type groupAPI struct {
	id     metadata.BrokerID
	groups *coordinator.Coordinator
	share  *ShareGroupServices
	set    *replica.Set
	admin  Admin
	authz  *Authorizer
	quotas *Quotas
	conf   config.Groups

	events     *EventRecorder
	leaderless leaderlessConnections
}

func newGroupAPI(o Options) *groupAPI {
	return &groupAPI{
		id: o.ID, groups: o.Groups, share: o.Share, set: o.Set, admin: o.Admin, authz: o.Authorizer, conf: o.GroupConfig,
		quotas: o.Quotas, events: o.Events,
	}
}

func (h *groupAPI) apis() []protocol.API {
	join, sync := protocol.NewAPI(0, 9, h.joinGroup), protocol.NewAPI(0, 5, h.syncGroup)
	join.MaxBodyBytes, sync.MaxBodyBytes = maxGroupBody, maxGroupBody
	return []protocol.API{
		join, sync,
		protocol.NewAPI(0, 10, h.offsetCommit),
		protocol.NewAPI(0, 10, h.offsetFetch).Sequential(),
		protocol.NewAPI(0, 6, h.findCoordinator),
		protocol.NewAPI(0, 4, h.heartbeat),
		protocol.NewAPI(0, 5, h.leaveGroup),
		protocol.NewAPI(0, 6, h.describeGroups),
		protocol.NewAPI(0, 5, h.listGroups),
		protocol.NewAPI(0, 3, h.deleteGroups),
		protocol.NewAPI(0, 0, h.offsetDelete),
		protocol.NewAPI(0, 1, streamsAPI{h}.streamsGroupHeartbeat),
		protocol.NewAPI(0, 1, streamsAPI{h}.streamsGroupDescribe),
		protocol.NewAPI(0, 0, streamsAPI{h}.updateTopologyDescription),
		protocol.NewAPI(0, 1, h.consumerGroupHeartbeat),
		protocol.NewAPI(0, 1, h.consumerGroupDescribe),
	}
}

// maxGroupBody is the largest JoinGroup or SyncGroup body. It is high because the leader sends
// every member's assignment. Data that is too large to store is rejected.
const maxGroupBody = 16 << 20

// admitMember checks that the caller may be a member of the group. Every broker rejects the empty
// group id, which has no coordinator. changes are the audit details for Authorizer.checkAppChange.
func (h *groupAPI) admitMember(c *protocol.Call, id string, changes ...string) error {
	if err := h.authz.checkAppChange(c, acl.Read, acl.Group, id, changes...); err != nil || id != "" {
		return err
	}
	return group.ErrInvalidGroupID
}

var (
	errNoTxnCoordinator   = errors.New("the transaction coordinator is not available")
	errShareKey           = errors.New("the share coordinator key must have the form group:topicId:partition")
	errNameTooLong        = errors.New("a name or id in the request is longer than 32767 bytes")
	errInternalPartitions = errors.New("the partition count of an internal topic cannot be changed, because it " +
		"determines which partition stores each group's state")
)

// maxName is the longest string that the protocol's types allow. Compact strings can encode longer ones; Kafka closes the
// connection then.
const maxName = 1<<15 - 1

// checkNameLengths closes the connection and returns false if a name exceeds maxName.
func checkNameLengths(c *protocol.Call, names ...string) bool {
	for _, n := range names {
		if len(n) > maxName {
			c.CloseWithError(errNameTooLong)
			return false
		}
	}
	return true
}

func (h *groupAPI) ensureOffsetsTopic() {
	if h.groups.PartitionCount() == 0 {
		EnsureOffsetsTopic(h.admin, h.conf)
	}
}

// EnsureOffsetsTopic starts creating __consumer_offsets if it does not exist. Clients get a
// retriable error meanwhile.
func EnsureOffsetsTopic(admin Admin, conf config.Groups) {
	im := admin.Image()
	if _, ok := im.Topic(coordinator.OffsetsTopic); ok {
		return
	}
	value := func(v string) *string { return &v }
	admin.CreateTopicAsync(controller.NewTopic{
		Name: coordinator.OffsetsTopic, Partitions: conf.Partitions, ReplicationFactor: conf.OffsetsTopicReplicationFactor(len(im.Brokers())),
		Configs: []controller.ConfigValue{
			{Name: "cleanup.policy", Value: value("compact")},
			{Name: "compression.type", Value: value("producer")},
			{Name: "segment.bytes", Value: value(fmt.Sprint(conf.SegmentBytes))},
		},
	})
}

// sendToCoordinator passes a request to the group. done receives the response or the error.
func (h *groupAPI) sendToCoordinator(id string, r group.Request, done coordinator.ReplyFunc) {
	h.ensureOffsetsTopic()
	h.groups.Call(id, r, done)
}

// visitGroupIfAuthorized calls a function with a group, if the caller may describe that group.
func (h *groupAPI) visitGroupIfAuthorized(c *protocol.Call, id string, visit func(*group.Group)) error {
	if err := h.authz.check(c, acl.Describe, acl.Group, id); err != nil {
		return err
	}
	return h.groups.WithGroup(id, visit)
}

// clientHost returns the caller's IP address in the form that Kafka reports, such as /10.0.0.1.
func clientHost(c *protocol.Call) string { return "/" + c.Conn().Remote.Addr().Unmap().String() }

func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// topicIDOfPartition checks that a partition exists and returns the id of its topic.
func topicIDOfPartition(im *metadata.Image, topic string, partition int32) (uuid.UUID, error) {
	t, ok := im.Topic(topic)
	if !ok {
		return uuid.UUID{}, &metadata.UnknownTopicError{Name: topic}
	}
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return uuid.UUID{}, &replica.UnknownPartitionError{Topic: topic, Partition: partition}
	}
	return t.ID, nil
}
