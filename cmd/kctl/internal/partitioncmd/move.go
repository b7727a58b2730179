package partitioncmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/tick"
)

// StartMoves starts reassignments and sets each move's status from the controller's answer.
func StartMoves(ctx context.Context, l *admin.Client, moves []ReplicaMove) error {
	return alterReplicas(ctx, l, moves, "started", func(m ReplicaMove) []int32 { return m.To })
}

// CancelMoves is like StartMoves. A move that completed first keeps its new replicas and is an error.
func CancelMoves(ctx context.Context, l *admin.Client, moves []ReplicaMove) error {
	err := alterReplicas(ctx, l, moves, "cancelled", func(ReplicaMove) []int32 { return nil })
	for i, m := range moves {
		if m.status == "cancelled" {
			moves[i].To = m.From
		}
	}
	return exit.AllOf(err, waitForReplicas(ctx, l, moves, "cancelled"))
}

func alterReplicas(ctx context.Context, l *admin.Client, moves []ReplicaMove, success string, target func(ReplicaMove) []int32) error {
	req := kadm.AlterPartitionAssignmentsReq{}
	for i, m := range moves {
		req.Assign(m.Topic, m.Partition, target(m))
		moves[i].status = "failed"
	}
	resp, err := l.Admin.AlterPartitionAssignments(ctx, req)
	if err != nil {
		return err
	}
	var errs []error
	for i, m := range moves {
		r, ok := resp[m.Topic][m.Partition]
		err := exit.ItemError(ok, r.Err, nil)
		if k, refused := errors.AsType[*kerr.Error](err); refused {
			err = exit.KafkaError(k.Code, &r.ErrMessage)
		}
		if err == nil {
			moves[i].status = success
		}
		errs = append(errs, exit.About(m.String(), err))
	}
	return exit.AllOf(errs...)
}

// waitForMoves waits until every move that has not failed has its new replicas, and updates the statuses.
func waitForMoves(ctx context.Context, l *admin.Client, moves []ReplicaMove) error {
	w := moveWatch{moves: moves, stopped: map[admin.TopicPartition]time.Time{}}
	left, said := len(moves), time.Now()
	for {
		rows, err := PartitionRows(ctx, l, nil, true)
		if err == nil {
			left = w.update(rowsByPlace(rows), time.Now())
		} else if status, _ := exit.Classify(err); status == exit.Denied {
			return err // other errors pass: a long move outlives controllers and connections
		}
		if left == 0 {
			return exit.AllOf(append(w.errs, waitForReplicas(ctx, l, moves, "done"))...)
		}
		if time.Since(said) > 10*time.Second {
			said = time.Now()
			l.Session.Say("%d of %d partitions are still moving", left, len(moves))
			if err != nil {
				l.Session.Warn("%s", exit.Text(err))
			}
		}
		if !tick.Sleep(ctx.Done(), 200*time.Millisecond) {
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return exit.AllOf(append(w.errs, &exit.Error{
				Status: exit.Timeout,
				Text:   fmt.Sprintf("%d of %d partitions are still moving after %s; the moves continue", left, len(moves), l.Timeout),
				Advice: "`kctl partition reassign --status --wait --timeout 1h` waits longer",
			})...)
		}
	}
}

// moveWatch follows moves to their end. A move that no longer runs is not necessarily done: someone may have cancelled it.
type moveWatch struct {
	moves []ReplicaMove
	// stopped is when a move was first seen neither running nor complete. One look proves nothing, since a broker's
	// metadata may be stale.
	stopped map[admin.TopicPartition]time.Time
	errs    []error
}

// update returns the number of moves that have not ended.
func (w *moveWatch) update(rows map[admin.TopicPartition]PartitionRow, now time.Time) (left int) {
	for i := range w.moves {
		m := &w.moves[i]
		r, since := rows[m.TopicPartition], w.stopped[m.TopicPartition]
		switch {
		case m.status == "done" || m.status == "failed":
		case r.moving():
			m.status = "running"
			delete(w.stopped, m.TopicPartition)
			left++
		case slices.Equal(r.Replicas, m.To):
			m.status = "done"
		case since.IsZero():
			w.stopped[m.TopicPartition] = now
			left++
		case now.Sub(since) < admin.FailoverTimeout:
			left++
		default:
			m.status = "failed"
			w.errs = append(w.errs, &exit.Error{
				Status: exit.Conflict,
				Text: fmt.Sprintf("%s: the move to %s was cancelled or replaced; replicas now: %s", m, output.JoinInts(m.To),
					cmp.Or(output.JoinInts(r.Replicas), "none")),
			})
		}
	}
	return left
}

// waitForReplicas waits until every broker shows the new replicas of the moves with the given status.
func waitForReplicas(ctx context.Context, l *admin.Client, moves []ReplicaMove, status string) error {
	want, topics := map[admin.TopicPartition][]int32{}, map[string]bool{}
	for _, m := range moves {
		if m.status == status {
			want[m.TopicPartition], topics[m.Topic] = m.To, true
		}
	}
	if len(want) == 0 {
		return nil
	}
	return l.WaitEverywhere(ctx, "the new replicas", func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := admin.MetadataOf(ctx, b, slices.Sorted(maps.Keys(topics)))
		if err != nil {
			return false, err
		}
		return !slices.ContainsFunc(PartitionsIn(resp.Topics), func(r PartitionRow) bool {
			to, moved := want[r.TopicPartition]
			return moved && !slices.Equal(r.Replicas, to)
		}), nil
	})
}
