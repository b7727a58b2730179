package producer

// TxnGuard is how far a producer's transactions have come in a log. Whoever asks the transaction coordinator about a
// producer takes the guard first and appends with it afterwards: if the log went on meanwhile, a marker was written or a
// transaction was begun, the answer is about another transaction and must not be used (KIP-890, VerificationGuard).
type TxnGuard struct {
	Epoch  int16 // newest epoch of the producer, -1 when it is not known here
	First  int64 // first offset of its open transaction, -1 for none
	Marker int64 // offset of its last marker, -1 for none since the log was opened
}

func (ps *State) Guard(producerID int64) TxnGuard {
	p := ps.byID[producerID]
	if p == nil {
		return TxnGuard{Epoch: -1, First: -1, Marker: -1}
	}
	return TxnGuard{Epoch: p.epoch, First: p.txnFirst, Marker: p.marker}
}

// CheckNotEnded tells whether a transaction of the producer has ended since.
func (ps *State) CheckNotEnded(producerID int64, g TxnGuard) error {
	if ps.Guard(producerID).Marker != g.Marker {
		return &TxnChangedError{producerID}
	}
	return nil
}

// CheckUnchanged tells whether a transaction of the producer has ended or begun since.
func (ps *State) CheckUnchanged(producerID int64, g TxnGuard) error {
	if ps.Guard(producerID).First != g.First {
		return &TxnChangedError{producerID}
	}
	return ps.CheckNotEnded(producerID, g)
}
