package producer

import "math"

// TxnGuard is a producer's transaction state in a log at one moment. A broker takes it before it asks the coordinator and
// passes it to the append. If the state has changed, the response may concern another transaction and is not used
// (KIP-890, VerificationGuard).
type TxnGuard struct {
	Epoch  int16 // newest epoch of the producer, -1 when it is unknown here
	First  int64 // first offset of the producer's open transaction, -1 for none
	Marker int64 // offset of the producer's last marker, -1 for none since the log was opened
	// LastDecision identifies the coordinator's commit or abort decision (batch.TxnMarker.Decision)
	// in the producer's last marker with the producer epoch Epoch. It is 0 if the log has had no
	// such marker, and UnknownTxnDecisionID if the id is not known. If a transaction is open, it
	// began after that decision. The value is derived from the log, and snapshots store it.
	LastDecision uint64
}

// UnknownTxnDecisionID is the value of TxnGuard.LastDecision if the last marker has no decision id,
// or if the log may have lost that marker.
const UnknownTxnDecisionID = math.MaxUint64

// TxnGuard returns the current transaction state of a producer.
func (ps *State) TxnGuard(producerID int64) TxnGuard {
	p := ps.current(producerID)
	if p == nil {
		return TxnGuard{Epoch: -1, First: -1, Marker: -1}
	}
	return TxnGuard{Epoch: p.epoch, First: p.txnFirst, Marker: p.marker, LastDecision: p.lastDecision}
}

// CheckTxnNotEnded returns a *TxnChangedError if a transaction of the producer has ended since g
// was taken.
func (ps *State) CheckTxnNotEnded(producerID int64, g TxnGuard) error {
	if ps.TxnGuard(producerID).Marker != g.Marker {
		return &TxnChangedError{producerID}
	}
	return nil
}

// CheckTxnUnchanged returns a *TxnChangedError if a transaction of the producer has started or
// ended since g was taken.
func (ps *State) CheckTxnUnchanged(producerID int64, g TxnGuard) error {
	if ps.TxnGuard(producerID).First != g.First {
		return &TxnChangedError{producerID}
	}
	return ps.CheckTxnNotEnded(producerID, g)
}
