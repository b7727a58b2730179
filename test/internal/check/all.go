package check

import "slices"

// All runs the strictest checks. It is for topics that delete nothing, and for faults that must
// lose nothing, even with acks=1. It requires History.Final.
func All(h History) []Anomaly {
	never := func(Write) bool { return false }
	return slices.Concat(Durability(h, DurabilityOptions{MayLose: never}), Order(h), IllegalAnomalies(Transactions(h)), offsetGaps(h))
}

// offsetGaps finds unused offsets. It skips partitions with transactions, whose markers and aborted
// records are not in Final.
func offsetGaps(h History) []Anomaly {
	transactional := map[Partition]bool{}
	for _, w := range h.Writes {
		if w.Txn != 0 {
			transactional[w.Partition] = true
		}
	}
	var r report
	for _, p := range partitionsOf(h.Final) {
		next := int64(0)
		for _, e := range h.Final[p] {
			if e.Offset != next && !transactional[p] {
				r.add(AnomalyOffsetGap, p, "offset %d follows %d", e.Offset, next-1)
			}
			next = e.Offset + 1
		}
	}
	return r
}
