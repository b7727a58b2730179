package state

import "math"

// SchemaIDGap is the number of schema ids that are skipped above the ids that come from another
// registry through an import, a mirror or a restore. That registry may assign those ids, or may
// already have, and a record identifies its schema only by the id.
const SchemaIDGap = 10_000

// LastSkippedSchemaID returns the last id that is skipped above another registry's highest id.
func LastSkippedSchemaID(highest int32) int32 { return idAfter(highest, SchemaIDGap) }

func idAfter(id, n int32) int32 { return int32(min(int64(id)+int64(n), math.MaxInt32)) }

// SkipIDs returns the record that makes each known context skip its next n ids.
func (s *State) SkipIDs(n int32) []Record {
	highest := cloneMap(s, s.mu.highestIDs)
	for context, id := range highest {
		highest[context] = idAfter(id, n)
	}
	return highestIDsRecords(highest)
}

// gapRecords returns the record that creates the id gap which an import requests, unless the gap
// already exists. The gap is measured from the source's ids, so a repeated import does not add a
// second one.
func (s *State) gapRecords(c Change) []Record {
	if c.ID <= 0 || c.SourceMaxID <= 0 || s.HighestID(c.Subject) >= LastSkippedSchemaID(c.SourceMaxID) {
		return nil
	}
	highest := cloneMap(s, s.mu.highestIDs) // compaction keeps only one such record, so include all contexts
	highest[contextOf(c.Subject)] = LastSkippedSchemaID(c.SourceMaxID)
	return highestIDsRecords(highest)
}

func highestIDsRecords(highest map[string]int32) []Record {
	return []Record{{Key: key{Type: keyNoop}.bytes(), Value: EncodeJSON(noopValue{highest})}}
}
