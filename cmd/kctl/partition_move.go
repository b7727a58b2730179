package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// startMoves starts reassignments and sets each move's status from the controller's answer.
func (l *link) startMoves(ctx context.Context, moves []replicaMove) error {
	return l.alterReplicas(ctx, moves, "started", func(m replicaMove) []int32 { return m.to })
}

// cancelMoves is like startMoves. A move that completed first keeps its new replicas and is an error.
func (l *link) cancelMoves(ctx context.Context, moves []replicaMove) error {
	err := l.alterReplicas(ctx, moves, "cancelled", func(replicaMove) []int32 { return nil })
	for i, m := range moves {
		if m.status == "cancelled" {
			moves[i].to = m.from
		}
	}
	return allOf(err, l.waitForReplicas(ctx, moves, "cancelled"))
}

func (l *link) alterReplicas(ctx context.Context, moves []replicaMove, success string, target func(replicaMove) []int32) error {
	req := kadm.AlterPartitionAssignmentsReq{}
	for i, m := range moves {
		req.Assign(m.topic, m.partition, target(m))
		moves[i].status = "failed"
	}
	resp, err := l.adm.AlterPartitionAssignments(ctx, req)
	if err != nil {
		return err
	}
	var errs []error
	for i, m := range moves {
		r, ok := resp[m.topic][m.partition]
		err := itemError(ok, r.Err, nil)
		if k, refused := errors.AsType[*kerr.Error](err); refused {
			err = kafkaError(k.Code, &r.ErrMessage)
		}
		if err == nil {
			moves[i].status = success
		}
		errs = append(errs, about(m.String(), err))
	}
	return allOf(errs...)
}

// waitForMoves waits until every move that has not failed has its new replicas, and updates the statuses.
func (l *link) waitForMoves(ctx context.Context, moves []replicaMove) error {
	w := moveWatch{moves: moves, stopped: map[topicPartition]time.Time{}}
	left, said := len(moves), time.Now()
	for {
		rows, err := l.partitionRows(ctx, nil, true)
		if err == nil {
			left = w.update(rowsByPlace(rows), time.Now())
		} else if status, _ := judge(err); status == exitDenied {
			return err // other errors pass: a long move outlives controllers and connections
		}
		if left == 0 {
			return allOf(append(w.errs, l.waitForReplicas(ctx, moves, "done"))...)
		}
		if time.Since(said) > 10*time.Second {
			said = time.Now()
			l.s.say("%d of %d partitions are still moving", left, len(moves))
			if err != nil {
				l.s.warn("%s", errorText(err))
			}
		}
		select {
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			return allOf(append(w.errs, &failure{
				status: exitTimeout, text: fmt.Sprintf("%d of %d partitions are still moving after %s; the moves continue", left, len(moves), l.timeout),
				advice: "`kctl partition reassign --status --wait --timeout 1h` waits longer",
			})...)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// moveWatch follows moves to their end. A move that no longer runs is not necessarily done: someone may have cancelled it.
type moveWatch struct {
	moves []replicaMove
	// stopped is when a move was first seen neither running nor complete. One look proves nothing, since a broker's
	// metadata may be stale.
	stopped map[topicPartition]time.Time
	errs    []error
}

// update returns the number of moves that have not ended.
func (w *moveWatch) update(rows map[topicPartition]partitionRow, now time.Time) (left int) {
	for i := range w.moves {
		m := &w.moves[i]
		r, since := rows[m.topicPartition], w.stopped[m.topicPartition]
		switch {
		case m.status == "done" || m.status == "failed":
		case r.moving():
			m.status = "running"
			delete(w.stopped, m.topicPartition)
			left++
		case slices.Equal(r.replicas, m.to):
			m.status = "done"
		case since.IsZero():
			w.stopped[m.topicPartition] = now
			left++
		case now.Sub(since) < failoverPatience:
			left++
		default:
			m.status = "failed"
			w.errs = append(w.errs, &failure{
				status: exitConflict,
				text:   fmt.Sprintf("%s: the move to %s was cancelled or replaced; replicas now: %s", m, joinInts(m.to), first(joinInts(r.replicas), "none")),
			})
		}
	}
	return left
}

// waitForReplicas waits until every broker shows the new replicas of the moves with the given status.
func (l *link) waitForReplicas(ctx context.Context, moves []replicaMove, status string) error {
	want, topics := map[topicPartition][]int32{}, map[string]bool{}
	for _, m := range moves {
		if m.status == status {
			want[m.topicPartition], topics[m.topic] = m.to, true
		}
	}
	if len(want) == 0 {
		return nil
	}
	return l.waitEverywhere(ctx, "the new replicas", func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := metadataOf(ctx, b, sortedKeys(topics))
		if err != nil {
			return false, err
		}
		return !slices.ContainsFunc(partitionsIn(resp.Topics), func(r partitionRow) bool {
			to, moved := want[r.topicPartition]
			return moved && !slices.Equal(r.replicas, to)
		}), nil
	})
}
