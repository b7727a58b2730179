package groupops

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// Topology is the topics of a streams group, sorted.
type Topology struct {
	Sources  []string `json:"source_topics"`
	Internal []string `json:"internal_topics"`
	Missing  []string `json:"missing_topics"`
}

// StreamsThread holds the fields that only members of streams groups have.
type StreamsThread struct {
	Process       string       `json:"process_id"`
	TopologyEpoch int32        `json:"topology_epoch"`
	Tasks         StreamsTasks `json:"tasks"`
	Target        StreamsTasks `json:"target_tasks"`
}

// StreamsTasks holds partitions by role and subtopology.
type StreamsTasks struct {
	Active  PartitionsByTopic `json:"active"`
	Standby PartitionsByTopic `json:"standby"`
	Warmup  PartitionsByTopic `json:"warmup"`
}

func tasksOf(a kmsg.StreamsAssignment) StreamsTasks {
	convert := func(list []kmsg.TaskIDs) PartitionsByTopic {
		set := kadm.TopicsSet{}
		for _, t := range list {
			set.Add(t.SubtopologyID, t.Partitions...)
		}
		return partitionsByName(set)
	}
	return StreamsTasks{convert(a.ActiveTasks), convert(a.StandbyTasks), convert(a.WarmupTasks)}
}

// askCoordinator sends a request to a group's coordinator. franz-go does not route the requests of
// streams groups automatically.
func askCoordinator(ctx context.Context, c ops.Client, group string, ask func(kmsg.Requestor) error) error {
	return retryCoordinator(ctx, func() error {
		_, err := ops.RetryIfBrokerUnreachable(ctx, c, func() (struct{}, error) {
			found := c.Admin.FindGroupCoordinators(ctx, group)[group]
			if found.Err != nil {
				return struct{}{}, found.Err
			}
			return struct{}{}, ask(c.Kafka.Broker(int(found.NodeID)))
		})
		return err
	})
}

func describeStreams(ctx context.Context, c ops.Client, groups []*ConsumerGroup) error {
	for _, g := range groups {
		err := askCoordinator(ctx, c, g.ID, func(coordinator kmsg.Requestor) error {
			resp, err := (&kmsg.StreamsGroupDescribeRequest{Groups: []string{g.ID}}).RequestWith(ctx, coordinator)
			if err != nil || len(resp.Groups) == 0 {
				return operr.ItemError(false, nil, err)
			}
			return g.fillStreams(ctx, c, &resp.Groups[0])
		})
		if err != nil {
			return operr.Wrap("group "+g.ID, err)
		}
	}
	return nil
}

// topicsOf returns a topology's input topics by subtopology, and for each topic whether it is
// internal. A source topic that also serves as a changelog is not internal.
func topicsOf(t *kmsg.StreamsGroupDescribeResponseGroupTopology) (inputs map[string][]string, internal map[string]bool) {
	if t == nil {
		return nil, nil
	}
	inputs, internal = map[string][]string{}, map[string]bool{}
	for _, s := range t.Subtopologies {
		for _, r := range s.RepartitionSourceTopics {
			inputs[s.SubtopologyID], internal[r.Topic] = append(inputs[s.SubtopologyID], r.Topic), true
		}
		for _, c := range s.StateChangelogTopics {
			internal[c.Topic] = true
		}
	}
	for _, s := range t.Subtopologies {
		for _, name := range s.SourceTopics {
			inputs[s.SubtopologyID], internal[name] = append(inputs[s.SubtopologyID], name), false
		}
	}
	return inputs, internal
}

// RemoveStreamsMembers makes the members of a streams group leave.
func RemoveStreamsMembers(ctx context.Context, c ops.Client, g *ConsumerGroup) error {
	return askCoordinator(ctx, c, g.ID, func(coordinator kmsg.Requestor) error {
		for _, m := range g.Members {
			req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
			req.Group, req.MemberID, req.MemberEpoch = g.ID, m.ID, -1
			resp, err := req.RequestWith(ctx, coordinator)
			if err == nil {
				err = kerr.ErrorForCode(resp.ErrorCode)
			}
			if err != nil && !errors.Is(err, kerr.UnknownMemberID) {
				return err
			}
		}
		return nil
	})
}
