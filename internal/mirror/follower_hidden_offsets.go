package mirror

import (
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// Some sources use offsets for batches that no consumer gets: Redpanda begins each transaction with
// one. If those gaps made a partition suspect, every transaction would have it read again. So a gap
// between whole batches is no suspicion if the source's cleaner cannot have made it:
//
//   - The source did not compact the topic before or after the gap. As it may have in between, the
//     copy must also have been following closely, or transactions must account for the offsets.
//   - The source compacts the topic, and it has transactions. The copy was following closely, and
//     the offsets are younger than delete.retention.ms was before and after them.

// inSyncWindow is how recently the copy must have been complete, without an interruption since. It is
// too short to change a topic's settings, have its log cleaned twice, and change them back.
const inSyncWindow = 5 * time.Second

// onlyHiddenOffsets reports whether the gaps among the collected batches are of that harmless kind.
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
	compacted  bool  // a batch lacks some of its records, so a cleaner has been at work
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

// SkipsOffsets reports whether the records that were fetched at an offset lack whole batches.
func SkipsOffsets(records []byte, from int64) bool { return summarizeGaps(records, from).skipped > 0 }
