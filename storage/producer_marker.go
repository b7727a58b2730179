package storage

import (
	"github.com/karstlog/karst/internal/mutant"
	"github.com/karstlog/karst/protocol/batch"
)

// marker is the end of a transaction: the decoded control record and where it stands.
type marker struct {
	producerID       int64
	epoch            int16
	commit           bool
	coordinatorEpoch int32
	offset           int64
	timestamp        int64
}

// parseMarker reads a commit or abort marker whose offset is stamped.
func parseMarker(b batch.Batch) (marker, bool) {
	if !b.Control() || !b.Transactional() || b.ProducerID() < 0 {
		return marker{}, false
	}
	kind, epoch, err := batch.ParseControl(b)
	if err != nil || kind != batch.ControlAbort && kind != batch.ControlCommit {
		return marker{}, false
	}
	return marker{
		producerID: b.ProducerID(), epoch: b.ProducerEpoch(), commit: kind == batch.ControlCommit,
		coordinatorEpoch: epoch, offset: b.BaseOffset(), timestamp: b.MaxTimestamp(),
	}, true
}

// checkMarker decides whether the log takes a marker. A marker for a transaction that is finished already is taken: the
// coordinator repeats it until it has an answer (KAFKA-19999).
func (ps *producers) checkMarker(m marker) error {
	p := ps.byID[m.producerID]
	if p == nil {
		return nil
	}
	if m.epoch < p.epoch {
		return &ProducerEpochError{p.id, m.epoch, p.epoch}
	}
	if mutant.On(14) && p.txnFirst < 0 { // a repeated marker is refused
		return &TxnStateError{p.id, "marker without a transaction"}
	}
	if m.coordinatorEpoch < p.coordinatorEpoch {
		return &CoordinatorEpochError{p.id, m.coordinatorEpoch, p.coordinatorEpoch}
	}
	return nil
}

// aborts returns the transaction index entry for m, if m aborts an open transaction. Call it before applyMarker.
func (ps *producers) aborts(m marker) (abortedEntry, bool) {
	p := ps.byID[m.producerID]
	if m.commit || p == nil || p.txnFirst < 0 {
		return abortedEntry{}, false
	}
	return abortedEntry{m.producerID, p.txnFirst, m.offset, ps.txns.stableAfter(m.producerID, m.offset)}, true
}

// applyMarker ends the producer's transaction. first is where it began, -1 when none was open.
func (ps *producers) applyMarker(m marker, nowMs int64) (first int64) {
	p := ps.get(m.producerID, m.epoch, nowMs)
	p.coordinatorEpoch = max(p.coordinatorEpoch, m.coordinatorEpoch)
	p.timestamp, p.touched, p.marker = m.timestamp, nowMs, m.offset
	first, p.txnFirst = p.txnFirst, -1
	if first < 0 {
		return -1
	}
	ps.txns.end(m.producerID, doneTxn{first, m.offset})
	return first
}
