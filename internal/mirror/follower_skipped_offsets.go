package mirror

import (
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// Some sources use offsets for batches that no consumer receives: Redpanda begins each transaction
// with such a batch. If those gaps triggered a key comparison, every transaction would cause the
// partition to be read again. A gap between whole batches is therefore ignored if the source's log
// cleaner cannot have caused it, which is true in two cases:
//
//   - The source did not compact the topic before or after the gap. Because it may have done so in
//     between, the mirror must also have been in sync, or transactions must account for the
//     offsets.
//   - The source compacts the topic, and the topic has transactions. The mirror was in sync, and
//     the offsets are younger than the value of delete.retention.ms both before and after the gap.

// inSyncWindow is how recently the mirror must have been caught up, without an interruption since,
// to count as in sync. It is too short for anyone to change a topic's settings, have its log
// cleaned twice, and change them back.
const inSyncWindow = 5 * time.Second

// onlyHiddenOffsets reports whether the gaps among the collected batches are only offsets that the
// source hides from consumers.
func (f *Follower) onlyHiddenOffsets(now time.Time, a *fetchedBatches, log LogState) bool {
	g, shape := &f.gaps, summarizeGaps(a.out, log.End)
	if a.owned || shape.compacted || !g.cleanup.Known || !g.prevCleanup.Known {
		return false
	}
	since := f.source.completeAt
	follows := since.After(g.resumedAt) && now.Sub(since) < inSyncWindow
	if !log.Compacted && !g.cleanup.Compacts && !g.prevCleanup.Compacts {
		return follows || shape.skipped <= shape.txnBatches
	}
	return follows && (g.hasTxns || shape.txnBatches > 0) &&
		!f.mayHaveExpired(now, since, log) && now.Sub(since) < g.prevCleanup.DeleteRetention
}

// gapSummary describes the gaps among some batches.
type gapSummary struct {
	skipped    int64 // the offsets that belong to no batch
	txnBatches int64 // the batches and markers of transactions
	compacted  bool  // a batch is missing some of its records, so the log cleaner has run
}

// summarizeGaps examines the batches of p, which continue a log at the offset next.
func summarizeGaps(p []byte, next int64) (s gapSummary) {
	eachBatch(p, func(b batch.Batch) bool {
		s.skipped += max(0, b.BaseOffset()-next)
		s.compacted = s.compacted || int64(b.RecordCount()) != b.NextOffset()-b.BaseOffset()
		if b.Transactional() {
			s.txnBatches++
		}
		next = b.NextOffset()
		return true
	})
	return s
}

// SkipsOffsets reports whether whole batches are missing from the records that were fetched at an
// offset.
func SkipsOffsets(records []byte, from int64) bool { return summarizeGaps(records, from).skipped > 0 }
