package groupcmd

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// Topology is the topics of a streams group, sorted.
type Topology struct {
	Sources  []string `json:"source_topics"`
	Internal []string `json:"internal_topics"`
	Missing  []string `json:"missing_topics"`
}

// Thread is what a member of a streams group adds.
type Thread struct {
	Process       string `json:"process_id"`
	TopologyEpoch int32  `json:"topology_epoch"`
	Tasks         Tasks  `json:"tasks"`
	Target        Tasks  `json:"target_tasks"`
}

// Tasks holds partitions by role and subtopology.
type Tasks struct {
	Active  Partitions `json:"active"`
	Standby Partitions `json:"standby"`
	Warmup  Partitions `json:"warmup"`
}

func tasksOf(a kmsg.StreamsAssignment) Tasks {
	convert := func(list []kmsg.TaskIDs) Partitions {
		set := kadm.TopicsSet{}
		for _, t := range list {
			set.Add(t.SubtopologyID, t.Partitions...)
		}
		return partitionsByName(set)
	}
	return Tasks{convert(a.ActiveTasks), convert(a.StandbyTasks), convert(a.WarmupTasks)}
}

// askCoordinator routes the requests of streams groups, which franz-go does not.
func askCoordinator(ctx context.Context, l *admin.Client, group string, ask func(kmsg.Requestor) error) error {
	return retryCoordinator(ctx, func() error {
		_, err := admin.RetryLostBroker(ctx, l, func() (struct{}, error) {
			found := l.Admin.FindGroupCoordinators(ctx, group)[group]
			if found.Err != nil {
				return struct{}{}, found.Err
			}
			return struct{}{}, ask(l.Kafka.Broker(int(found.NodeID)))
		})
		return err
	})
}

func describeStreams(ctx context.Context, l *admin.Client, groups []*ConsumerGroup) error {
	for _, g := range groups {
		err := askCoordinator(ctx, l, g.ID, func(coordinator kmsg.Requestor) error {
			resp, err := (&kmsg.StreamsGroupDescribeRequest{Groups: []string{g.ID}}).RequestWith(ctx, coordinator)
			if err != nil || len(resp.Groups) == 0 {
				return exit.ItemError(false, nil, err)
			}
			return g.fillStreams(ctx, l, &resp.Groups[0])
		})
		if err != nil {
			return exit.About("group "+g.ID, err)
		}
	}
	return nil
}

// fillStreams gives each member the input partitions of its active tasks.
func (g *ConsumerGroup) fillStreams(ctx context.Context, l *admin.Client, d *kmsg.StreamsGroupDescribeResponseGroup) error {
	if d.ErrorCode != 0 {
		return kerr.ErrorForCode(d.ErrorCode)
	}
	inputs, internal := topicsOf(d.Topology)
	names := slices.Sorted(maps.Keys(internal))
	topics, err := l.Admin.ListTopics(ctx, names...)
	if err != nil {
		return err
	}
	g.State, g.Epoch, g.TargetEpoch, g.Topology = d.State, &d.Epoch, &d.AssignmentEpoch, &Topology{[]string{}, []string{}, []string{}}
	if d.AssignorName != nil {
		g.Assignor = *d.AssignorName
	}
	for _, name := range names {
		if internal[name] {
			g.Topology.Internal = append(g.Topology.Internal, name)
		} else {
			g.Topology.Sources = append(g.Topology.Sources, name)
		}
		if !topics.Has(name) {
			g.Topology.Missing = append(g.Topology.Missing, name)
		}
	}
	for _, m := range d.Members {
		assigned := kadm.TopicsSet{}
		for _, t := range m.Assignment.ActiveTasks {
			for _, name := range inputs[t.SubtopologyID] {
				absent := func(p int32) bool { return int(p) >= len(topics[name].Partitions) }
				assigned.Add(name, slices.DeleteFunc(slices.Clone(t.Partitions), absent)...)
			}
		}
		g.addMember(GroupMember{
			ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Protocol: Streams, Epoch: &m.MemberEpoch,
			Thread: &Thread{m.ProcessID, m.TopologyEpoch, tasksOf(m.Assignment), tasksOf(m.TargetAssignment)},
		}, assigned)
	}
	return nil
}

// topicsOf returns the inputs by subtopology, and for each topic whether it is internal. A source topic that serves as a
// changelog is not.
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

// RemoveThreads makes the members of a streams group leave.
func RemoveThreads(ctx context.Context, l *admin.Client, g *ConsumerGroup) error {
	return askCoordinator(ctx, l, g.ID, func(coordinator kmsg.Requestor) error {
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
