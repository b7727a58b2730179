// Package verify compares the destination cluster of a mirror with its source: the records, the
// settings of topics, the offsets and settings of groups, the ACLs and the quotas. Job runs the
// whole comparison, and a PartitionCheck compares the records of one partition.
//
// Both logs may be written, trimmed and compacted meanwhile. So the offset range is fixed first,
// and the logs are read side by side. A record that only one log has is a difference, unless the
// other log starts after it or compaction has replaced it. Whatever was not compared is counted and
// reported.
package verify

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/batch"
)

// Outcome is the result of comparing a partition or another subject.
type Outcome string

// The outcomes.
const (
	OutcomeEqual      Outcome = "equal"      // in the part of the range that both logs hold
	OutcomeEmpty      Outcome = "empty"      // no record is on both sides, and none is missing
	OutcomeIncomplete Outcome = "incomplete" // no difference so far, but a part could not be compared
	OutcomeDifferent  Outcome = "different"
	OutcomeUnknown    Outcome = "unknown" // not permitted or not supported; never for records
	OutcomeMissing    Outcome = "missing" // not mirrored, although clients need it
)

// PartitionPair is a partition in the source cluster together with its mirror partition in the
// destination.
type PartitionPair struct {
	Source, Destination rawlog.Log
	Compacted           bool // on either side
	// MirroredTo is the offset at which mirroring ended, or rawlog.OffsetStillMirroring.
	MirroredTo int64
	// Returned means that a failback has sent the source its records from MirroredTo on.
	Returned bool
	// Retention describes the records that the destination may have deleted shortly before the
	// source does.
	Retention Retention
	Now       func() time.Time
	// Failure is why the mirror has stopped copying the partition; "" if it has not.
	Failure string
}

// Result describes what was compared, and what was not.
type Result struct {
	Outcome     Outcome
	From, To    int64 // the offsets that were compared
	Records     int64 // on both sides, and equal
	Differences int64
	Compacted   int64 // records that compaction has removed from one side
	Trimmed     int64 // records that retention or a trim has deleted from one side
	Remaining   int64 // offsets of the source from To on that were to be compared
	Notes       []string
}

// maxDescribed is how many differences of a partition are described.
const maxDescribed = 3

// PartitionCheck is the comparison of one partition.
type PartitionCheck struct {
	pair      PartitionPair
	maxKeys   int
	source    rawlog.Bounds // when the comparison was planned
	target    int64         // the end of what is to be compared
	uncertain bool          // the outcome of a transaction in the destination is unknown
	result    Result
}

// PlanPartitionCheck prepares the comparison of a partition. The range to compare is all that the
// source holds now.
func PlanPartitionCheck(ctx context.Context, p PartitionPair) (*PartitionCheck, error) {
	// The destination's offsets are read before the source's. In the other order, the destination
	// could seem to be ahead of a healthy source.
	copied, source, err := p.bounds(ctx)
	if err != nil {
		return nil, err
	}
	c := &PartitionCheck{pair: p, maxKeys: maxKeys, source: source, target: min(source.End, p.MirroredTo)}
	if end := min(copied.End, p.MirroredTo); end > source.End {
		c.addDifference("the destination has offsets %d to %d, which the source does not have", source.End, end-1)
	}
	if source.End > p.MirroredTo && !p.Returned {
		c.addDifference("the source has offsets %d to %d, which were never copied", p.MirroredTo, source.End-1)
	}
	if copied.Start < min(source.Start, copied.End) {
		c.note("not compared: offsets below %d, which the source has deleted", source.Start)
	}
	if copied.End > p.MirroredTo {
		c.note("not compared: offsets %d and later, written after mirroring ended", p.MirroredTo)
	}
	return c, nil
}

func (p PartitionPair) bounds(ctx context.Context) (copied, source rawlog.Bounds, err error) {
	if copied, err = p.Destination.Bounds(ctx); err != nil {
		return copied, source, fmt.Errorf("the destination: %w", err)
	}
	if source, err = p.Source.Bounds(ctx); err != nil {
		return copied, source, fmt.Errorf("the source: %w", err)
	}
	return copied, source, nil
}

// Run compares the two logs. It waits for the destination to catch up and for open transactions to
// end, until the channel deadline is closed.
func (c *PartitionCheck) Run(ctx context.Context, deadline <-chan struct{}) Result {
	r := &c.result
	err := c.awaitReadableRange(ctx, deadline)
	if err == nil {
		err = c.compare(ctx)
	}
	if err == nil {
		err = cmp.Or(c.checkOlderTransactions(ctx), c.checkOpenTransactions(ctx))
	}
	if err != nil {
		r.To = r.From
		c.note("not compared: %s", err)
	}
	r.Remaining = max(0, c.target-r.To)
	switch {
	case r.Differences > 0:
		r.Outcome = OutcomeDifferent
	case err != nil || r.Remaining > 0 || c.uncertain:
		r.Outcome = OutcomeIncomplete
	case c.pair.Failure != "": // the difference is among the records that the source has deleted
		c.addDifference("mirroring has failed: %s", c.pair.Failure)
		r.Outcome = OutcomeDifferent
	case r.Records == 0:
		r.Outcome = OutcomeEmpty
	default:
		r.Outcome = OutcomeEqual
	}
	return *r
}

// awaitReadableRange sets From and To to the offset range that can be read in both the source and
// the destination.
func (c *PartitionCheck) awaitReadableRange(ctx context.Context, deadline <-chan struct{}) error {
	r := &c.result
	r.From = min(c.source.Start, c.target)
	for {
		copied, source, err := c.pair.bounds(ctx)
		if err != nil {
			return err
		}
		if r.To = max(r.From, min(c.target, copied.Stable, source.Stable)); r.To == c.target {
			return nil
		}
		if timeutil.Sleep(deadline, 50*time.Millisecond) {
			continue
		}
		if copied.End <= r.To {
			c.note("not compared: offsets %d to %d, which have not been copied yet", r.To, c.target-1)
		} else {
			c.note("not compared: offsets %d to %d, which follow an open transaction", r.To, c.target-1)
		}
		return nil
	}
}

func (c *PartitionCheck) compare(ctx context.Context) error {
	r, keys := &c.result, newKeyTracker(c.maxKeys)
	var early, lastEarly int64 // records that the destination has deleted too early, and the last of them
	start, err := c.walkBothLogs(ctx, func(s step) {
		one := s.anyRecord()
		switch {
		case s.source != nil && s.dest != nil:
			c.compareRecords(s.source, s.dest)
		case s.trimmed:
			r.Trimmed++
			// Once mirroring has ended, clients may trim the destination.
			if s.dest == nil && c.pair.MirroredTo == rawlog.OffsetStillMirroring && !c.pair.hasExpired(one) {
				early, lastEarly = early+1, one.Offset
			}
		case c.pair.Compacted:
			r.Compacted++
		case s.dest == nil:
			c.addDifference("offset %d is missing from the destination", one.Offset)
		default:
			c.addDifference("offset %d exists only in the destination", one.Offset)
		}
		if c.pair.Compacted {
			keys.trackKey(s)
		}
	})
	if err == nil {
		err = c.compareKeys(ctx, keys)
	}
	if err == nil && early > 0 {
		err = c.checkDeleted(ctx, lastEarly)
	}
	if r.Trimmed > 0 {
		c.note("not compared: %d records below offset %d, which one of the clusters has deleted", r.Trimmed, start)
	}
	return err
}

func (c *PartitionCheck) compareRecords(source, copied *rawlog.Record) {
	sameHeader := func(a, b batch.Header) bool { return bytes.Equal(a.Key, b.Key) && sameBytes(a.Value, b.Value) }
	var field string
	switch {
	case !sameBytes(source.Key, copied.Key):
		field = "a different key"
	case !sameBytes(source.Value, copied.Value):
		field = "a different value"
	case !slices.EqualFunc(source.Headers, copied.Headers, sameHeader):
		field = "different headers"
	case source.Timestamp != copied.Timestamp:
		field = "a different timestamp"
	case source.Aborted != copied.Aborted:
		field = "a different transaction outcome"
	default:
		c.result.Records++
		return
	}
	c.addDifference("offset %d has %s", source.Offset, field)
}

// sameBytes compares two keys or values. Null and empty differ.
func sameBytes(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

func (c *PartitionCheck) addDifference(format string, args ...any) {
	if c.result.Differences++; c.result.Differences <= maxDescribed {
		c.note(format, args...)
	}
}

func (c *PartitionCheck) note(format string, args ...any) {
	c.result.Notes = append(c.result.Notes, fmt.Sprintf(format, args...))
}

// step is an offset at which the source, the destination or both have a record.
type step struct {
	source, dest *rawlog.Record
	trimmed      bool // the log without a record starts after this offset
}

func (s step) anyRecord() *rawlog.Record { return cmp.Or(s.source, s.dest) }

// side is a log that is being read, with its next record. Markers are left out: compaction removes
// them, and their outcome is compared with the records.
type side struct {
	name   string
	cursor *rawlog.Cursor
	head   *rawlog.Record // nil at the end
}

func (s *side) advance(ctx context.Context) (err error) {
	for {
		if s.head, err = s.cursor.Next(ctx); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		if s.head == nil || !s.head.Control {
			return nil
		}
	}
}

// walkBothLogs reads the compared range from the source and the destination, in offset order. It
// returns the highest log start offset that it has seen.
func (c *PartitionCheck) walkBothLogs(ctx context.Context, visit func(step)) (start int64, err error) {
	source := side{name: "the source", cursor: rawlog.NewCursor(c.pair.Source, c.result.From, c.result.To)}
	copied := side{name: "the destination", cursor: rawlog.NewCursor(c.pair.Destination, c.result.From, c.result.To)}
	err = cmp.Or(source.advance(ctx), copied.advance(ctx))
	for err == nil && (source.head != nil || copied.head != nil) {
		switch a, b := source.head, copied.head; {
		case b == nil || a != nil && a.Offset < b.Offset:
			visit(step{source: a, trimmed: a.Offset < copied.cursor.Start})
			err = source.advance(ctx)
		case a == nil || b.Offset < a.Offset:
			visit(step{dest: b, trimmed: b.Offset < source.cursor.Start})
			err = copied.advance(ctx)
		default:
			visit(step{source: a, dest: b})
			err = cmp.Or(source.advance(ctx), copied.advance(ctx))
		}
	}
	return max(source.cursor.Start, copied.cursor.Start), err
}
