package state

import "math"

// IDGap is how many schema ids are left out above those that come from another registry, by a copy,
// a mirror or a restore. That registry may give them out, or may already have, and a record names
// its schema only by the id.
const IDGap = 10_000

// IDGapEnd returns the last id that is left out above another registry's highest one.
func IDGapEnd(highest int32) int32 { return idAfter(highest, IDGap) }

func idAfter(id, n int32) int32 { return int32(min(int64(id)+int64(n), math.MaxInt32)) }

// SkipIDs returns the record that makes each known context leave out its next n ids.
func (s *State) SkipIDs(n int32) []Record {
	highest := cloneMap(s, s.mu.highestIDs)
	for context, id := range highest {
		highest[context] = idAfter(id, n)
	}
	return highestIDsRecords(highest)
}

// gapRecords returns the record that leaves the gap which an import asks for, unless it is there.
// The gap is measured from the source's ids, so a repeated copy adds no second one.
func (s *State) gapRecords(c Change) []Record {
	if c.ID <= 0 || c.SourceMaxID <= 0 || s.HighestID(c.Subject) >= IDGapEnd(c.SourceMaxID) {
		return nil
	}
	highest := cloneMap(s, s.mu.highestIDs) // compaction keeps only one such record, so it has all contexts
	highest[contextOf(c.Subject)] = IDGapEnd(c.SourceMaxID)
	return highestIDsRecords(highest)
}

func highestIDsRecords(highest map[string]int32) []Record {
	return []Record{{Key: key{Type: keyNoop}.bytes(), Value: JSON(noopValue{highest})}}
}
