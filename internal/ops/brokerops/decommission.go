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

// Decommission moves all replicas off a broker and removes it. Its requests are idempotent, so they
// are repeated after a timeout or a restart.
type Decommission struct {
	Broker int32
	// Progress is at first the answer to a dry run, and then the latest answer.
	kctlmsg.DecommissionProgress
	Abandon      []kctlmsg.StrandedReplica
	MayBeRemoved bool // it may be unregistered already

	Send      DecommissionFunc
	Remove    func(ctx context.Context, since kctlmsg.DecommissionProgress) error
	Retriable func(error) bool
	Report    func() // is called while replicas move

	Total      int  // the replicas to move
	Unfinished bool // only replicas that cannot move are left
	removed    bool
}

// Change returns the decommission. afterRemoval is the last part of its confirmation.
func (e *Decommission) Change(afterRemoval ops.Step) ops.Change {
	return ops.Change{
		Losses:       ops.KnownLosses(decommissionEffects(e.Broker, e.DecommissionProgress, e.Abandon)...),
		ApprovalWord: fmt.Sprint(e.Broker),
		DryRun: func(context.Context) error {
			if len(e.Abandon) < len(e.Stranded) {
				return ops.PartialFailure(1, strandedError(e.Broker, "", e.DecommissionProgress)) // the plan stands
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

// removeIfEmpty removes the broker once it has no replica. It fails if that will never be so.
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
		e.MayBeRemoved = true // only the answer may be lost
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
		return !slices.Contains(partitionops.Without(m.From, m.To), e.Broker)
	})
	waiting := planned.Bytes / int64(max(planned.Partitions, 1)) * int64(max(0, e.Left-e.Reassigning-e.Stuck))
	left, known = partitionops.BytesLeft(ctx, c, moves)
	return waiting + left, known
}

// retry repeats an unanswered request for up to a minute.
func (e *Decommission) retry(ctx context.Context, ask func() error) error {
	return ops.Retry{Retriable: e.Retriable, Backoff: time.Second, Timeout: time.Minute}.Do(ctx, ask)
}

// step sends one request of the decommission, and repeats it until it is answered. That is
// safe because the requests are idempotent.
func (e *Decommission) step(ctx context.Context, q kctlmsg.DecommissionRequest) (p kctlmsg.DecommissionProgress, err error) {
	err = e.retry(ctx, func() (err error) {
		p, err = e.Send(q)
		return err
	})
	if isMissing(err) { // it was removed, and no partition names it any more
		return kctlmsg.DecommissionProgress{}, nil
	}
	return p, err
}

// advance continues a decommission that had come as far as before, unless it has been cancelled. It
// asks for a change only if one is needed.
func (e *Decommission) advance(ctx context.Context, before kctlmsg.DecommissionProgress) (kctlmsg.DecommissionProgress, error) {
	p, err := e.step(ctx, kctlmsg.DecommissionRequest{Status: true})
	needed := p.Left > p.Reassigning || p.Incarnation != before.Incarnation
	if err == nil && needed && !p.CancelledSince(before) {
		before = p
		p, err = e.step(ctx, kctlmsg.DecommissionRequest{Since: &before})
	}
	if err == nil && p.CancelledSince(before) {
		err = CancelledError(e.Broker, p.Draining || p.Incarnation == "")
	}
	return p, err
}

// CancelledError says that a decommission has stopped. With onlyReassignments, the broker may still be
// draining.
func CancelledError(id int32, onlyReassignments bool) error {
	err := &operr.Error{
		Kind: operr.Conflict, Text: fmt.Sprintf("the decommission was cancelled; broker %d remains in the cluster", id),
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
		Kind: operr.Precondition,
		Text: fmt.Sprintf("%sbroker %d remains in the cluster with %s that cannot be moved",
			prefix, id, humanize.Count(p.Stuck, "replica")),
		Advice: fmt.Sprintf("if broker %[1]d is down, start it. If no other broker can host the replicas, add a "+
			"broker. If neither is possible, abandon the replicas with `kctl cluster decommission %[1]d --give-up`", id),
	}
}

// WarnOfStraysAndLosses names what waits for a person on a live broker, and would leave the cluster with
// it: logs that it has set aside for good, and losses that nobody has dismissed.
func WarnOfStraysAndLosses(ctx context.Context, c ops.Client, cluster health.Cluster, id int32) {
	if _, live := cluster.Nodes[id]; !live {
		return
	}
	logs, err := kctlmsg.DescribeLogs.Call(ctx, c.Kafka.Broker(int(id)), kctlmsg.Empty{})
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
			c.Warn("this data loss report will be removed along with broker %d: %s", id, health.DescribeLoss(l))
		}
	}
}
