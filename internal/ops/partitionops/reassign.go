package partitionops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// StartReassignments starts reassignments, and sets the status of each from the controller's
// response.
func StartReassignments(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) error {
	return alterReplicas(ctx, c, reassignments, "started", func(m PartitionReassignment) []int32 { return m.To })
}

// CancelReassignments cancels reassignments, and waits until all brokers show the old replicas. A
// reassignment that completed first keeps its new replicas and is an error.
func CancelReassignments(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) error {
	err := alterReplicas(ctx, c, reassignments, "cancelled", func(PartitionReassignment) []int32 { return nil })
	for i, m := range reassignments {
		if m.Status == "cancelled" {
			reassignments[i].To = m.From
		}
	}
	return operr.Join(err, waitForReplicas(ctx, c, reassignments, "cancelled"))
}

func alterReplicas(ctx context.Context, c ops.Client, reassignments []PartitionReassignment, success string,
	target func(PartitionReassignment) []int32,
) error {
	for i := range reassignments {
		reassignments[i].Status = "failed"
	}
	var errs []error
	for _, some := range ops.SplitIntoChunks(reassignments, func(m PartitionReassignment) int { return len(m.Topic) }) {
		req := kadm.AlterPartitionAssignmentsReq{}
		for _, m := range some {
			req.Assign(m.Topic, m.Partition, target(m))
		}
		resp, err := c.Admin.AlterPartitionAssignments(ctx, req)
		if err != nil {
			return operr.Join(append(errs, err)...)
		}
		for i, m := range some {
			r, ok := resp[m.Topic][m.Partition]
			err := operr.ItemError(ok, operr.WithMessage(r.Err, r.ErrMessage), nil)
			if err == nil {
				some[i].Status = success
			}
			errs = append(errs, operr.Wrap(m.String(), err))
		}
	}
	return operr.Join(errs...)
}

// WaitForReassignments waits until every reassignment that has not failed has its new replicas, and
// updates the statuses. It calls progress after each poll.
func WaitForReassignments(ctx context.Context, c ops.Client, reassignments []PartitionReassignment, progress func(left int)) error {
	w := reassignmentWatch{reassignments: reassignments, stopped: map[ops.TopicPartition]time.Time{}}
	left, lastWarning := len(reassignments), time.Now()
	for {
		rows, err := PartitionRows(ctx, c, nil, true)
		if err == nil {
			left = w.update(RowsByPartition(rows), time.Now())
		} else if operr.IsDenied(err) {
			return err // other errors are retried: controllers and connections change during a long reassignment
		}
		if left == 0 {
			return operr.Join(append(w.errs, waitForReplicas(ctx, c, reassignments, "done"))...)
		}
		if err != nil && time.Since(lastWarning) > 10*time.Second {
			lastWarning = time.Now()
			c.Warn("%s", operr.Text(err))
		}
		progress(left)
		if !timeutil.Sleep(ctx.Done(), 200*time.Millisecond) {
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			late := &operr.Error{
				Kind: operr.KindTimeout,
				Text: fmt.Sprintf("%d of %d partitions are still being reassigned after %s; the reassignments "+
					"continue in the background",
					left, len(reassignments), c.Timeout),
				Advice: "to wait longer, run `kctl partition reassign --status --wait --timeout 1h`",
			}
			stalled := slices.DeleteFunc(slices.Clone(reassignments), func(m PartitionReassignment) bool { return m.Status != waiting })
			if len(stalled) > 0 {
				late.Text, late.Advice = late.Text+", but "+withoutLeader(stalled), leaderAdvice
			}
			return operr.Join(append(w.errs, late)...)
		}
	}
}

// reassignmentWatch tracks reassignments until they end. One that is no longer running is not
// necessarily done: someone may have cancelled it.
type reassignmentWatch struct {
	reassignments []PartitionReassignment
	// stopped is when a reassignment was first seen neither running nor complete. A single poll is
	// inconclusive, since a broker's metadata may be stale.
	stopped map[ops.TopicPartition]time.Time
	errs    []error
}

// update returns the number of reassignments that have not ended.
func (w *reassignmentWatch) update(rows map[ops.TopicPartition]PartitionRow, now time.Time) (left int) {
	for i := range w.reassignments {
		m := &w.reassignments[i]
		r, since := rows[m.TopicPartition], w.stopped[m.TopicPartition]
		switch {
		case m.Status == "done" || m.Status == "failed":
		case r.Reassigning():
			m.Status = "running"
			if r.Leader < 0 {
				m.Status = waiting
			}
			delete(w.stopped, m.TopicPartition)
			left++
		case slices.Equal(r.Replicas, m.To):
			m.Status = "done"
		case since.IsZero():
			w.stopped[m.TopicPartition] = now
			left++
		case now.Sub(since) < ops.FailoverTimeout:
			left++
		default:
			m.Status = "failed"
			w.errs = append(w.errs, &operr.Error{
				Kind: operr.KindConflict,
				Text: fmt.Sprintf("%s: the reassignment to %s was cancelled or replaced; current replicas: %s",
					m, humanize.IDs(m.To),
					cmp.Or(humanize.IDs(r.Replicas), "none")),
			})
		}
	}
	return left
}

// waitForReplicas waits until every broker shows the new replicas of the reassignments with the
// given status.
func waitForReplicas(ctx context.Context, c ops.Client, reassignments []PartitionReassignment, status string) error {
	want, topics := map[ops.TopicPartition][]int32{}, map[string]bool{}
	for _, m := range reassignments {
		if m.Status == status {
			want[m.TopicPartition], topics[m.Topic] = m.To, true
		}
	}
	if len(want) == 0 {
		return nil
	}
	return c.WaitOnAllBrokers(ctx, "the new replicas", func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := ops.MetadataOf(ctx, b, slices.Sorted(maps.Keys(topics)))
		if err != nil {
			return false, err
		}
		return !slices.ContainsFunc(RowsFromMetadata(resp.Topics), func(r PartitionRow) bool {
			to, moved := want[r.TopicPartition]
			return moved && !slices.Equal(r.Replicas, to)
		}), nil
	})
}

// RunningReassignments returns the running reassignments of the given partitions, or of all if only
// is empty.
func RunningReassignments(ctx context.Context, c ops.Client, only map[string][]int32) ([]PartitionReassignment, error) {
	running, err := ListReassignments(ctx, c)
	if err != nil {
		return nil, err
	}
	var out []PartitionReassignment
	for tp, r := range running {
		if wanted, named := only[tp.Topic]; len(only) > 0 && (!named || len(wanted) > 0 && !slices.Contains(wanted, tp.Partition)) {
			continue
		}
		out = append(out, PartitionReassignment{
			tp, ExcludeBrokers(r.Replicas, r.AddingReplicas), ExcludeBrokers(r.Replicas, r.RemovingReplicas), "running",
		})
	}
	slices.SortFunc(out, func(a, b PartitionReassignment) int { return a.Compare(b.TopicPartition) })
	return out, nil
}
