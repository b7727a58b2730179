package brokerops

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/partitionops"
	"github.com/karstlog/karst/protocol/private"
)

// Ask sends one request about the decommission of a broker.
type Ask func(private.DecommissionRequest) (private.Progress, error)

// Evacuation moves all replicas off a broker and removes it. Its requests are idempotent, so they
// are repeated after a timeout or a restart.
type Evacuation struct {
	Broker int32
	// Progress is at first the answer to a dry run, and then the latest answer.
	private.Progress
	GiveUp []private.Stranded
	Gone   bool // it may be unregistered already

	Ask        Ask
	Remove     func(ctx context.Context, since private.Progress) error
	Unanswered func(error) bool
	Report     func() // is called while replicas move

	Total      int  // the replicas to move
	Unfinished bool // only replicas that cannot move are left
	out        bool
}

// Change returns the decommission. whenOut is the last part of its confirmation.
func (e *Evacuation) Change(whenOut ops.Step) ops.Change {
	return ops.Change{
		Losses: ops.Loses(decommissionEffects(e.Broker, e.Progress, e.GiveUp)...),
		Word:   fmt.Sprint(e.Broker),
		Rehearse: func(context.Context) error {
			if len(e.GiveUp) < len(e.Stranded) {
				return ops.Partly(1, strandedError(e.Broker, "", e.Progress)) // the plan stands
			}
			return nil
		},
		Apply: e.start,
		Confirm: func(ctx context.Context) error {
			if err := e.follow(ctx); err != nil {
				return err
			}
			return whenOut(ctx)
		},
		Running:   func() bool { return !e.out },
		Unbounded: true,
	}
}

func (e *Evacuation) start(ctx context.Context) (err error) {
	if len(e.GiveUp) > 0 {
		if _, err := e.step(ctx, private.DecommissionRequest{GiveUp: e.GiveUp}); err != nil {
			return err
		}
	}
	e.Total = e.Left - len(e.GiveUp)
	if e.Progress, err = e.step(ctx, private.DecommissionRequest{}); err != nil {
		return err
	}
	return e.removeIfEmpty(ctx)
}

func (e *Evacuation) follow(ctx context.Context) (err error) {
	for err == nil && !e.out {
		e.Report()
		if !tick.Sleep(ctx.Done(), 200*time.Millisecond) {
			return ctx.Err()
		}
		if e.Progress, err = e.advance(ctx, e.Progress); err == nil {
			err = e.removeIfEmpty(ctx)
		}
	}
	return err
}

// removeIfEmpty removes the broker once it has no replica. It fails if that will never be so.
func (e *Evacuation) removeIfEmpty(ctx context.Context) error {
	e.Total, e.Unfinished = max(e.Total, e.Left), e.Left > 0 && e.Left == e.Stuck
	switch {
	case e.Unfinished:
		return strandedError(e.Broker, humanize.Count(e.Total-e.Left, "replica")+" moved; ", e.Progress)
	case e.Left > 0:
		return nil
	}
	err := e.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		err := e.Remove(ctx, e.Progress)
		if e.Gone && isMissing(err) {
			return nil
		}
		e.Gone = true // only the answer may be lost
		return err
	})
	e.out = err == nil
	return err
}

// BytesLeft estimates how much of the plan is still to be copied.
func (e *Evacuation) BytesLeft(ctx context.Context, c ops.Client, planned private.Plan) (left int64, known bool) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	moves, _ := partitionops.RunningMoves(ctx, c, nil) // without them the caller counts partitions
	moves = slices.DeleteFunc(moves, func(m partitionops.ReplicaMove) bool {
		return !slices.Contains(partitionops.Without(m.From, m.To), e.Broker)
	})
	waiting := planned.Bytes / int64(max(planned.Partitions, 1)) * int64(max(0, e.Left-e.Moving-e.Stuck))
	left, known = partitionops.BytesLeft(ctx, c, moves)
	return waiting + left, known
}

// retry repeats an unanswered request for up to a minute.
func (e *Evacuation) retry(ctx context.Context, ask func() error) error {
	return ops.Retry{Retriable: e.Unanswered, Pause: time.Second, Timeout: time.Minute}.Do(ctx, ask)
}

// step sends one request of the decommission, and repeats it until it is answered. That is
// safe because the requests are idempotent.
func (e *Evacuation) step(ctx context.Context, q private.DecommissionRequest) (p private.Progress, err error) {
	err = e.retry(ctx, func() (err error) {
		p, err = e.Ask(q)
		return err
	})
	if isMissing(err) { // it was removed, and no partition names it any more
		return private.Progress{}, nil
	}
	return p, err
}

// advance continues a decommission that had come as far as before, unless it has been cancelled. It
// asks for a change only if one is needed.
func (e *Evacuation) advance(ctx context.Context, before private.Progress) (private.Progress, error) {
	p, err := e.step(ctx, private.DecommissionRequest{Status: true})
	needed := p.Left > p.Moving || p.Incarnation != before.Incarnation
	if err == nil && needed && !p.Reverses(before) {
		before = p
		p, err = e.step(ctx, private.DecommissionRequest{Since: &before})
	}
	if err == nil && p.Reverses(before) {
		err = Cancelled(e.Broker, p.Draining || p.Incarnation == "")
	}
	return p, err
}

// Cancelled says that a decommission has stopped. With onlyMoves, the broker may still be
// draining.
func Cancelled(id int32, onlyMoves bool) error {
	err := &fault.Error{
		Kind: fault.Conflict, Text: fmt.Sprintf("the decommission was cancelled; broker %d remains in the cluster", id),
	}
	if onlyMoves {
		err.Text = fmt.Sprintf("a reassignment away from broker %d was cancelled or replaced; the broker remains in "+
			"the cluster", id)
		err.Advice = "run the same command again to continue, or add --cancel to let the broker lead partitions again"
	}
	return err
}

// decommissionEffects describes what the decommission of a broker does, for the confirmation
// prompt.
func decommissionEffects(id int32, p private.Progress, givenUp []private.Stranded) []string {
	moves := fmt.Sprintf("broker %d will hand over %s", id, humanize.Count(p.Left-len(p.Stranded), "replica"))
	switch {
	case len(givenUp) > 0:
		return []string{moves + ", abandon the replicas listed above, and be removed from the cluster"}
	case len(p.Stranded) > 0:
		return []string{moves + ", and remain in the cluster with the replicas listed above"}
	}
	return []string{moves + ", and then be removed from the cluster"}
}

func strandedError(id int32, prefix string, p private.Progress) error {
	return &fault.Error{
		Kind: fault.Precondition,
		Text: fmt.Sprintf("%sbroker %d remains in the cluster with %s that cannot be moved",
			prefix, id, humanize.Count(p.Stuck, "replica")),
		Advice: fmt.Sprintf("if broker %[1]d is down, start it. If no other broker can host the replicas, add a "+
			"broker. If neither is possible, abandon the replicas with `kctl cluster decommission %[1]d --give-up`", id),
	}
}
