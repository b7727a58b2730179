package records

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// OffsetRange is the offsets from From up to, but not including, To.
type OffsetRange struct{ From, To int64 }

// Cursor is what remains to be read, by partition.
type Cursor map[int32]OffsetRange

// String is the form that ParseCursor reads.
func (c Cursor) String() string {
	var parts []string
	for _, p := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprintf("%d.%d.%d", p, c[p].From, c[p].To))
	}
	return strings.Join(parts, "-")
}

// ParseCursor parses a cursor for a topic with the given number of partitions.
func ParseCursor(text string, partitions int) (Cursor, error) {
	c := Cursor{}
	for part := range strings.SplitSeq(text, "-") {
		var p int32
		var r OffsetRange
		if _, err := fmt.Sscanf(part, "%d.%d.%d", &p, &r.From, &r.To); err != nil || int(p) >= partitions {
			return nil, fmt.Errorf("invalid cursor: %q is not a valid partition and offset range for this topic", part)
		}
		c[p] = r
	}
	return c, nil
}

// OffsetCount counts the offsets in all ranges.
func (c Cursor) OffsetCount() (n int64) {
	for _, r := range c {
		n += max(0, r.To-r.From)
	}
	return n
}

// Scan describes how to read one page.
type Scan struct {
	Fetch    func(ctx context.Context, partition int32, r OffsetRange) (FetchResult, error)
	Backward bool
	Limit    int // the most records on the page
	Bytes    int // the scan stops when the records found take this much memory
	Deadline time.Time
	// DeadlineAfterMatch replaces Deadline as soon as one record is found. If it is zero, Deadline
	// always applies.
	DeadlineAfterMatch time.Time
}

// firstWindow is the number of offsets that a backward scan first reads of a partition. That window
// is read to its end even beyond the limits of time and bytes, so that every page makes progress.
const firstWindow = 4

type partition struct {
	index  int32
	unread OffsetRange
	window int64
	found  []*Record // in the order of the scan
	failed bool
}

// Run returns the next records, merged by timestamp, and the cursor of the offsets that remain
// unread. If the limit of bytes or time ends the page, the order across partitions is approximate,
// but no record is skipped or repeated. Partitions that fail stay in the cursor.
func (s Scan) Run(ctx context.Context, c Cursor) (found []*Record, rest Cursor, failure error) {
	var all []*partition
	for _, p := range slices.Sorted(maps.Keys(c)) {
		all = append(all, &partition{index: p, unread: c[p], window: firstWindow})
	}
	for overBudget := false; len(found) < s.Limit; {
		var next *partition
		loaded := false
		for _, p := range all {
			if len(p.found) == 0 && p.unread.From < p.unread.To && !p.failed && !overBudget {
				if err := s.loadNextRecords(ctx, p); err != nil {
					p.failed, failure = true, fmt.Errorf("partition %d: %w", p.index, err)
				}
				if len(p.found) > 0 && !s.DeadlineAfterMatch.IsZero() {
					s.Deadline = s.DeadlineAfterMatch
				}
				loaded, overBudget = true, s.overBudget()
			}
			if len(p.found) > 0 && (next == nil || p.found[0].precedes(next.found[0], s.Backward)) {
				next = p
			}
		}
		if loaded {
			continue
		}
		if next == nil {
			break
		}
		found, next.found = append(found, next.found[0]), next.found[1:]
	}
	rest = Cursor{}
	for _, p := range all {
		s.keepFirstRecords(p, 0)
		if p.unread.From < p.unread.To {
			rest[p.index] = p.unread
		}
	}
	return found, rest, failure
}

func (s *Scan) overBudget() bool { return s.Bytes <= 0 || time.Now().After(s.Deadline) }

// keepFirstRecords keeps the first n found records, and makes the others part of the unread range
// again.
func (s *Scan) keepFirstRecords(p *partition, n int) {
	if len(p.found) <= n {
		return
	}
	if s.Backward {
		p.unread.To = p.found[n].Offset + 1
	} else {
		p.unread.From = p.found[n].Offset
	}
	p.found = slices.Clone(p.found[:n])
}

// loadNextRecords reads the next records of a partition. Logs can only be read forward, so a
// backward scan reads a window of offsets before the unread end. The window grows as long as one
// fetch covers it.
func (s *Scan) loadNextRecords(ctx context.Context, p *partition) (err error) {
	defer s.keepFirstRecords(p, s.Limit)
	if !s.Backward {
		p.found, p.unread.From, err = s.read(ctx, p, p.unread.From)
		return err
	}
	from, fetches := max(p.unread.From, p.unread.To-p.window), 0
	var found, more []*Record
	for at := from; at < p.unread.To; fetches++ {
		if p.window > firstWindow && s.overBudget() {
			return nil
		}
		if more, at, err = s.read(ctx, p, at); err != nil {
			return err
		}
		found = append(found, more...)
		found = found[max(0, len(found)-s.Limit-1):] // keepFirstRecords needs one extra to resume from
	}
	slices.Reverse(found)
	p.found, p.unread.To = found, from
	if fetches == 1 || fetches <= 4 && len(found) == 0 { // the last fetch of a window is partly wasted
		p.window = min(4*p.window, 1<<40)
	}
	return nil
}

func (s *Scan) read(ctx context.Context, p *partition, at int64) (found []*Record, next int64, err error) {
	chunk, err := s.Fetch(ctx, p.index, OffsetRange{at, p.unread.To})
	if err != nil {
		return nil, at, err
	}
	if chunk.Next <= at { // compaction has removed the rest
		return nil, p.unread.To, nil
	}
	s.Bytes -= chunk.Bytes
	return chunk.Records, chunk.Next, nil
}
