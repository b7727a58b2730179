package metadata

// fenceAllTxns gives every transactional id a new producer id, which fences its producer.
//
// A log may be several transactions ahead of the image, so the coordinator must not end what is open
// there. What the image knows of an unfinished transaction goes into the Ledger, where the leaders of
// its partitions find it.
func (im *Image) fenceAllTxns() {
	for t := range im.Txns() {
		if t.State == TxnOngoing {
			k := im.unsynced.get(t.ID)
			k.prepared = t.decision(t.Epoch)
			k.prepared.Outcome, k.prepared.DecidedMillis = OutcomeMixed, -1
			im.unsynced = im.unsynced.put(k)
		}
		if t.isOngoingOrPrepared() {
			im.unsynced = im.unsynced.addCompletedTxn(im, t)
		}
		_, _ = im.putTxn(t, Txn{ // it cannot fail
			ID: t.ID, ProducerID: im.takeProducerIDs(1), LastEpoch: -1, PreviousProducerID: -1, NextProducerID: -1,
			TimeoutMillis: t.TimeoutMillis, StartedMillis: -1, UpdatedMillis: t.UpdatedMillis,
		})
	}
}

// Undecided reports whether d stands for a transaction that was ongoing in recovered metadata.
// Revision is then the one at which it began. No release writes a marker for OutcomeMixed.
func (d TxnDecision) Undecided() bool { return d.Outcome == OutcomeMixed && d.DecidedMillis < 0 }
