package txn

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// ProducerView is a partition leader's view of one producer: its state in the log, together with
// the metadata. Its methods determine which marker to write next.
//
// A power loss can destroy the end of a log, but no metadata. The transaction that is open in the
// log may then be any that the producer has run since the last sync. Its marker must have that
// transaction's outcome, and must come before any batch or marker of a later one. If each marker
// bumps the epoch, the producer epoch in the log identifies the transaction. Otherwise each marker
// carries the revision of its decision, and the open transaction is the first one after the log's
// last marker.
//
// Read Guard first and Image second, and pass Guard to the append. The image is then at least as
// new as the log, and the append fails if the log has changed.
type ProducerView struct {
	Image      *metadata.Image // at least as new as the current leader epoch
	ID         string          // transactional id
	At         metadata.TxnPartition
	ProducerID int64
	Guard      producer.TxnGuard
	// Orphaned means that the open transaction was lost in a metadata rollback. Only an
	// OutcomeRecovery may end it.
	Orphaned bool
}

// DecisionOfLostMarker returns the outcome of the transaction that is open in the log, if that
// transaction has already completed and its outcome is certain. The caller writes the marker, and
// then calls DecisionOfLostMarker again.
func (l ProducerView) DecisionOfLostMarker() (metadata.TxnDecision, bool) {
	if l.Guard.First < 0 || l.Orphaned {
		return metadata.TxnDecision{}, false
	}
	var lost metadata.TxnDecision
	known, found := l.Guard.LastDecision != producer.UnknownTxnDecisionID, false
	for _, d := range l.unsyncedOutcomes() {
		switch {
		case !d.CoversProducer(l.ProducerID, l.Guard.Epoch) || known && d.Revision <= l.Guard.LastDecision || l.mayHaveExpiredProducer(d):
			continue
		case known:
			return d, d.Outcome != metadata.TxnOutcomeMixed
		case found && d.Outcome != lost.Outcome:
			return metadata.TxnDecision{}, false
		}
		lost, found = d, true
	}
	// The log's last marker has no revision, as with the markers of older releases. The open
	// transaction is then assumed to be the current one if that is possible. Otherwise all
	// candidate decisions must have the same outcome.
	return lost, found && lost.Outcome != metadata.TxnOutcomeMixed && !l.openTxnMayBeCurrent()
}

func (l ProducerView) unsyncedOutcomes() []metadata.TxnDecision {
	return metadata.UnsyncedTxnsOf(l.Image).Decisions(l.ID, l.At)
}

// defaultProducerExpiration is the default of producer.id.expiration.ms.
const defaultProducerExpiration = 24 * time.Hour

// mayHaveExpiredProducer reports whether the log may have expired the producer's state, and with it
// the record of the marker for d, before the current transaction began. A leader of an older
// release neither releases d nor calls MarkerBeforeBatch.
func (l ProducerView) mayHaveExpiredProducer(d metadata.TxnDecision) bool {
	if l.Guard.LastDecision != 0 || !l.openTxnMayBeCurrent() {
		return false
	}
	t, _ := l.Image.Txn(l.ID)
	return t.StartedMillis-d.DecidedMillis >= defaultProducerExpiration.Milliseconds()
}

// openTxnMayBeCurrent reports whether the transaction that is open in the log may be the one that
// the metadata shows as ongoing or prepared.
func (l ProducerView) openTxnMayBeCurrent() bool {
	t, ok := l.Image.Txn(l.ID)
	if ok && t.State == metadata.TxnOngoing {
		return t.HasPartition(l.At) && isCurrentProducer(t, Producer{l.ProducerID, l.Guard.Epoch})
	}
	return l.openTxnIsPrepared()
}

// openTxnIsPrepared reports whether the transaction that is open in the log matches the one that
// the metadata shows as prepared.
func (l ProducerView) openTxnIsPrepared() bool {
	t, ok := l.Image.Txn(l.ID)
	return ok && l.Guard.First >= 0 && t.State.Prepared() && t.HasPartition(l.At) &&
		metadata.UnsyncedTxnsOf(l.Image).PreparedDecision(t).CoversProducer(l.ProducerID, l.Guard.Epoch)
}

// ContinuesOpenTxn reports whether a batch of the given producer epoch belongs to the transaction
// that is open in the log. If not, the leader verifies the transaction and then calls
// MarkerBeforeBatch.
func (l ProducerView) ContinuesOpenTxn(epoch int16) bool {
	if l.Orphaned {
		return false
	}
	if l.Guard.First < 0 || l.Guard.Epoch != epoch || l.openTxnIsPrepared() {
		return false
	}
	_, lost := l.DecisionOfLostMarker()
	return !lost
}

// MarkerBeforeBatch returns the decision whose marker must be written before a verified batch of
// the given epoch. After that write, verify again with a new guard.
//
// If the log has lost entire transactions of this epoch, the marker ends no open transaction. It
// records that the batch comes after the lost ones, so that DecisionOfLostMarker does not mistake
// the batch for part of them.
//
// Error: ErrConcurrentTransactions while the open transaction awaits its marker from the
// coordinator.
func (l ProducerView) MarkerBeforeBatch(epoch int16) (d metadata.TxnDecision, write bool, err error) {
	if d, ok := l.DecisionOfLostMarker(); ok {
		return d, true, nil
	}
	if l.openTxnIsPrepared() || l.Orphaned {
		return d, false, ErrConcurrentTransactions
	}
	unsynced := l.unsyncedOutcomes()
	if l.Guard.First >= 0 || len(unsynced) == 0 {
		return d, false, nil
	}
	d = unsynced[len(unsynced)-1]
	behind := l.Guard.Epoch < epoch || l.Guard.Epoch == epoch && l.Guard.LastDecision < d.Revision
	return d, behind && d.CoversProducer(l.ProducerID, epoch), nil
}

// PreparedTxnMarker returns the marker of the prepared transaction t. First write the markers that
// DecisionOfLostMarker returns.
//
// It returns false if a transaction of an older epoch is open. The outcome of that transaction is
// unknown, so no marker may end it. The log has rejected all batches of t, which therefore needs no
// marker.
func (l ProducerView) PreparedTxnMarker(t *metadata.Txn) (metadata.TxnDecision, bool) {
	d := metadata.UnsyncedTxnsOf(l.Image).PreparedDecision(t)
	if l.Guard.First < 0 {
		return d, true
	}
	if l.Orphaned { // the orphaned transaction is a later one, so the log has the marker of t
		return d, false
	}
	// The marker must also end a transaction that is open with a higher epoch (KAFKA-19999).
	d.Epoch = max(d.Epoch, l.Guard.Epoch)
	return d, l.Guard.Epoch >= d.FirstEpoch
}

// HasMarker reports whether the producer's last marker in the log, at Guard.Marker, is the marker for d.
func (l ProducerView) HasMarker(d metadata.TxnDecision) bool {
	g := l.Guard
	return g.First < 0 && g.Marker >= 0 && g.Epoch == d.Epoch && (d.EpochBumped || g.LastDecision == d.Revision)
}

// MarkerBatch returns the control batch for a decision.
func MarkerBatch(d metadata.TxnDecision, coordinatorEpoch int32, nowMillis int64) batch.Batch {
	m := batch.TxnMarker{
		ProducerID: d.ProducerID, ProducerEpoch: d.Epoch, Commit: d.Outcome == metadata.TxnOutcomeCommit,
		CoordinatorEpoch: coordinatorEpoch, Timestamp: nowMillis,
	}
	if !d.EpochBumped {
		m.Decision = d.Revision
	}
	return batch.EndTxnMarker(m)
}
