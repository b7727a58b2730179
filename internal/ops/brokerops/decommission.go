package brokerops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// DecommissionFunc sends one request about the decommission of a broker.
type DecommissionFunc func(kctlmsg.DecommissionRequest) (kctlmsg.DecommissionProgress, error)

// Decommission reassigns all replicas of a broker and then removes the broker. Its requests are
// idempotent, so they are repeated after a timeout or a restart.
type Decommission struct {
	Broker int32
	// Progress is initially the response to a dry run, and then the latest response.
	kctlmsg.DecommissionProgress
	Abandon      []kctlmsg.StrandedReplica
	MayBeRemoved bool // the broker may already be unregistered

	Send      DecommissionFunc
	Remove    func(ctx context.Context, since kctlmsg.DecommissionProgress) error
	Retriable func(error) bool
	Report    func() // is called while replicas are being reassigned

	Total      int  // the number of replicas to reassign
	Unfinished bool // only replicas that cannot be reassigned are left
	removed    bool
}

// Change returns the decommission as a change. afterRemoval is the last part of its confirmation.
func (e *Decommission) Change(afterRemoval ops.ChangeStep) ops.Change {
	return ops.Change{
		Losses:       ops.KnownLosses(decommissionEffects(e.Broker, e.DecommissionProgress, e.Abandon)...),
		ApprovalWord: fmt.Sprint(e.Broker),
		DryRun: func(context.Context) error {
			if len(e.Abandon) < len(e.Stranded) {
				return ops.PartialFailure(1, strandedError(e.Broker, "", e.DecommissionProgress)) // the plan is still valid
			}
			return nil
		},
		Apply: e.start,
		Confirm: func(ctx context.Context) error {
			if err := e.follow(ctx); err != nil {
				return err
			}
			return afterRemoval(ctx)
		},
		Running:   func() bool { return !e.removed },
		NoTimeout: true,
	}
}

func (e *Decommission) start(ctx context.Context) (err error) {
	if len(e.Abandon) > 0 {
		if _, err := e.step(ctx, kctlmsg.DecommissionRequest{Abandon: e.Abandon}); err != nil {
			return err
		}
	}
	e.Total = e.Left - len(e.Abandon)
	if e.DecommissionProgress, err = e.step(ctx, kctlmsg.DecommissionRequest{}); err != nil {
		return err
	}
	return e.removeIfEmpty(ctx)
}

func (e *Decommission) follow(ctx context.Context) (err error) {
	for err == nil && !e.removed {
		e.Report()
		if !timeutil.Sleep(ctx.Done(), 200*time.Millisecond) {
			return ctx.Err()
		}
		if e.DecommissionProgress, err = e.advance(ctx, e.DecommissionProgress); err == nil {
			err = e.removeIfEmpty(ctx)
		}
	}
	return err
}

// removeIfEmpty removes the broker once it has no replicas. It fails if only replicas that cannot
// be reassigned are left.
func (e *Decommission) removeIfEmpty(ctx context.Context) error {
	e.Total, e.Unfinished = max(e.Total, e.Left), e.Left > 0 && e.Left == e.Stuck
	switch {
	case e.Unfinished:
		return strandedError(e.Broker, humanize.Count(e.Total-e.Left, "replica")+" moved; ", e.DecommissionProgress)
	case e.Left > 0:
		return nil
	}
	err := e.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		err := e.Remove(ctx, e.DecommissionProgress)
		if e.MayBeRemoved && isMissing(err) {
			return nil
		}
		e.MayBeRemoved = true // the removal may have succeeded even if its response is lost
		return err
	})
	e.removed = err == nil
	return err
}

// BytesLeft estimates how much of the plan is still to be copied.
func (e *Decommission) BytesLeft(ctx context.Context, c ops.Client, planned kctlmsg.RebalancePlan) (left int64, known bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	moves, _ := partitionops.RunningReassignments(ctx, c, nil) // without them the caller counts partitions
	moves = slices.DeleteFunc(moves, func(m partitionops.PartitionReassignment) bool {
		return !slices.Contains(partitionops.ExcludeBrokers(m.From, m.To), e.Broker)
	})
	waiting := planned.Bytes / int64(max(planned.Partitions, 1)) * int64(max(0, e.Left-e.Reassigning-e.Stuck))
	left, known = partitionops.ReassignmentBytesLeft(ctx, c, moves)
	return waiting + left, known
}

// retry repeats a request that got no response, for up to a minute.
func (e *Decommission) retry(ctx context.Context, ask func() error) error {
	return ops.Retry{Retriable: e.Retriable, Backoff: time.Second, Timeout: time.Minute}.Do(ctx, ask)
}

// step sends one request of the decommission, and repeats it until there is a response. That is
// safe because the requests are idempotent.
func (e *Decommission) step(ctx context.Context, q kctlmsg.DecommissionRequest) (p kctlmsg.DecommissionProgress, err error) {
	err = e.retry(ctx, func() (err error) {
		p, err = e.Send(q)
		return err
	})
	if isMissing(err) { // the broker was removed, and no partition refers to it any more
		return kctlmsg.DecommissionProgress{}, nil
	}
	return p, err
}

// advance continues a decommission whose last known progress is before, unless it has been
// cancelled. It requests a change only if one is needed.
func (e *Decommission) advance(ctx context.Context, before kctlmsg.DecommissionProgress) (kctlmsg.DecommissionProgress, error) {
	p, err := e.step(ctx, kctlmsg.DecommissionRequest{Status: true})
	needed := p.Left > p.Reassigning || p.Incarnation != before.Incarnation
	if err == nil && needed && !p.CancelledSince(before) {
		before = p
		p, err = e.step(ctx, kctlmsg.DecommissionRequest{Since: &before})
	}
	if err == nil && p.CancelledSince(before) {
		err = DecommissionCancelledError(e.Broker, p.Draining || p.Incarnation == "")
	}
	return p, err
}

// DecommissionCancelledError returns the error for a cancelled decommission. With
// onlyReassignments, only reassignments were cancelled, and the broker may still be draining.
func DecommissionCancelledError(id int32, onlyReassignments bool) error {
	err := &operr.Error{
		Kind: operr.KindConflict, Text: fmt.Sprintf("the decommission was cancelled; broker %d remains in the cluster", id),
	}
	if onlyReassignments {
		err.Text = fmt.Sprintf("a reassignment away from broker %d was cancelled or replaced; the broker remains in "+
			"the cluster", id)
		err.Advice = "run the same command again to continue, or add --cancel to let the broker lead partitions again"
	}
	return err
}

// decommissionEffects describes what the decommission of a broker does, for the confirmation
// prompt.
func decommissionEffects(id int32, p kctlmsg.DecommissionProgress, abandoned []kctlmsg.StrandedReplica) []string {
	moves := fmt.Sprintf("broker %d will hand over %s", id, humanize.Count(p.Left-len(p.Stranded), "replica"))
	switch {
	case len(abandoned) > 0:
		return []string{moves + ", abandon the replicas listed above, and be removed from the cluster"}
	case len(p.Stranded) > 0:
		return []string{moves + ", and remain in the cluster with the replicas listed above"}
	}
	return []string{moves + ", and then be removed from the cluster"}
}

func strandedError(id int32, prefix string, p kctlmsg.DecommissionProgress) error {
	return &operr.Error{
		Kind: operr.KindPrecondition,
		Text: fmt.Sprintf("%sbroker %d remains in the cluster with %s that cannot be moved",
			prefix, id, humanize.Count(p.Stuck, "replica")),
		Advice: fmt.Sprintf("if broker %[1]d is down, start it. If no other broker can host the replicas, add a "+
			"broker. If neither is possible, abandon the replicas with `kctl cluster decommission %[1]d --give-up`", id),
	}
}

// WarnOfStrayLogsAndDataLoss warns of the items on a live broker that await an operator's decision,
// and that would leave the cluster with the broker: stray logs that it retains indefinitely, and
// data loss reports that nobody has dismissed.
func WarnOfStrayLogsAndDataLoss(ctx context.Context, c ops.Client, cluster health.Cluster, id int32) {
	if _, live := cluster.Nodes[id]; !live {
		return
	}
	logs, err := kctlmsg.DescribeLogs.Call(ctx, c.Kafka.Broker(int(id)), kctlmsg.EmptyRequest{})
	if err := cmp.Or(err, logs.Err()); err != nil {
		c.Warn("cannot determine whether broker %d has stray logs: %s", id, operr.Text(err))
	}
	for _, s := range logs.Strays {
		if s.Kept {
			c.Warn("broker %d has %s of stray logs for topic %s; these logs may be the last copy of their records, "+
				"and will not be moved to another broker: %s", id,
				humanize.Size(s.Bytes), s.Topic, cmp.Or(s.Path, fmt.Sprintf("see `kctl broker prune %d --dry-run`", id)))
		}
	}
	for _, l := range logs.Losses {
		if l.Topic != kctlmsg.HiddenName {
			c.Warn("this data loss report will be removed along with broker %d: %s", id, health.DescribeLostRecords(l))
		}
	}
}
