package broker

import (
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// ConsumerGroupHeartbeat, key 68, versions 0-1 (KIP-848). The response is sent once the group's
// changes so far are committed.
// v1 regular expressions; the client generates its member id (KIP-1082)
func (h *groupAPI) consumerGroupHeartbeat(c *protocol.Call, req *kmsg.ConsumerGroupHeartbeatRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, orEmpty(req.InstanceID), orEmpty(req.RackID),
		orEmpty(req.SubscribedTopicRegex), orEmpty(req.ServerAssignor)) ||
		!checkNameLengths(c, req.SubscribedTopicNames...) {
		return
	}
	done := func(a group.Response, err error) {
		resp := kmsg.NewPtrConsumerGroupHeartbeatResponse()
		resp.ErrorCode, resp.ErrorMessage = responseCode(c, err), errorMessage(err)
		if a, ok := a.(*consumer.HeartbeatResponse); ok {
			resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = &req.MemberID, a.Epoch, int32(a.Interval.Milliseconds())
			resp.Assignment = consumerAssignment(a.Assignment)
		}
		c.Reply(resp)
	}
	r, err := h.admitConsumer(c, req)
	if err != nil {
		done(nil, err)
		return
	}
	h.sendToCoordinator(req.Group, r, done)
}

// admitConsumer authorizes and validates a heartbeat. It fills in the member id of a version 0 join.
func (h *groupAPI) admitConsumer(c *protocol.Call, req *kmsg.ConsumerGroupHeartbeatRequest) (*group.MembershipRequest, error) {
	if err := h.authz.check(c, acl.Read, acl.Group, req.Group); err != nil {
		return nil, err
	}
	for _, name := range req.SubscribedTopicNames {
		if err := h.authz.check(c, acl.Describe, acl.Topic, name); err != nil {
			return nil, err
		}
	}
	if err := h.servesConsumerGroups(); err != nil {
		return nil, err
	}
	for _, id := range []*string{&req.Group, req.InstanceID, req.RackID} {
		if id != nil && strings.TrimSpace(*id) == "" {
			return nil, fmt.Errorf("%w: the group id, instance id and rack id cannot be empty", errInvalidRequest)
		}
	}
	if req.Version == 0 && req.MemberID == "" && req.MemberEpoch == membership.JoinEpoch {
		id, err := uuid.New(rand.Reader)
		if err != nil {
			return nil, err
		}
		req.MemberID = id.String()
	}
	return h.consumerHeartbeat(c, req).ToMembershipRequest(&h.groups.GroupConfig(req.Group).Consumer)
}

func (h *groupAPI) servesConsumerGroups() error {
	if !h.groups.GroupConfig("").Consumer.Enabled {
		return fmt.Errorf("%w: the consumer group protocol is disabled; add \"consumer\" to the broker setting "+
			"group.coordinator.rebalance.protocols", errVersionTooOld)
	}
	return nil
}

func (h *groupAPI) consumerHeartbeat(c *protocol.Call, req *kmsg.ConsumerGroupHeartbeatRequest) *consumer.HeartbeatRequest {
	r := &consumer.HeartbeatRequest{
		MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Epoch: req.MemberEpoch,
		RackID: orEmpty(req.RackID), ClientID: c.ClientID(), ClientHost: clientHost(c), Connection: c.Conn().Remote.String(),
		RebalanceTimeout: millis(req.RebalanceTimeoutMillis), Topics: req.SubscribedTopicNames, Regex: req.SubscribedTopicRegex,
		Assignor: req.ServerAssignor, Permissions: consumer.MemberTopicPermissions{MayDescribe: h.authz.filter(c, acl.Describe, acl.Topic)},
	}
	if h.authz.enforcesACLs() {
		who := c.Identity() // a re-authentication can change the groups
		r.Permissions.CacheKey = who.Principal + r.ClientHost + strings.Join(who.Groups, "\x00")
	}
	if req.Topics != nil {
		lists := map[uuid.UUID][]int32{}
		for _, t := range req.Topics {
			lists[t.TopicID] = append(lists[t.TopicID], t.Partitions...)
		}
		r.Owned = membership.Partitions{}
		for id, partitions := range lists {
			r.Owned.Add(id, partitions...)
		}
	}
	return r
}

func consumerAssignment(set membership.Partitions) *kmsg.ConsumerGroupHeartbeatResponseAssignment {
	if set == nil {
		return nil
	}
	out := &kmsg.ConsumerGroupHeartbeatResponseAssignment{}
	for _, id := range membership.TopicIDs(set) {
		out.Topics = append(out.Topics, kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: id, Partitions: set[id]})
	}
	return out
}
