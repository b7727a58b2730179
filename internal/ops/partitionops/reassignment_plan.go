package partitionops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// PartitionReassignment is the change of one partition's replica set.
type PartitionReassignment struct {
	ops.TopicPartition
	From, To []int32
	Status   string
}

// AddedBrokers returns the brokers that get a new replica of the partition.
func (m PartitionReassignment) AddedBrokers() []int32 { return ExcludeBrokers(m.To, m.From) }

// ReassignmentPlan holds planned reassignments. They include those that are already running, so
// that a repeated command waits for those too. The plan's totals assume that the running
// reassignments have ended.
type ReassignmentPlan struct {
	Reassignments []PartitionReassignment
	Running       int // how many of the reassignments are already running
	Replaced      int // how many replace a running reassignment that has another target
	kctlmsg.RebalancePlan
	DirMoves []DirMove // only in a rebalance; not counted in the totals
}

// PlanRebalance plans to balance the whole cluster.
func PlanRebalance(ctx context.Context, c ops.Client) (ReassignmentPlan, error) {
	dirs := dirsByBroker{}
	rows, r, err := readLayout(ctx, c, dirs)
	if err != nil {
		return ReassignmentPlan{}, err
	}
	r.Goal = placement.GoalEvenLoad
	listed := map[int32]bool{}
	for _, b := range r.Brokers {
		listed[b.ID] = true
		if b.Role != placement.RoleAcceptsReplicas {
			c.Warn("broker %d is down or draining, so it keeps its current replicas and is assigned no new ones", b.ID)
		}
	}
	for i, row := range rows { // if a broker's rack is unknown, two replicas might end up in it
		r.Partitions[i].Fixed = row.Leader < 0 ||
			slices.ContainsFunc(row.Replicas, func(id int32) bool { return !listed[id] })
	}
	plan, err := makePlan(rows, r, func(int) bool { return true })
	for _, b := range r.Brokers {
		if err == nil && dirs[b.ID] != nil {
			plan.DirMoves = append(plan.DirMoves, planDirMoves(ctx, c, b.ID, dirs[b.ID], plan.Reassignments)...)
		}
	}
	return plan, err
}

// PlacementConstraints constrains where the replicas of some partitions may be.
type PlacementConstraints struct {
	Only map[string][]int32 // as for SelectPartitions
	// To lists the brokers to spread the replicas over. If it is empty, replicas stay wherever they
	// can.
	To       []int32
	AwayFrom []int32
	Factor   int // 0: keep each partition's replication factor
}

// PlanReassign plans the reassignments that give partitions the wanted placement. The plan also
// moves their replicas off brokers that are down.
func PlanReassign(ctx context.Context, c ops.Client, want PlacementConstraints) (ReassignmentPlan, error) {
	rows, r, err := readLayout(ctx, c, dirsByBroker{})
	if err != nil {
		return ReassignmentPlan{}, err
	}
	for _, id := range want.To {
		r.Goal = placement.GoalSpreadTopics
		if !slices.ContainsFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == id && b.Role == placement.RoleAcceptsReplicas }) {
			return ReassignmentPlan{}, &operr.Error{
				Kind: operr.KindNotFound, Text: fmt.Sprintf("broker %d is not a live broker that can accept replicas", id),
			}
		}
	}
	named, err := SelectPartitions(ctx, c, want.Only)
	if err != nil {
		return ReassignmentPlan{}, err
	}
	chosen := RowsByPartition(named)
	for i, row := range rows {
		_, ok := chosen[row.TopicPartition]
		r.Partitions[i].Fixed, r.Partitions[i].ReplicationFactor = !ok, want.Factor
		for _, id := range row.Replicas {
			if !slices.ContainsFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == id }) {
				r.Brokers = append(r.Brokers, placement.Broker{ID: id, Unavailable: true})
			}
		}
	}
	for _, id := range want.AwayFrom {
		if !slices.ContainsFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == id }) {
			return ReassignmentPlan{}, &operr.Error{Kind: operr.KindNotFound, Text: fmt.Sprintf("the cluster has no broker %d", id)}
		}
	}
	live, err := LiveBrokers(ctx, c)
	if err != nil {
		return ReassignmentPlan{}, err
	}
	for i, b := range r.Brokers {
		if len(want.To) > 0 && !slices.Contains(want.To, b.ID) || slices.Contains(want.AwayFrom, b.ID) ||
			!slices.ContainsFunc(live, func(l placement.Broker) bool { return l.ID == b.ID }) {
			r.Brokers[i].Role = placement.RoleLeaving
		}
	}
	return makePlan(rows, r, func(i int) bool { return !r.Partitions[i].Fixed })
}

// makePlan runs the planner and converts its result into reassignments. The rows must be in the
// order of the request's partitions.
func makePlan(rows []PartitionRow, r placement.PlanRequest, chosen func(row int) bool) (ReassignmentPlan, error) {
	planned, err := placement.NewPlan(r)
	if _, ok := errors.AsType[*placement.TooFewBrokersError](err); ok {
		err = &operr.Error{
			Kind: operr.KindPrecondition, Text: err.Error(),
			Advice: "include more brokers in the plan, or lower the replication factor with -r",
		}
	}
	if err != nil {
		return ReassignmentPlan{}, err
	}
	plan, reassignments := ReassignmentPlan{RebalancePlan: planned.Summary}, planned.Reassignments
	for i, row := range rows {
		to := r.Partitions[i].Replicas
		if len(reassignments) > 0 && reassignments[0].Topic == row.Topic && reassignments[0].Index == row.Partition {
			to, reassignments = reassignments[0].To, reassignments[1:]
		}
		if chosen(i) {
			plan.Reassignments = AppendReassignment(plan.Reassignments, row, to)
			if row.Reassigning() && slices.Equal(to, row.TargetReplicas()) {
				plan.Running++
			} else if row.Reassigning() {
				plan.Replaced++
			}
		}
	}
	return plan, nil
}

// AppendReassignment adds a reassignment unless the partition already has the target replicas. One
// that is still running is added, so that a repeated command waits for it.
func AppendReassignment(reassignments []PartitionReassignment, r PartitionRow, to []int32) []PartitionReassignment {
	if !r.Reassigning() && slices.Equal(to, r.Replicas) {
		return reassignments
	}
	return append(reassignments, PartitionReassignment{r.TopicPartition, r.OriginalReplicas(), to, "planned"})
}

// DescribePlan describes how much data a plan copies, and how long that takes at the given rate.
func DescribePlan(p kctlmsg.RebalancePlan, rate EffectiveThrottle) string {
	text := fmt.Sprintf("%s to change, %s to copy in %s", humanize.Count(p.Partitions, "partition"),
		humanize.Size(p.Bytes), humanize.Count(p.Replicas, "replica"))
	switch throttle := cmp.Or(rate.Lower, rate.Requested); {
	case p.Replicas == 0:
	case throttle == 0:
		text += ", without a throttle"
	case rate.Unknown:
		text += fmt.Sprintf(", at %s/s or less: other reassignments are running, and the lowest throttle applies to "+
			"all of them",
			humanize.Size(throttle))
	default:
		d, ends := placement.EstimateDuration(p, throttle)
		text += fmt.Sprintf(": about %s at %s/s", humanize.Duration(max(d, time.Second)), humanize.Size(throttle))
		if !ends {
			text += ", but only if producers slow down: their recent write rate is too high for this throttle"
		}
		if rate.Lower > 0 {
			text += ". This estimate uses the throttle of a running reassignment, because the lowest throttle " +
				"applies to all reassignments"
		}
	}
	if p.Estimated > 0 {
		text += fmt.Sprintf(". The total uses an estimated size for %s", humanize.Count(p.Estimated, "partition"))
	}
	return text
}
