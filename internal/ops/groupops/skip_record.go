package groupops

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
)

// A skip moves a group past exactly one record: the first that its consumers get from the committed
// offset on. Adding 1 to the offset would not do that, because an offset may hold a transaction
// marker or an aborted record, or compaction may have emptied it. The consumers would then get the
// same record again.

// IsolationLevel is the isolation.level of a group's consumers, which no broker knows. It is empty
// if the user has not specified it.
type IsolationLevel string

// The isolation levels.
const (
	ReadCommitted   IsolationLevel = "read_committed"
	ReadUncommitted IsolationLevel = "read_uncommitted"
)

// NextRecordFinder returns the offset of the first record, from an offset on, that a consumer with
// this isolation level gets now, or -1 if it gets none. The caller of PlanRecordSkip reads the
// partition, since it decides how much memory that may take.
type NextRecordFinder func(from int64, level IsolationLevel) (int64, error)

// RecordSkip is the plan to skip one record.
type RecordSkip struct {
	Group string
	ops.TopicPartition
	Committed int64
	Record    int64 // the offset of the skipped record; at least Committed
}

// TargetOffset is the offset that the skip commits.
func (s RecordSkip) TargetOffset() int64 { return s.Record + 1 }

// PlanRecordSkip finds the record that a group reads next in a partition. It needs the isolation
// level only if the two levels get different records.
func PlanRecordSkip(ctx context.Context, c ops.Client, group string, tp ops.TopicPartition, level IsolationLevel,
	next NextRecordFinder,
) (s RecordSkip, err error) {
	if share, err := isShare(ctx, c, group); err != nil {
		return s, err
	} else if share { // moving its start offset would deliver acknowledged records again
		return s, cannotSkip("cannot skip a record for a share group; share groups skip a record automatically " +
			"when it reaches the delivery limit")
	}
	s = RecordSkip{Group: group, TopicPartition: tp}
	if s.Committed, err = s.committedNow(ctx, c); err != nil {
		return s, err
	}
	s.Record, err = s.findRecord(level, next)
	return s, err
}

func (s RecordSkip) findRecord(level IsolationLevel, next NextRecordFinder) (int64, error) {
	switch level {
	case ReadCommitted, ReadUncommitted:
		record, err := next(s.Committed, level)
		if err == nil && record < 0 {
			err = cannotSkip("there is no record to skip: the group's consumers receive no records at or after offset %d of %s",
				s.Committed, s.TopicPartition)
		}
		return record, err
	case "":
		record, err := s.findRecord(ReadUncommitted, next)
		if err != nil {
			return record, err
		}
		stable, err := next(s.Committed, ReadCommitted)
		if err == nil && stable != record {
			err = cannotSkip("specify the isolation level of the group's consumers, because it determines which record "+
				"is skipped: an aborted or open transaction hides the record at offset %d from %s consumers",
				record, ReadCommitted)
		}
		return record, err
	}
	return -1, operr.Invalidf("invalid isolation level %.100q", level)
}

// Apply commits the offset after the record, and returns nil once the coordinator shows it. It
// changes nothing if the group has members, or if its offset has moved since the plan.
func (s RecordSkip) Apply(ctx context.Context, c ops.Client) error {
	// Members may commit until they have left, so the offset is compared after this check.
	if err := RequireNoMembers(ctx, c, []string{s.Group}); err != nil {
		return err
	}
	if err := s.expect(ctx, c, s.Committed); err != nil {
		return operr.Wrap("nothing was skipped", err)
	}
	if err := CommitOffsets(ctx, c, []OffsetChange{NewOffsetChange(s.Group, s.TopicPartition, s.TargetOffset())}); err != nil {
		return err
	}
	return operr.Wrap("the new offset was committed, but could not be confirmed", s.expect(ctx, c, s.TargetOffset()))
}

// Change returns the skip as a change. It uses Apply or, if live is set, a reset while the group's
// consumers are running.
func (s RecordSkip) Change(c ops.Client, live bool) ops.Change {
	if !live {
		return ops.Change{Apply: func(ctx context.Context) error { return s.Apply(ctx, c) }}
	}
	change := NewOffsetChange(s.Group, s.TopicPartition, s.TargetOffset())
	change.expected = &s.Committed
	return LiveResetChange(c, s.Group, []OffsetChange{change})
}

func (s RecordSkip) expect(ctx context.Context, c ops.Client, want int64) error {
	now, err := s.committedNow(ctx, c)
	if err == nil && now != want {
		text := fmt.Sprintf("the group's offset for %s has changed from %d to %d", s.TopicPartition, want, now)
		return &operr.Error{Kind: operr.KindConflict, Text: text}
	}
	return err
}

func (s RecordSkip) committedNow(ctx context.Context, c ops.Client) (int64, error) {
	all, err := CommittedOffsets(ctx, c, s.Group)
	offset, ok := all[s.TopicPartition]
	if err == nil && !ok {
		err = cannotSkip("the group has no committed offset for %s, so its next record is unknown", s.TopicPartition)
	}
	return offset, err
}

func cannotSkip(format string, args ...any) error {
	return &operr.Error{Kind: operr.KindPrecondition, Text: fmt.Sprintf(format, args...)}
}
