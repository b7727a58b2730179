// Package groupops describes classic, consumer, share and streams groups, measures their lag and
// changes their offsets.
//
// DescribeGroups returns the state and the members of groups. LagMeter adds their offsets and lag,
// and FillDiagnoses a diagnosis. Karst's coordinators supply most measurements; where they do not,
// as with Apache Kafka, the client measures through Kafka's protocol.
//
// A reset or an import is first planned as a list of OffsetChange values. CommitOffsetsChange
// applies them to a group without members, and LiveResetChange to a group whose consumers are
// running.
package groupops

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// SetRates sets the group's rates from the difference to an earlier sample of the same group.
func (g *ConsumerGroup) SetRates(before *ConsumerGroup, took time.Duration) {
	if before == nil || took <= 0 {
		return
	}
	old := map[ops.TopicPartition]*int64{}
	for _, p := range before.Partitions {
		old[p.topicPartition()] = p.Committed
	}
	for i := range g.Partitions {
		p := &g.Partitions[i]
		if o := old[p.topicPartition()]; o != nil && p.Committed != nil {
			r := float64(*p.Committed-*o) / took.Seconds()
			p.Rate = &r
		}
	}
}

// ConsumerGroup is a group as its coordinator shows it.
type ConsumerGroup struct {
	ID           string
	Kind         string // one of Types; "" if the broker is too old to report it
	State        string
	ProtocolType string
	Assignor     string
	Coordinator  int32
	Epoch        *int32 // nil in a classic group, as is TargetEpoch
	TargetEpoch  *int32
	Topology     *Topology // of a streams group
	Members      []GroupMember
	Partitions   []GroupPartition
	Rebalances   []kctlmsg.GroupRebalance
	Topics       int                // topics with an offset or an assignment
	Changelogs   []string           // topics that are excluded from the totals; see lag.TopicUsage.IsChangelog
	FormerTopics []string           // also excluded: the group has stopped consuming them
	Diagnosis    []health.Diagnosis // the most urgent first; see FillDiagnoses
	// DiagnosisMissing explains why the coordinator's observations are not part of Diagnosis, and
	// RebalancesMissing why Rebalances is unknown. They are empty if nothing is missing.
	DiagnosisMissing, RebalancesMissing string

	subscriptions []string // see subscribedTopics
}

// mergeCoordinatorReport merges the coordinator's report into g.
func (g *ConsumerGroup) mergeCoordinatorReport(d coordinatorReport, now time.Time) {
	if g.Kind != TypeShare { // a share group has no rebalances
		g.Rebalances, g.RebalancesMissing = d.Rebalances, ""
		if d.err != nil {
			g.RebalancesMissing = ops.UnavailableReason(g.Coordinator, d.err)
		}
	}
	for _, r := range d.Partitions {
		i, ok := slices.BinarySearchFunc(g.Partitions, ops.TopicPartition{Topic: r.Topic, Partition: r.Partition},
			func(p GroupPartition, tp ops.TopicPartition) int { return p.topicPartition().Compare(tp) })
		if !ok {
			continue
		}
		g.Partitions[i].applyReport(r, now)
		if r.NoLongerConsumed && !slices.Contains(g.FormerTopics, r.Topic) {
			g.FormerTopics = append(g.FormerTopics, r.Topic)
		}
		if g.Kind != TypeShare && r.End >= 0 {
			g.Partitions[i].CommittedAt = new(humanize.Timestamp(r.CommittedMs))
		}
	}
}

func (g *ConsumerGroup) addMember(m GroupMember, assigned kadm.TopicsSet) {
	m.Group, m.Host, m.Topics = g.ID, strings.TrimPrefix(m.Host, "/"), partitionsByName(assigned)
	for _, t := range assigned.Sorted() {
		for _, p := range t.Partitions {
			m.Assigned = append(m.Assigned, ops.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	g.Members = append(g.Members, m)
}

// fillStreams gives each member the input partitions of its active tasks.
func (g *ConsumerGroup) fillStreams(ctx context.Context, c ops.Client,
	d *kmsg.StreamsGroupDescribeResponseGroup,
) error {
	if d.ErrorCode != 0 {
		return kerr.ErrorForCode(d.ErrorCode)
	}
	inputs, internal := topicsOf(d.Topology)
	names := slices.Sorted(maps.Keys(internal))
	topics, err := c.Admin.ListTopics(ctx, names...)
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
		g.subscriptions = g.Topology.Sources
		assigned := kadm.TopicsSet{}
		for _, t := range m.Assignment.ActiveTasks {
			for _, name := range inputs[t.SubtopologyID] {
				absent := func(p int32) bool { return int(p) >= len(topics[name].Partitions) }
				assigned.Add(name, slices.DeleteFunc(slices.Clone(t.Partitions), absent)...)
			}
		}
		g.addMember(GroupMember{
			ID: m.MemberID, Instance: m.InstanceID, Client: m.ClientID, Host: m.ClientHost, Protocol: TypeStreams, Epoch: &m.MemberEpoch,
			Thread: &StreamsThread{m.ProcessID, m.TopologyEpoch, tasksOf(m.Assignment), tasksOf(m.TargetAssignment)},
		}, assigned)
	}
	return nil
}

// GroupMember is a member of a group.
type GroupMember struct {
	ID       string               `json:"member_id"`
	Instance *string              `json:"instance_id"`
	Client   string               `json:"client_id"`
	Host     string               `json:"host"`
	Topics   PartitionsByTopic    `json:"assignment"`
	Protocol string               `json:"protocol"` // one of Types
	Epoch    *int32               `json:"epoch"`
	Target   PartitionsByTopic    `json:"target_assignment"` // in a group of the consumer protocol
	Thread   *StreamsThread       `json:"streams"`
	Assigned []ops.TopicPartition `json:"-"`
	Group    string               `json:"-"`
}

func IsOneOf(word string, wanted []string) bool {
	return len(wanted) == 0 || slices.ContainsFunc(wanted, func(w string) bool { return strings.EqualFold(w, word) })
}

// ListGroups asks every broker. It waits for a coordinator that is taking over, and for a lost broker to leave the metadata.
func ListGroups(ctx context.Context, c ops.Client) (listed kadm.ListedGroups, err error) {
	err = ops.RunUnlessQuorumLost(ctx, c, "the list of groups is", func(ctx context.Context) error {
		return retryCoordinator(ctx, func() error {
			listed, err = ops.RetryIfBrokerUnreachable(ctx, c, func() (kadm.ListedGroups, error) { return c.Admin.ListGroups(ctx) })
			return err
		})
	})
	return listed, err
}

func GroupNotFoundError(name string) error {
	return &operr.Error{
		Text: "group " + name, Err: kerr.GroupIDNotFound,
		Advice: "`kctl group list` shows the existing groups",
	}
}

// FormatPartitions formats partitions as "orders:0,1 payments:0".
func FormatPartitions(topics PartitionsByTopic) string {
	var parts []string
	for _, t := range slices.Sorted(maps.Keys(topics)) {
		var numbers []string
		for _, p := range topics[t] {
			numbers = append(numbers, fmt.Sprint(p))
		}
		parts = append(parts, t+":"+strings.Join(numbers, ","))
	}
	return strings.Join(parts, " ")
}
