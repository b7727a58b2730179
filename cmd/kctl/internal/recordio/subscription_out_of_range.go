package recordio

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
)

// If the client's position falls below the log start offset, it silently skips ahead, as Kafka's
// clients do. This file detects and reports offsets that are out of range.

// errRecordsDeleted is returned by a subscription if records that existed when it started were
// deleted before it could read them.
var errRecordsDeleted = errors.New("the output is incomplete: records were deleted before they could be read")

// noteDeleted warns about the offsets that the member has missed, if the log now starts after its
// position.
func (r *subscriber) noteDeleted(tp ops.TopicPartition, logStart int64) {
	at, known := r.next[tp]
	if logStart <= at {
		return
	}
	if c, ok := r.cl.CommittedOffsets()[tp.Topic][tp.Partition]; ok && c.Offset >= 0 {
		at, known = max(at, c.Offset), true // another member may have read further
	}
	if !known || logStart <= at {
		return
	}
	r.s.Warn("%s: offsets %d to %d were deleted before they could be read", tp, at, logStart-1)
	g, bounded := r.logs[tp]
	r.missedRecords = r.missedRecords || bounded && max(at, g.Start) < min(logStart, g.End)
	r.next[tp] = logStart
}

// rewindBeyondEnd finds the committed offsets that are beyond the end of the log, as after a
// restore. The client resumes those at the log start.
func (r *subscriber) rewindBeyondEnd(ctx context.Context, topics []string) error {
	if !slices.ContainsFunc(r.Until, func(g ops.LogRange) bool { return r.next[g.TopicPartition] > g.End }) {
		return nil
	}
	// An offset beyond r.Until is still valid if an open transaction held that end back, or if the
	// log has grown since then.
	logs, err := r.l.LogRanges(ctx, topics, kgo.ReadUncommitted())
	r.beyondEnd = map[ops.TopicPartition]bool{}
	for _, g := range logs {
		if tp := g.TopicPartition; r.next[tp] > g.End {
			r.s.Warn("%s: the committed offset %d is beyond the end offset %d; reading from the log start offset %d",
				tp, r.next[tp], g.End, g.Start)
			r.next[tp], r.skipped[tp], r.beyondEnd[tp] = g.Start, true, true
		}
	}
	return err
}
