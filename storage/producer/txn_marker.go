package producer

import (
	"cmp"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// Marker is a decoded commit or abort record with its offset.
type Marker struct {
	ProducerID       int64
	Epoch            int16
	Commit           bool
	CoordinatorEpoch int32
	LeaderEpoch      int32
	Offset           int64
	Timestamp        int64
	Decision         uint64 // see batch.TxnMarker
}

// ParseMarker reads a commit or abort marker that already has its offset. It returns false for any
// other batch, including a marker that compaction has emptied.
func ParseMarker(b batch.Batch) (Marker, bool) {
	kind, epoch, _ := batch.ParseControl(b) // a corrupt control batch ends no transaction
	if !kind.EndsTxn() || !b.Transactional() || b.ProducerID() < 0 {
		return Marker{}, false
	}
	return Marker{
		ProducerID: b.ProducerID(), Epoch: b.ProducerEpoch(), Commit: kind == batch.ControlCommit,
		CoordinatorEpoch: epoch, Offset: b.BaseOffset(), Timestamp: b.MaxTimestamp(), Decision: batch.MarkerDecision(b),
		LeaderEpoch: b.LeaderEpoch(),
	}, true
}

// Replay applies any batch of a log: data, a transaction marker, or another control batch, which it
// ignores.
func (ps *State) Replay(b batch.Batch, nowMs int64) {
	if !b.Control() {
		ps.ApplyBatch(b, nowMs)
	} else if m, ok := ParseMarker(b); ok {
		ps.ApplyMarker(m, nowMs)
	}
}

// CheckMarker returns an *EpochError or a *CoordinatorEpochError for a fenced marker. It accepts a marker for a finished
// transaction, because the coordinator retries until it gets a response (KAFKA-19999).
func (ps *State) CheckMarker(m Marker) error {
	p := ps.current(m.ProducerID)
	if p == nil {
		return nil
	}
	if m.Epoch < p.epoch {
		return &EpochError{p.id, m.Epoch, p.epoch}
	}
	if m.CoordinatorEpoch < p.coordinatorEpoch {
		return &CoordinatorEpochError{p.id, m.CoordinatorEpoch, p.coordinatorEpoch}
	}
	return nil
}

// AbortedTxnEntry returns the transaction index entry for m, if m aborts an open transaction. Call it before ApplyMarker.
func (ps *State) AbortedTxnEntry(m Marker) (files.TxnIndexEntry, bool) {
	p := ps.byID[m.ProducerID]
	if m.Commit || p == nil || p.txnFirst < 0 {
		return files.TxnIndexEntry{}, false
	}
	return files.TxnIndexEntry{
		ProducerID: m.ProducerID, First: p.txnFirst, Last: m.Offset,
		Stable: ps.Txns.stableAfter(m.ProducerID, m.Offset),
	}, true
}

// ApplyMarker ends the producer's transaction. The result first is the transaction's first offset,
// or -1 if no transaction was open.
func (ps *State) ApplyMarker(m Marker, nowMs int64) (first int64) {
	ps.noteOffsets(m.Offset, m.Offset)
	ps.noteLeaderEpoch(m.LeaderEpoch)
	if p := ps.byID[m.ProducerID]; m.ProducerID == ResetProducerID && (p == nil || p.txnFirst < 0) {
		ps.dropProducers()
		return -1
	}
	p := ps.getOrCreate(m.ProducerID, m.Epoch, nowMs)
	p.coordinatorEpoch = max(p.coordinatorEpoch, m.CoordinatorEpoch)
	p.timestamp, p.lastWrite, p.marker, p.offset = m.Timestamp, nowMs, m.Offset, m.Offset
	p.lastDecision = cmp.Or(m.Decision, UnknownTxnDecisionID)
	first, p.txnFirst = p.txnFirst, -1
	if first < 0 {
		return -1
	}
	ps.Txns.end(m.ProducerID, doneTxn{first, m.Offset})
	return first
}
