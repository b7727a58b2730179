package partitionops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
)

// PlanExplicitAssignment plans the reassignments that give partitions exactly the named replicas.
func PlanExplicitAssignment(ctx context.Context, c ops.Client, want ReassignmentSpec) (plan ReassignmentPlan, _ error) {
	rows, err := ValidateReassignmentSpec(ctx, c, want)
	if err != nil {
		return plan, err
	}
	for _, r := range rows {
		plan.Reassignments = AppendReassignment(plan.Reassignments, r, want.Replicas[r.TopicPartition])
	}
	return plan, nil
}

// Change returns the change that starts the reassignments of a plan, and keeps their statuses up to
// date. A lower replication factor counts as a loss. The step wait waits for the reassignments to
// end; nil stands for WaitForReassignments.
func (p ReassignmentPlan) Change(c ops.Client, throttle int64, wait ops.ChangeStep) ops.Change {
	if len(p.Reassignments)+len(p.DirMoves) == 0 {
		return ops.Change{}
	}
	if wait == nil {
		wait = func(ctx context.Context) error {
			if err := WaitForDirMoves(ctx, c, p.DirMoves); err != nil {
				return err
			}
			return WaitForReassignments(ctx, c, p.Reassignments, func(int) {})
		}
	}
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) error {
		defer MarkLeaderlessReassignments(ctx, c, p.Reassignments)
		warnOfAbsentTargets(ctx, c, p.Reassignments)
		if dry {
			return checkMinimumFactor(ctx, c, p.Reassignments)
		}
		return p.start(ctx, c, throttle)
	}, wait)
	lines, topic := lostReplicas(p.Reassignments)
	ch.Losses, ch.ApprovalWord, ch.Explicit, ch.Running = ops.KnownLosses(lines...), topic, true, ops.RunningUntilConfirmed
	return ch
}

// checkMinimumFactor returns the error that the brokers would return for the first reassignment
// that leaves too few replicas. A reassignment request has no dry run.
func checkMinimumFactor(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) error {
	reassignments = slices.DeleteFunc(slices.Clone(reassignments), func(m PartitionReassignment) bool { return len(m.To) >= len(m.From) })
	var topics []string
	for _, m := range reassignments {
		topics = append(topics, m.Topic)
	}
	minimums, err := c.TopicConfigValues(ctx, config.MinReplicationFactorKey, slices.Compact(topics)...)
	for _, m := range reassignments {
		minimum, _ := strconv.Atoi(minimums[m.Topic]) // 0 if the brokers do not report it
		err = cmp.Or(err, ops.PolicyViolation(controller.CheckReplicationFactorReduction(m.Topic, len(m.From), len(m.To), minimum)))
	}
	return err
}

// lostReplicas describes the reassignments that reduce the replication factor, and returns the
// first such topic. The partitions of a topic that have the same old and new factor share a line.
func lostReplicas(reassignments []PartitionReassignment) (lines []string, first string) {
	type shrink struct {
		topic    string
		from, to int
	}
	var order []shrink
	alike := map[shrink][]PartitionReassignment{}
	for _, m := range reassignments {
		s := shrink{m.Topic, len(m.From), len(m.To)}
		if s.to >= s.from {
			continue
		}
		if alike[s] == nil {
			order, first = append(order, s), cmp.Or(first, m.Topic)
		}
		alike[s] = append(alike[s], m)
	}
	for _, s := range order {
		line := fmt.Sprintf("%d partitions of %s will be reduced from %d replicas to %d", len(alike[s]), s.topic, s.from,
			s.to)
		if len(alike[s]) == 1 {
			m := alike[s][0]
			line = fmt.Sprintf("%s will be reduced from %d replicas to %d, and removed from %s", m, s.from, s.to,
				health.FormatBrokerIDs(slices.Sorted(slices.Values(ExcludeBrokers(m.From, m.To)))))
		}
		if s.to == 1 {
			line += "; writes with acks=all will then be acknowledged by a single replica, regardless of min.insync.replicas"
		}
		lines = append(lines, line)
	}
	return lines, first
}

// PlanCancelReassignments returns the running reassignments of some partitions, and the change that
// cancels them. The partitions must exist, because a mistyped name would otherwise look like a
// partition without a reassignment.
func PlanCancelReassignments(ctx context.Context, c ops.Client, only map[string][]int32) ([]PartitionReassignment, ops.Change, error) {
	if _, err := SelectPartitions(ctx, c, only); err != nil {
		return nil, ops.Change{}, err
	}
	reassignments, err := RunningReassignments(ctx, c, only)
	if len(reassignments) == 0 {
		return nil, ops.Change{}, err
	}
	return reassignments, ops.Change{Apply: func(ctx context.Context) error { return CancelReassignments(ctx, c, reassignments) }}, nil
}
