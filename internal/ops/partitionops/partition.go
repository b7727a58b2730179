// Package partitionops lists partitions, elects leaders, and manages reassignments and moves
// between log directories.
//
// PlanExplicitAssignment, PlanReassign and PlanRebalance compute a ReassignmentPlan in the client,
// and its Change method starts it with an optional throttle. ProgressMeter measures the running
// reassignments.
package partitionops

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// PartitionRow is a partition in a list.
type PartitionRow struct {
	ops.TopicPartition
	Leader, Epoch int32
	Replicas, ISR []int32
	Adding        []int32
	Removing      []int32
}

func (p PartitionRow) HasPreferredLeader() bool {
	return len(p.Replicas) > 0 && p.Leader == p.Replicas[0]
}

// UnderReplicated follows the rule of metadata.Partition: replicas that a reassignment is adding do
// not count.
func (p PartitionRow) UnderReplicated() bool { return len(p.ISR) < len(p.OriginalReplicas()) }

func (p PartitionRow) Reassigning() bool { return len(p.Adding)+len(p.Removing) > 0 }

// OriginalReplicas and TargetReplicas return the replicas before and after a running reassignment.
// Replicas holds both.
func (p PartitionRow) OriginalReplicas() []int32 { return ExcludeBrokers(p.Replicas, p.Adding) }

func (p PartitionRow) TargetReplicas() []int32 { return ExcludeBrokers(p.Replicas, p.Removing) }

// PartitionRows lists the partitions of the named topics, or of all topics, with their running
// reassignments. It fetches the reassignments first: in the other order, one that ends in between
// would leave its old and new replicas looking permanent.
func PartitionRows(ctx context.Context, c ops.Client, names []string, internal bool) ([]PartitionRow, error) {
	moving, err := listUnlessQuorumLost(ctx, c)
	if err != nil {
		return nil, err
	}
	topics, err := c.Topics(ctx, names, internal)
	return WithReassignments(RowsFromMetadata(topics), moving), err
}

func RowsFromMetadata(topics []kmsg.MetadataResponseTopic) []PartitionRow {
	n := 0
	for _, t := range topics {
		n += len(t.Partitions)
	}
	rows := slices.Grow([]PartitionRow(nil), n)
	for _, t := range topics {
		for _, p := range t.Partitions {
			rows = append(rows, PartitionRow{
				Topic: *t.Topic, Partition: p.Partition, Leader: p.Leader, Epoch: p.LeaderEpoch,
				Replicas: p.Replicas, ISR: p.ISR,
			})
		}
	}
	return rows
}

func WithReassignments(rows []PartitionRow,
	moving map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse,
) []PartitionRow {
	for i := range rows {
		if m, ok := moving[rows[i].TopicPartition]; ok {
			rows[i].Replicas, rows[i].Adding, rows[i].Removing = m.Replicas, m.AddingReplicas, m.RemovingReplicas
		}
	}
	return rows
}

func RowsByPartition(rows []PartitionRow) map[ops.TopicPartition]PartitionRow {
	out := make(map[ops.TopicPartition]PartitionRow, len(rows))
	for _, r := range rows {
		out[r.TopicPartition] = r
	}
	return out
}

// ListReassignmentsOrWarn is ListReassignments with a failure reduced to a warning.
func ListReassignmentsOrWarn(ctx context.Context,
	c ops.Client,
) map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout/2, ops.FailoverTimeout))
	defer cancel()
	moving, err := listUnlessQuorumLost(ctx, c.BestEffort())
	if err != nil {
		c.Warn("ongoing reassignments are not shown: %s", operr.Text(err))
	}
	return moving
}

// listUnlessQuorumLost is ListReassignments that does not wait for a lost quorum.
func listUnlessQuorumLost(ctx context.Context, c ops.Client,
) (moving map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse, err error) {
	err = ops.RunUnlessQuorumLost(ctx, c, "the replica locations are", func(ctx context.Context) (err error) {
		moving, err = ListReassignments(ctx, c)
		return err
	})
	return moving, err
}

// ListReassignments lists the running reassignments of all topics. It sends the request itself, because kadm takes an empty
// set of topics to mean none and does not ask.
func ListReassignments(ctx context.Context,
	c ops.Client,
) (map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse, error) {
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, c.RequestorFor(c.Kafka))
	if err == nil {
		err = operr.FromCode(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, operr.Wrap("list reassignments", err)
	}
	out := map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			out[ops.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = kadm.ListPartitionReassignmentsResponse{
				Topic: t.Topic, Partition: p.Partition,
				Replicas: p.Replicas, AddingReplicas: p.AddingReplicas, RemovingReplicas: p.RemovingReplicas,
			}
		}
	}
	return out, nil
}

// ElectLeaders returns the outcome for each partition; an empty set means all. It does not use
// kadm, which would drop an error of the whole request.
func ElectLeaders(ctx context.Context, c ops.Client, how kadm.ElectLeadersHow,
	set kadm.TopicsSet,
) (map[ops.TopicPartition]error, error) {
	all := map[ops.TopicPartition]error{}
	for _, some := range ops.PartitionChunks(set) {
		results, err := electLeaders(ctx, c, how, some)
		maps.Copy(all, results)
		if err != nil {
			return all, err
		}
	}
	return all, nil
}

func electLeaders(ctx context.Context, c ops.Client, how kadm.ElectLeadersHow, set kadm.TopicsSet,
) (map[ops.TopicPartition]error, error) {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = int8(how)
	for _, t := range set.Sorted() {
		req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	results := map[ops.TopicPartition]error{}
	set.Each(func(topic string, p int32) {
		results[ops.TopicPartition{Topic: topic, Partition: p}] = operr.ErrMissingFromResponse
	})
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			results[ops.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = operr.FromCode(p.ErrorCode, p.ErrorMessage)
		}
	}
	return results, operr.FromCode(resp.ErrorCode, nil)
}

// ElectionNotNeeded returns a predicate for the partitions that an election would leave unchanged.
func ElectionNotNeeded(ctx context.Context, c ops.Client, how kadm.ElectLeadersHow) func(PartitionRow) bool {
	if how == kadm.ElectPreferredReplica {
		return PartitionRow.HasPreferredLeader
	}
	cluster, _ := c.BestEffort().SurveyCluster(ctx) // empty with Kafka, which never replaces a live leader
	return func(p PartitionRow) bool {
		return p.Leader >= 0 && (len(p.ISR) > 1 || len(p.Replicas) == 1 || cluster.Nodes[p.Leader].OfflineReplicas == 0)
	}
}

// SelectPartitions returns the selected partitions, or all if the selection is empty.
func SelectPartitions(ctx context.Context, c ops.Client, only map[string][]int32) ([]PartitionRow, error) {
	topics, err := c.Topics(ctx, slices.Sorted(maps.Keys(only)), true)
	if err != nil {
		return nil, err
	}
	rows := RowsFromMetadata(topics)
	for topic, wanted := range only {
		for _, w := range wanted {
			if !slices.ContainsFunc(rows, func(p PartitionRow) bool { return p.Topic == topic && p.Partition == w }) {
				return nil, &operr.Error{Kind: operr.KindNotFound, Text: fmt.Sprintf("topic %s has no partition %d", topic, w)}
			}
		}
	}
	return slices.DeleteFunc(rows, func(p PartitionRow) bool {
		wanted := only[p.Topic]
		return len(wanted) > 0 && !slices.Contains(wanted, p.Partition)
	}), nil
}

func ExcludeBrokers(ids, not []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int32) bool { return slices.Contains(not, id) })
}
