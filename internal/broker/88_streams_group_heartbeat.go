package broker

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// Kafka has two internal settings that users cannot see, and whose values it sends to the members
// of streams groups. These are Kafka's values.
const (
	taskOffsetIntervalMillis = 60_000
	acceptableRecoveryLag    = 10_000
)

// maxCreatedPerHeartbeat bounds the internal topics that one heartbeat creates. Later heartbeats
// create the others.
const maxCreatedPerHeartbeat = 100

// StreamsGroupHeartbeat, key 88, versions 0-1 (KIP-1071).
// v1 a 64-bit recovery lag, the status for missing client tags
func (h streamsAPI) streamsGroupHeartbeat(c *protocol.Call, req *kmsg.StreamsGroupHeartbeatRequest) {
	if !checkNameLengths(c, req.Group, req.MemberID, orEmpty(req.InstanceID), orEmpty(req.RackID),
		orEmpty(req.ProcessID)) {
		return
	}
	done := func(result group.Response, err error) {
		resp := kmsg.NewPtrStreamsGroupHeartbeatResponse()
		resp.Status = []kmsg.StreamsGroupHeartbeatResponseStatus{} // null would keep the member's old statuses
		if err == nil {
			h.fillResponse(c, req, result.(*streams.HeartbeatResponse), resp)
		}
		resp.ErrorCode, resp.ErrorMessage = responseCode(c, err), errorMessage(err)
		c.Reply(resp)
	}
	r, err := h.admitHeartbeat(c, req)
	if err != nil {
		done(nil, err)
		return
	}
	h.sendToCoordinator(req.Group, r, done)
}

// admitHeartbeat authorizes and validates a heartbeat.
func (h streamsAPI) admitHeartbeat(
	c *protocol.Call, req *kmsg.StreamsGroupHeartbeatRequest,
) (*group.MembershipRequest, error) {
	if err := h.authz.check(c, acl.Read, acl.Group, req.Group); err != nil {
		return nil, err
	}
	beat := streamsHeartbeat(c, req)
	if err := cmp.Or(h.checkTopics(c, beat.Topology), h.checkEnabled(), checkStreamsFields(req),
		beat.Check()); err != nil {
		return nil, err
	}
	r := &group.MembershipRequest{Type: group.TypeStreams, Create: beat.Topology != nil, Body: beat}
	return r, nil
}

func (h streamsAPI) checkEnabled() error {
	if !h.groups.GroupConfig("").Streams.Enabled {
		return fmt.Errorf("%w: the streams group protocol is disabled; add \"streams\" to the broker setting "+
			"group.coordinator.rebalance.protocols", errVersionTooOld)
	}
	return nil
}

func (h streamsAPI) checkTopics(c *protocol.Call, t *streams.Topology) error {
	if t == nil {
		return nil
	}
	for _, name := range t.Topics() {
		if err := h.authz.check(c, acl.Describe, acl.Topic, name); err != nil {
			return err
		}
		if err := metadata.CheckTopicName(name); err != nil {
			return fmt.Errorf("%w: %s", streams.ErrInvalidTopology, err.Error())
		}
		if metadata.IsInternal(name) {
			return fmt.Errorf("%w: the topic %s is an internal broker topic", streams.ErrInvalidTopology, name)
		}
	}
	return nil
}

// checkStreamsFields rejects a request with fields that a streams.HeartbeatRequest cannot
// represent, such as an empty id or a topic pattern.
func checkStreamsFields(req *kmsg.StreamsGroupHeartbeatRequest) error {
	for _, id := range []*string{&req.Group, req.InstanceID, req.RackID} {
		if id != nil && strings.TrimSpace(*id) == "" {
			return fmt.Errorf("%w: the group id, instance id or rack id is empty", errInvalidRequest)
		}
	}
	if null := req.ActiveTasks == nil; null != (req.StandbyTasks == nil) || null != (req.WarmupTasks == nil) {
		return fmt.Errorf("%w: the lists of active, standby and warm-up tasks must be all null or all present", errInvalidRequest)
	}
	if req.Topology == nil {
		return nil
	}
	for _, s := range req.Topology.Subtopologies {
		if len(s.SourceTopicRegex) > 0 {
			return fmt.Errorf("%w: streams groups do not support topic patterns; set group.protocol=classic", errInvalidRequest)
		}
	}
	return nil
}

func (h streamsAPI) fillResponse(
	c *protocol.Call, req *kmsg.StreamsGroupHeartbeatRequest, a *streams.HeartbeatResponse, resp *kmsg.StreamsGroupHeartbeatResponse,
) {
	failure := h.createInternalTopics(c, req.Group, a.TopicsToCreate)
	resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis = req.MemberID, a.Epoch, int32(a.Interval.Milliseconds())
	resp.TaskOffsetIntervalMillis = taskOffsetIntervalMillis
	resp.AcceptableRecoveryLag, resp.AcceptableRecoveryLagLegacy = acceptableRecoveryLag, acceptableRecoveryLag
	for _, s := range a.Statuses {
		if s.Code == streams.StatusMissingInternalTopics {
			s.Detail += failure
		}
		if s.Code != streams.StatusMissingClientTags || req.Version >= 1 {
			resp.Status = append(resp.Status, kmsg.StreamsGroupHeartbeatResponseStatus{StatusCode: int8(s.Code), StatusDetail: s.Detail})
		}
	}
	if a.Assignment != nil {
		tasks := wireAssignment(*a.Assignment)
		resp.ActiveTasks, resp.StandbyTasks, resp.WarmupTasks = tasks.ActiveTasks, tasks.StandbyTasks, tasks.WarmupTasks
	}
	if d := a.Directory; d != nil {
		resp.EndpointInformationEpoch = d.Epoch
		if d.Epoch != req.EndpointInformationEpoch || a.Assignment != nil {
			resp.PartitionsByUserEndpoint = wireHosts(d.Hosts)
		}
	}
}

// createInternalTopics starts to create topics in the background. failure explains why a topic is
// not created. As in Kafka, a missing permission is not an error: the member waits until somebody
// else creates the topic.
func (h streamsAPI) createInternalTopics(c *protocol.Call, id string, topics []streams.InternalTopic) (failure string) {
	for _, t := range topics[:min(len(topics), maxCreatedPerHeartbeat)] {
		if err := h.authz.checkCreateTopic(c, t.Name, "internal topic of the streams group "+id); err != nil {
			failure = cmp.Or(failure, "; the member is not authorized to create "+t.Name)
			continue
		}
		topic := controller.NewTopic{
			Name: t.Name, Partitions: t.Partitions,
			ReplicationFactor: cmp.Or(t.ReplicationFactor, controller.UseDefault),
		}
		for _, p := range t.Configs {
			topic.Configs = append(topic.Configs, controller.ConfigValue{Name: p.Key, Value: &p.Value})
		}
		view := h.admin.ControllerView()
		topic, err := view.ApplyTopicPolicy(topic)
		if err == nil {
			_, err = view.CreateTopic(topic, controller.TopicRandomness{})
		}
		if err == nil {
			if !h.quotas.chargeAutoCreate(c, t.Partitions) {
				return "; " + errMutationQuota.Error()
			}
			h.admin.CreateTopicAsync(topic)
		} else if !errors.As(err, new(*metadata.TopicExistsError)) {
			return fmt.Sprintf("; %s cannot be created: %.1000s", t.Name, err.Error())
		}
	}
	return failure
}
