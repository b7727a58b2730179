package verify

import (
	"cmp"
	"context"
	"fmt"

	"github.com/karstlog/karst/ops/mirrorops/rawlog"
)

// step is an offset at which the source, the copy or both have a record.
type step struct {
	source, dest *rawlog.Record
	trimmed      bool // the side without a record starts behind this offset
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

// walkBothLogs reads the compared range from the source and the copy, in the order of offsets. It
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
