package records

import (
	"cmp"
	"maps"
	"slices"
)

// NonEmptyRanges returns the ranges that contain an offset.
func (c Cursor) NonEmptyRanges() Cursor {
	c = maps.Clone(c)
	maps.DeleteFunc(c, func(_ int32, r OffsetRange) bool { return r.From >= r.To })
	return c
}

// ScanStart returns empty ranges at the positions where a scan of c begins.
func (c Cursor) ScanStart(backward bool) Cursor {
	edge := Cursor{}
	for p, r := range c {
		edge[p] = OffsetRange{r.From, r.From}
		if backward {
			edge[p] = OffsetRange{r.To, r.To}
		}
	}
	return edge
}

// ScannedRanges returns the part of c that a scan has covered if it has left rest unread.
func (c Cursor) ScannedRanges(rest Cursor, backward bool) Cursor {
	scanned := maps.Clone(c)
	for p, unread := range rest {
		scanned[p] = OffsetRange{c[p].From, unread.From}
		if backward {
			scanned[p] = OffsetRange{unread.To, c[p].To}
		}
	}
	return scanned
}

// RangesAfterPage returns the part of c that a scan reads after it has passed the ranges of page.
func (c Cursor) RangesAfterPage(page Cursor, backward bool) Cursor {
	rest := Cursor{}
	for p, passed := range page {
		if r, ok := c[p]; ok && backward {
			rest[p] = OffsetRange{r.From, min(r.To, passed.From)}
		} else if ok {
			rest[p] = OffsetRange{max(r.From, passed.To), r.To}
		}
	}
	return rest.NonEmptyRanges()
}

// ExtendToCover widens c so that it contains the ranges of other.
func (c Cursor) ExtendToCover(other Cursor) {
	for p, r := range other {
		if old, ok := c[p]; ok {
			r = OffsetRange{min(old.From, r.From), max(old.To, r.To)}
		}
		c[p] = r
	}
}

// MergeByTimestamp orders records by offset within each partition, and by timestamp across
// partitions. The result does not depend on the order in which the records were read.
func MergeByTimestamp(found []*Record, backward bool) (merged []*Record) {
	found = slices.SortedFunc(slices.Values(found), func(a, b *Record) int { return cmp.Compare(a.Offset, b.Offset) })
	if backward {
		slices.Reverse(found)
	}
	queues := map[int32][]*Record{}
	for _, r := range found {
		queues[r.Partition] = append(queues[r.Partition], r)
	}
	partitions := slices.Sorted(maps.Keys(queues))
	for range found {
		var next *Record
		for _, p := range partitions {
			if q := queues[p]; len(q) > 0 && (next == nil || q[0].precedes(next, backward)) {
				next = q[0]
			}
		}
		merged, queues[next.Partition] = append(merged, next), queues[next.Partition][1:]
	}
	return merged
}

// precedes reports whether r is listed before a record of a partition with a lower number.
func (r *Record) precedes(other *Record, backward bool) bool {
	return r.Timestamp.Before(other.Timestamp) != backward
}
