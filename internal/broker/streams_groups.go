package broker

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/protocol"
)

// streamsAPI holds the handlers of streams groups. This file converts between their wire types and
// package streams.
type streamsAPI struct{ *groupAPI }

// convertAll converts each element of a slice. A nil slice stays nil, and an empty one stays empty.
func convertAll[A, B any](in []A, convert func(A) B) []B {
	if in == nil {
		return nil
	}
	out := make([]B, len(in))
	for i, a := range in {
		out[i] = convert(a)
	}
	return out
}

func streamsHeartbeat(c *protocol.Call, req *kmsg.StreamsGroupHeartbeatRequest) *streams.HeartbeatRequest {
	offset := func(o kmsg.TaskOffset) streams.TaskOffset {
		return streams.TaskOffset{Subtopology: o.SubtopologyID, Partition: o.Partition, Offset: o.Offset}
	}
	tag := func(t kmsg.StreamsGroupHeartbeatRequestClientTag) streams.KeyValue {
		return streams.KeyValue{Key: t.Key, Value: t.Value}
	}
	h := &streams.HeartbeatRequest{
		MemberID: req.MemberID, InstanceID: orEmpty(req.InstanceID), Epoch: req.MemberEpoch,
		ProcessID: orEmpty(req.ProcessID), Tags: convertAll(req.ClientTags, tag),
		Offsets: convertAll(req.TaskOffsets, offset), EndOffsets: convertAll(req.TaskEndOffsets, offset),
		RackID: orEmpty(req.RackID), ClientID: c.ClientID(), ClientHost: clientHost(c),
		RebalanceTimeout: millis(req.RebalanceTimeoutMillis), Shutdown: req.ShutdownApplication,
	}
	if e := req.UserEndpoint; e != nil {
		h.Endpoint = &streams.Endpoint{Host: e.Host, Port: e.Port}
	}
	if t := req.Topology; t != nil {
		h.Topology = &streams.Topology{Epoch: t.Epoch, Subtopologies: convertAll(t.Subtopologies, subtopologyOf)}
	}
	if req.ActiveTasks != nil {
		h.Owned = &streams.Assignment{Active: tasksOf(req.ActiveTasks), Standby: tasksOf(slices.Concat(req.StandbyTasks, req.WarmupTasks))}
	}
	return h
}

func subtopologyOf(s kmsg.StreamsGroupHeartbeatRequestTopologySubtopology) streams.Subtopology {
	topic := func(t kmsg.TopicInfo) streams.InternalTopic {
		return streams.InternalTopic{
			Name: t.Topic, Partitions: t.NumPartitions, ReplicationFactor: t.ReplicationFactor,
			Configs: convertAll(t.Configs, func(c kmsg.TopicInfoConfig) streams.KeyValue { return streams.KeyValue{Key: c.Key, Value: c.Value} }),
		}
	}
	out := streams.Subtopology{
		ID: s.SubtopologyID, Sources: s.SourceTopics, RepartitionSinks: s.RepartitionSinkTopics,
		Changelogs: convertAll(s.StateChangelogTopics, topic), RepartitionSources: convertAll(s.RepartitionSourceTopics, topic),
	}
	for _, g := range s.CopartitionGroups {
		out.Copartitions = append(out.Copartitions, streams.CopartitionGroup{
			Sources: g.SourceTopics, RepartitionSources: g.RepartitionSourceTopics,
		})
	}
	return out
}

// tasksOf converts a list of task ids. It sorts each subtopology once, however often the list names
// it.
func tasksOf(list []kmsg.TaskIDs) streams.Tasks {
	merged, tasks := map[string][]int32{}, streams.Tasks{}
	for _, t := range list {
		merged[t.SubtopologyID] = append(merged[t.SubtopologyID], t.Partitions...)
	}
	for id, partitions := range merged {
		tasks.Add(id, partitions...)
	}
	return tasks
}

// wireAssignment converts an assignment for a response. It never produces a null list, which would
// mean "unchanged".
func wireAssignment(a streams.Assignment) kmsg.StreamsAssignment {
	list := func(tasks streams.Tasks) []kmsg.TaskIDs {
		out := []kmsg.TaskIDs{}
		for _, id := range slices.Sorted(maps.Keys(tasks)) {
			out = append(out, kmsg.TaskIDs{SubtopologyID: id, Partitions: tasks[id]})
		}
		return out
	}
	return kmsg.StreamsAssignment{ActiveTasks: list(a.Active), StandbyTasks: list(a.Standby), WarmupTasks: list(nil)}
}

func wireHosts(hosts []streams.EndpointPartitions) []kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint {
	type (
		active  = kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointActivePartition
		standby = kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointStandbyPartition
	)
	out := make([]kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint, len(hosts))
	for i, h := range hosts {
		out[i].UserEndpoint = kmsg.Endpoint{Host: h.Host, Port: h.Port}
		for _, topic := range slices.Sorted(maps.Keys(h.Active)) {
			out[i].ActivePartitions = append(out[i].ActivePartitions, active{Topic: topic, Partitions: h.Active[topic]})
		}
		for _, topic := range slices.Sorted(maps.Keys(h.Standby)) {
			out[i].StandbyPartitions = append(out[i].StandbyPartitions, standby{Topic: topic, Partitions: h.Standby[topic]})
		}
	}
	return out
}
