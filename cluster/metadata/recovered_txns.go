package metadata

// renewTxns gives every transactional id a new producer id, which fences its producer.
//
// A log may be several transactions ahead of the image, so the coordinator must not end what is open
// there. A decided transaction goes into the Ledger, from which a leader writes a marker only for
// that very transaction. An open one is forgotten.
func (im *Image) renewTxns() {
	for t := range im.Txns() {
		if t.State.Prepared() {
			im.ledger = im.ledger.addCompletedTxn(im, t)
		}
		_, _ = im.putTxn(t, Txn{ // it cannot fail
			ID: t.ID, ProducerID: im.takeProducerIDs(1), LastEpoch: -1, PreviousProducerID: -1, NextProducerID: -1,
			TimeoutMillis: t.TimeoutMillis, StartedMillis: -1, UpdatedMillis: t.UpdatedMillis,
		})
	}
}
