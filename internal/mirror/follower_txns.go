package mirror

import (
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// A gap may have contained the marker of a transaction that is open in the local log. The outcome
// of that transaction is then unknown, and the producer's next marker or the end of mirroring would
// assign it an arbitrary one. Such a gap is therefore not appended, and the partition fails
// instead.
//
// Failing at every gap would make it impossible to mirror a compacted topic with transactions,
// because a response often ends inside a transaction. However, the log cleaner removes a marker
// only delete.retention.ms after it has removed the last batch of the transaction. The gap
// therefore did not contain the marker if the source had such a batch less than that time ago, if
// it still has one, or if the transaction is still open there.

// OpenTxn is a transaction that has records in a log, and no marker yet.
type OpenTxn struct {
	ProducerID int64
	First      int64 // the offset of the transaction's first batch
}

// fetchedTxnBatch records when the source last sent a batch of a producer's transaction.
type fetchedTxnBatch struct {
	offset      int64
	at          time.Time
	sourceEpoch int32 // another leader may have compacted the batch long before
}

// noteTxnBatches remembers the batches of the transactions that p leaves open.
func (f *Follower) noteTxnBatches(now time.Time, p []byte) {
	g := &f.gaps
	eachBatch(p, func(b batch.Batch) bool {
		g.hasTxns = g.hasTxns || b.Transactional()
		switch {
		case b.Control():
			delete(g.txnBatches, b.ProducerID())
		case b.Transactional():
			g.txnBatches[b.ProducerID()] = fetchedTxnBatch{b.BaseOffset(), now, f.sourceEpoch}
		}
		return true
	})
}

// checkOpenTxns returns the check that must pass before p, which has a gap, is appended; nil if
// none is needed.
func (f *Follower) checkOpenTxns(now time.Time, p []byte, trimmed bool, log LogState, local LocalLog,
) (*OpenTxnCheck, error) {
	open, err := local.OpenTxns()
	if err != nil || len(open) == 0 {
		return nil, err
	}
	c := &OpenTxnCheck{log: log, first: log.End}
	mayHaveExpired := f.mayHaveExpired(now, f.writtenAfter(local), log)
	for _, t := range open {
		c.first = min(c.first, t.First)
		sent, ok := f.gaps.txnBatches[t.ProducerID]
		recent := ok && sent.offset >= t.First && sent.offset < log.End && sent.sourceEpoch == f.sourceEpoch &&
			!f.mayHaveExpired(now, sent.at, log)
		switch gap, emptied := beforeMarker(p, log.End, t.ProducerID); {
		case emptied:
			c.lost = &t
		case gap && (trimmed || mayHaveExpired && !recent):
			c.uncertain = append(c.uncertain, t)
		}
	}
	if c.lost == nil && len(c.uncertain) == 0 {
		return nil, nil
	}
	return c, nil
}

// beforeMarker examines the batches of p, which continue a log at the offset next, up to a
// producer's first marker. gap indicates that a batch is missing in that range. A marker is always
// a separate batch, so records that are missing within a batch do not count. emptied indicates that
// the log cleaner has left only the header of the marker.
func beforeMarker(p []byte, next, producerID int64) (gap, emptied bool) {
	eachBatch(p, func(b batch.Batch) bool {
		gap = gap || b.BaseOffset() > next || b.IsGapFiller() && b.ProducerID() < 0
		next = b.NextOffset()
		isMarker := b.Control() && b.ProducerID() == producerID
		emptied = isMarker && b.RecordCount() == 0
		return !isMarker
	})
	return gap, emptied
}

// OpenTxnCheck finds out whether a gap may have held the marker of an open transaction.
type OpenTxnCheck struct {
	log       LogState
	first     int64     // the first offset of the oldest open transaction
	uncertain []OpenTxn // the transactions about which the source must be asked
	lost      *OpenTxn  // one whose marker is known to be gone
}

// Run asks the source, and returns the failure of the partition, or nil if the gap may be appended.
// After an error the gap must be fetched again.
func (c *OpenTxnCheck) Run(local LocalLog, source SourceLog) (*Failure, error) {
	if c.lost != nil {
		return c.failure(*c.lost, local), nil
	}
	stillOpen := source.OpenTxns()
	for _, t := range c.uncertain {
		if slices.Contains(stillOpen, t) {
			continue
		}
		found, err := c.sourceHasBatchOf(t, source)
		if err != nil {
			return nil, err
		}
		if !found {
			return c.failure(t, local), nil
		}
	}
	return nil, nil
}

// sourceHasBatchOf reports whether the source still has one of the batches that the local log has
// of a transaction.
func (c *OpenTxnCheck) sourceHasBatchOf(t OpenTxn, source SourceLog) (found bool, err error) {
	for from := t.First; from < c.log.End && !found; {
		page, err := source.Read(from, false)
		if err != nil {
			return false, err
		}
		from, err = page.walk(from, func(b batch.Batch) error {
			found = found || b.BaseOffset() < c.log.End && b.ProducerID() == t.ProducerID && b.Transactional()
			return nil
		})
		if err != nil {
			return false, err
		}
	}
	return found, nil
}

func (c *OpenTxnCheck) failure(t OpenTxn, local LocalLog) *Failure {
	at := c.first
	if at < c.log.Start || c.truncationReopens(local) {
		at = c.log.Start
	}
	return diverged(at, c.log, "the source removed records after offset %d before they were copied, and the "+
		"marker of the transaction that producer %d began at offset %d may be among them, so it is unknown "+
		"whether that transaction was committed or aborted", c.log.End-1, t.ProducerID, t.First).Failure
}

var errMarkerFound = errors.New("the batch is a marker")

// truncationReopens reports whether truncating the open transactions may also remove the marker of
// an earlier transaction, which the source may no longer have either.
func (c *OpenTxnCheck) truncationReopens(local LocalLog) bool {
	for from := c.first; from < c.log.End; {
		page, err := local.Read(from, false)
		if err == nil {
			from, err = page.walk(from, func(b batch.Batch) error {
				if b.Control() {
					return errMarkerFound
				}
				return nil
			})
		}
		if err != nil {
			return true
		}
	}
	return false
}
