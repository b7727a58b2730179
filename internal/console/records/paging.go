package records

import (
	"cmp"
	"maps"
	"slices"
)

// NonEmpty returns the ranges that contain an offset.
func (c Cursor) NonEmpty() Cursor {
	c = maps.Clone(c)
	maps.DeleteFunc(c, func(_ int32, r Range) bool { return r.From >= r.To })
	return c
}

// ScanStart returns empty ranges at the positions where a scan of c begins.
func (c Cursor) ScanStart(backward bool) Cursor {
	edge := Cursor{}
	for p, r := range c {
		edge[p] = Range{r.From, r.From}
		if backward {
			edge[p] = Range{r.To, r.To}
		}
	}
	return edge
}

// Scanned returns the part of c that a scan has covered if it has left rest unread.
func (c Cursor) Scanned(rest Cursor, backward bool) Cursor {
	scanned := maps.Clone(c)
	for p, unread := range rest {
		scanned[p] = Range{c[p].From, unread.From}
		if backward {
			scanned[p] = Range{unread.To, c[p].To}
		}
	}
	return scanned
}

// Beyond returns the part of c that a scan reads after it has passed the ranges of page.
func (c Cursor) Beyond(page Cursor, backward bool) Cursor {
	rest := Cursor{}
	for p, passed := range page {
		if r, ok := c[p]; ok && backward {
			rest[p] = Range{r.From, min(r.To, passed.From)}
		} else if ok {
			rest[p] = Range{max(r.From, passed.To), r.To}
		}
	}
	return rest.NonEmpty()
}

// Include widens c so that it contains the ranges of other.
func (c Cursor) Include(other Cursor) {
	for p, r := range other {
		if old, ok := c[p]; ok {
			r = Range{min(old.From, r.From), max(old.To, r.To)}
		}
		c[p] = r
	}
}

// Merge orders records by offset within each partition, and by timestamp across partitions. The
// result does not depend on the order in which the records were read.
func Merge(found []*Record, backward bool) (merged []*Record) {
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
