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

// closely is how recently the copy must have been complete, without an interruption since. It is
// too short to change a topic's settings, have its log cleaned twice, and change them back.
const closely = 5 * time.Second

// onlyHidden reports whether the gaps among the collected batches are of that harmless kind.
func (f *Follower) onlyHidden(now time.Time, a *fetchedBatches, log LogState) bool {
	g, shape := &f.gaps, shapeOf(a.out, log.End)
	if a.owned || shape.thinned || !g.cleanup.Known || !g.earlier.Known {
		return false
	}
	since := f.source.completeAt
	follows := since.After(g.resumedAt) && now.Sub(since) < closely
	if !log.Compacted && !g.cleanup.Compacts && !g.earlier.Compacts {
		return follows || shape.skipped <= shape.txnBatches
	}
	return follows && (g.hasTxns || shape.txnBatches > 0) &&
		!f.mayHaveExpired(now, since, log) && now.Sub(since) < g.earlier.DeleteRetention
}

// gapShape describes the gaps among some batches.
type gapShape struct {
	skipped    int64 // the offsets that belong to no batch
	txnBatches int64 // the batches and markers of transactions
	thinned    bool  // a batch lacks some of its records, so a cleaner has been at work
}

// shapeOf examines the batches of p, which continue a log at the offset next.
func shapeOf(p []byte, next int64) (s gapShape) {
	eachBatch(p, func(b batch.Batch) bool {
		s.skipped += max(0, b.BaseOffset()-next)
		s.thinned = s.thinned || int64(b.RecordCount()) != b.NextOffset()-b.BaseOffset()
		if b.Transactional() {
			s.txnBatches++
		}
		next = b.NextOffset()
		return true
	})
	return s
}

// SkipsOffsets reports whether the records that were fetched at an offset lack whole batches.
func SkipsOffsets(records []byte, from int64) bool { return shapeOf(records, from).skipped > 0 }
