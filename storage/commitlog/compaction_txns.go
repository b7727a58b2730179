package commitlog

import (
	"cmp"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// txnTracker follows a log's transactions to find aborted records and obsolete markers (Kafka:
// CleanedTransactionMetadata). All are decided, because compaction stops at the last stable offset.
type txnTracker struct {
	aborted   []files.TxnIndexEntry     // aborted transactions that begin later in the log, by first offset
	open      map[int64]*openAbortedTxn // by producer: aborted transactions that began and whose marker did not come yet
	committed map[int64]bool            // producers with committed records since their last marker
}

type openAbortedTxn struct {
	entry   files.TxnIndexEntry
	batches bool // a batch of the transaction was seen, even an emptied one
}

func newTxnTracker(aborted []files.TxnIndexEntry) *txnTracker {
	all := slices.Clone(aborted)
	slices.SortStableFunc(all, func(a, b files.TxnIndexEntry) int { return cmp.Compare(a.First, b.First) })
	return &txnTracker{aborted: all, open: map[int64]*openAbortedTxn{}, committed: map[int64]bool{}}
}

// read processes the next batch. aborted means that the batch belongs to an aborted transaction.
// txnEmpty means that it is a marker whose transaction has no batches left. entry is the
// transaction index entry to keep for an abort marker.
func (t *txnTracker) read(b batch.Batch) (aborted, txnEmpty bool, entry *files.TxnIndexEntry) {
	for len(t.aborted) > 0 && t.aborted[0].First <= b.LastOffset() {
		if e := t.aborted[0]; e.Last >= b.BaseOffset() { // skip transactions that ended earlier
			t.open[e.ProducerID] = &openAbortedTxn{entry: e}
		}
		t.aborted = t.aborted[1:]
	}
	id := b.ProducerID()
	switch {
	case b.Control():
		txnEmpty, entry = t.readMarker(b)
		return false, txnEmpty, entry
	case !b.Transactional():
		return false, false, nil
	}
	if a := t.open[id]; a != nil {
		a.batches = true
		return true, false, nil
	}
	t.committed[id] = true
	return false, false, nil
}

func (t *txnTracker) readMarker(b batch.Batch) (txnEmpty bool, entry *files.TxnIndexEntry) {
	m, ok := producer.ParseMarker(b)
	if !ok || m.ProducerID == producer.ResetProducerID && t.open[m.ProducerID] == nil {
		return false, nil // keep this marker: it ends no transaction, or belongs to producer.ResetProducerID
	}
	if m.Commit {
		txnEmpty = !t.committed[m.ProducerID]
		delete(t.committed, m.ProducerID)
		return txnEmpty, nil
	}
	a := t.open[m.ProducerID]
	delete(t.open, m.ProducerID)
	if a == nil {
		return true, nil
	}
	// The transaction index entry stays as long as its marker does: a reader may have fetched the
	// aborted records before their removal.
	return !a.batches, &a.entry
}
