package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/tasks"
)

// HandOverFunc calls replica.Set.HandOver on a leader, which may be this broker. After an error, no
// successor is known to have caught up.
type HandOverFunc func(ctx context.Context, leader metadata.BrokerID, handovers []controller.Handover,
	optional bool) (behind []int, err error)

// changeKind determines how a change of partitions treats the leaders that it replaces.
type changeKind int

const (
	// unplanned is a change that reacts to a failure or replaces no leader. It has no handover.
	unplanned changeKind = iota
	// required is a planned change that proceeds even if its handover fails.
	required
	// optional is a planned change that omits the partitions whose handover fails.
	optional
)

// errHoldExpired means that an optional change was not committed while its leaders held their
// writes. It may still have been applied. Proposing it again requires a new handover.
var errHoldExpired = errors.New("the leader change was not committed in time")

// submitFunc appends commands to the metadata log, and returns an error for each.
type submitFunc func(context.Context, []metadata.Command) []error

// changeProposer proposes the partition changes of one operation, such as a drain or an election.
// All partitions of a required operation, and all its retries after conflicts, together wait at
// most replication.HandoverWait.
type changeProposer struct {
	log    *metadataLog
	kind   changeKind
	submit submitFunc
	waited time.Duration
	// omitted has the optional changes that were not proposed, and the reasons.
	omitted map[controller.Handover]error
}

func (l *metadataLog) proposer(kind changeKind, submit submitFunc) *changeProposer {
	return &changeProposer{log: l, kind: kind, submit: submit}
}

// propose performs the handovers that the commands need, submits the commands, and returns an error
// for each. The error is a *controller.HandoverError if all changes of a command were omitted.
func (p *changeProposer) propose(ctx context.Context, cmds []metadata.Command) []error {
	if p.kind == unplanned || p.log.handOver == nil || p.waited >= replication.HandoverWait {
		return p.submit(ctx, cmds)
	}
	byLeader := p.log.view().Handovers(cmds)
	if len(byLeader) == 0 {
		return p.submit(ctx, cmds)
	}
	began := time.Now()
	failed, err := p.handOver(ctx, byLeader)
	if p.kind == required {
		p.waited += time.Since(began)
		if err != nil && ctx.Err() == nil {
			p.waited = replication.HandoverWait
			p.log.logger.Warn("leadership handover timed out or failed; changing leaders anyway, which can lose "+
				"records that were produced with acks=1", "err", err)
		}
		return p.submit(ctx, cmds)
	}
	if err != nil && ctx.Err() == nil {
		p.log.logger.Info("keeping the current leaders, because a change could lose records that were produced "+
			"with acks=1", "partitions", len(failed), "reason", err)
	}
	p.omitted = failed
	return p.submitWhileHeld(ctx, cmds, began.Add(replication.MaxWriteHold))
}

// handOver asks the leaders to hold writes with acks=1, and waits until the successors have caught
// up. It returns the handovers that failed, and a summary of them for the log.
func (p *changeProposer) handOver(ctx context.Context, byLeader map[metadata.BrokerID][]controller.Handover,
) (failed map[controller.Handover]error, summary error) {
	ctx, cancel := context.WithTimeout(ctx, replication.HandoverWait-p.waited)
	defer cancel()
	leaders := slices.Sorted(maps.Keys(byLeader))
	behind, errs := make([][]int, len(leaders)), make([]error, len(leaders))
	tasks.RunParallel(len(leaders), len(leaders), func(i int) {
		behind[i], errs[i] = p.log.handOver(ctx, leaders[i], byLeader[leaders[i]], p.kind == optional)
	})
	failed = map[controller.Handover]error{}
	for i, leader := range leaders {
		handovers := byLeader[leader]
		if errs[i] != nil {
			for _, h := range handovers {
				failed[h] = &controller.HandoverError{Leader: leader, Successor: h.Successor, Unconfirmed: true}
			}
			errs[i] = fmt.Errorf("leader %d, %d partitions: %w", leader, len(handovers), errs[i])
		} else if len(behind[i]) > 0 {
			for _, n := range behind[i] {
				failed[handovers[n]] = &controller.HandoverError{Leader: leader, Successor: handovers[n].Successor}
			}
			errs[i] = fmt.Errorf("leader %d, %d partitions: successors such as broker %d have not caught up",
				leader, len(behind[i]), handovers[behind[i][0]].Successor)
		}
	}
	return failed, errors.Join(errs...)
}

// submitWhileHeld submits the commands without the omitted changes. It stops trying when the holds
// end, so that a change does not wait for a new controller while its leader accepts writes again.
func (p *changeProposer) submitWhileHeld(ctx context.Context, cmds []metadata.Command, holdsEnd time.Time) []error {
	errs := make([]error, len(cmds))
	var kept []metadata.Command
	var at []int
	for i, cmd := range cmds {
		if alter, ok := cmd.(metadata.AlterPartitions); ok {
			alter.Changes = slices.DeleteFunc(slices.Clone(alter.Changes), func(c metadata.PartitionChange) bool {
				errs[i] = p.omitted[controller.HandoverOf(c)]
				return errs[i] != nil
			})
			if len(alter.Changes) == 0 {
				continue
			}
			cmd = alter
		}
		kept, at = append(kept, cmd), append(at, i)
	}
	held, cancel := context.WithDeadline(ctx, holdsEnd)
	defer cancel()
	for n, err := range p.submit(held, kept) {
		if held.Err() != nil && ctx.Err() == nil && (isRetriable(err) || errors.Is(err, held.Err())) {
			err = fmt.Errorf("%w: %w", errHoldExpired, err)
		}
		errs[at[n]] = err
	}
	return errs
}

// needsNewDecision reports whether a command failed only because its decision was outdated.
func needsNewDecision(err error) bool {
	return controller.IsConflict(err) || errors.Is(err, errHoldExpired)
}
