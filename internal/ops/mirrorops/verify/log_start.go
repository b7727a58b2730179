package verify

import (
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
)

// Two logs can agree in every offset that both hold, and still give a consumer different records.
// The destination may be missing the source's oldest records. Or the source may have deleted a
// transaction's marker before it was mirrored: the transaction then stays open in the destination,
// or the next marker of its producer decides its outcome. This file has the checks that look below
// the log start offset of one of the logs.

// Retention describes the records that the settings of both clusters allow retention to delete. -1
// means no limit.
type Retention struct {
	Ms    int64 // records that are older than this
	Bytes int64 // the oldest records, as long as this many bytes stay
}

// hasExpired reports whether retention may have deleted a record. It reads the clock at each call,
// since records expire while the logs are read.
func (p PartitionPair) hasExpired(r *rawlog.Record) bool {
	return p.Retention.Ms >= 0 && r.Timestamp < p.Now().UnixMilli()-p.Retention.Ms
}

// checkDeleted handles a destination that is missing the source's records up to the offset last.
// That is a difference unless the source has deleted them since, or the destination has reached its
// retention size.
func (c *PartitionCheck) checkDeleted(ctx context.Context, last int64) error {
	copied, source, err := c.pair.bounds(ctx)
	if err != nil || source.Start > last {
		return err
	}
	if full, err := c.fillsRetention(ctx, copied); full || err != nil {
		return err
	}
	c.addDifference("the destination is missing offset %d and earlier offsets, which the source still has", last)
	return nil
}

// fillsRetention reports whether retention.bytes can have advanced the destination's log start
// offset. Retention never leaves a log smaller than the limit, but compaction may do that
// afterwards.
func (c *PartitionCheck) fillsRetention(ctx context.Context, copied rawlog.Bounds) (bool, error) {
	limit := c.pair.Retention.Bytes
	if limit < 0 || c.pair.Compacted {
		return limit >= 0, nil
	}
	in := rawlog.NewCursor(c.pair.Destination, copied.Start, copied.Stable)
	for in.Bytes < limit && in.Start <= copied.Start {
		r, err := in.Next(ctx)
		if err != nil {
			return false, fmt.Errorf("the destination: %w", err)
		}
		if r == nil { // the records after an open transaction cannot be read, and may make up the rest
			return in.Bytes >= limit || in.Start > copied.Start || copied.Stable < copied.End, nil
		}
	}
	return true, nil
}

// checkOlderTransactions reads the records that only the destination still has, and reports the
// transactions that were open where the destination has a gap. Their markers may have been in that
// gap.
func (c *PartitionCheck) checkOlderTransactions(ctx context.Context) error {
	copied, err := c.pair.Destination.Bounds(ctx)
	if err != nil {
		return fmt.Errorf("the destination: %w", err)
	}
	open := map[int64]int64{} // the first offset of each producer's transaction
	var uncertain []int64
	in := rawlog.NewCursor(c.pair.Destination, copied.Start, min(c.source.Start, c.pair.MirroredTo, copied.Stable))
	err = in.Each(ctx, func(r *rawlog.Record) {
		switch first, isOpen := open[r.ProducerID]; {
		case r.Control:
			if isOpen && first < in.LastGap {
				uncertain = append(uncertain, first)
			}
			delete(open, r.ProducerID)
		case r.Transactional && !isOpen:
			open[r.ProducerID] = r.Offset
		}
	})
	if err != nil {
		return fmt.Errorf("the destination: %w", err)
	}
	for _, first := range open {
		if first < in.LastGap {
			uncertain = append(uncertain, first)
		}
	}
	if c.uncertain = len(uncertain) > 0; c.uncertain {
		c.note("the outcome of the transaction that starts at offset %d is unknown: its commit or abort marker may "+
			"have been among records that the source deleted before they were copied", slices.Min(uncertain))
	}
	return nil
}

// checkOpenTransactions reports a transaction that is open in the destination, although the
// destination has everything that the source held when the transaction had ended there.
func (c *PartitionCheck) checkOpenTransactions(ctx context.Context) error {
	// While a transaction is open below the log start, the last stable offset is the log start.
	if c.source.Stable <= c.source.Start && c.source.Stable < c.source.End {
		return nil
	}
	// Bounds reads the last stable offset before the end, so a second call must confirm it.
	var openAt int64
	for range 2 {
		copied, err := c.pair.Destination.Bounds(ctx)
		if err != nil {
			return fmt.Errorf("the destination: %w", err)
		}
		if copied.End < c.source.End || copied.Stable >= min(c.source.Stable, c.target) {
			return nil
		}
		openAt = copied.Stable
	}
	c.addDifference("the transaction that starts at offset %d is open in the destination, but has ended on the source", openAt)
	return nil
}
