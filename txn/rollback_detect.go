package txn

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/producer"
)

// This file detects transaction state that was lost in a metadata rollback. A follower can receive
// a batch or a marker before it receives the entry of the metadata log that caused it. If all disks
// are then restored from snapshots, no broker may have that entry. A broker detects this at
// startup, by comparing its logs with current metadata. After a crash or a power loss it finds
// nothing, because each entry was synced on a majority before any log was written.

// IsAheadOfMetadata reports whether the log has a producer epoch or a revision that the metadata
// has not reached.
func (l ProducerView) IsAheadOfMetadata() bool {
	t, ok := l.Image.Txn(l.ID)
	return ok && (l.Guard.Epoch > t.Epoch || l.Guard.Epoch == t.Epoch && lastRevision(l.Guard) > t.Revision)
}

// DetectOrphanedTxn reports whether the metadata has no record that the log's open transaction
// began, although the partition's leader verified that transaction. A transaction that is only
// missing its marker is not orphaned. inSync means that the log has the markers of all outcomes
// that the metadata has released. writtenMillis is the timestamp of the producer's last record.
func (l ProducerView) DetectOrphanedTxn(inSync bool, writtenMillis int64) bool {
	t, ok := l.Image.Txn(l.ID)
	g, unsynced := l.Guard, l.unsyncedOutcomes()
	unmarked := func(d metadata.TxnDecision) bool {
		return d.CoversProducer(l.ProducerID, g.Epoch) && d.Revision > lastRevision(g)
	}
	switch {
	case g.First < 0:
		return false
	case !ok: // the first transaction of a new transactional id
		return inSync && g.Epoch == 0 && g.LastDecision == 0
	case l.IsAheadOfMetadata():
		return true
	case g.Epoch < t.Epoch || slices.ContainsFunc(unsynced, unmarked):
		return false
	case l.openTxnMayBeCurrent():
		return lastRevision(g) == t.Revision
	case t.State == metadata.TxnEmpty || t.Version == 2 || t.HasPartition(l.At):
		return true
	case len(unsynced) > 0 && unsynced[len(unsynced)-1].Revision == g.LastDecision:
		return true
	}
	return inSync && g.LastDecision != producer.UnknownTxnDecisionID && (len(t.Partitions) > 0 || writtenMillis > t.UpdatedMillis)
}

// HighestUsedEpoch returns the highest epoch that must not be given to a new producer. An epoch
// that has only appeared in a marker which bumped it is still free.
func (l ProducerView) HighestUsedEpoch(lastSequence int32) int16 {
	if lastSequence < 0 && l.Guard.First < 0 && lastRevision(l.Guard) == 0 {
		return l.Guard.Epoch - 1
	}
	return l.Guard.Epoch
}

// NewOutcomeRecoveryForOngoingTxn starts the recovery of a transaction that is ongoing in the
// metadata, but has ended in a log.
func NewOutcomeRecoveryForOngoingTxn(t *metadata.Txn) OutcomeRecovery {
	q := OutcomeRecovery{Producer: Producer{t.ProducerID, t.Epoch}}
	if t.Version != 2 {
		q.AfterRevision, q.KnownRevision, q.txnPartitions = t.Revision, t.Revision, t.Partitions
	}
	return q
}

// RolledBackTransactionalID is a transactional id whose state in partition logs is newer than its
// state in the metadata.
type RolledBackTransactionalID struct {
	Txn           *metadata.Txn // the id's state when the rollback was detected
	LastUsedEpoch int16         // see ProducerView.HighestUsedEpoch
	Commit        bool          // Txn is ongoing, and a marker shows that it was committed
}

// SkipUsedEpochs decides on the next step that advances a rolled-back transactional id, whose
// current state is t, beyond the epochs that the logs have used. It exhausts the remaining epochs
// too, so the next producer gets a new producer id.
func (r StateMachine) SkipUsedEpochs(t *metadata.Txn, o RolledBackTransactionalID, nowMillis int64) Decision {
	switch {
	case t == nil || t.ProducerID != o.Txn.ProducerID || t.Epoch > o.LastUsedEpoch:
		return Decision{}
	case t.State.Prepared():
		return Decision{Wait: true}
	case t.State == metadata.TxnOngoing:
		return Decision{Command: metadata.PrepareTxn{
			ID: t.ID, Revision: t.Revision, Commit: o.Commit && t.Revision == o.Txn.Revision, Epoch: t.Epoch + 1,
			LastEpoch: -1, NextProducerID: -1, NowMillis: nowMillis,
		}}
	case t.Epoch >= r.maxEpoch():
		return Decision{}
	}
	return Decision{Command: metadata.InitTxn{
		ID: t.ID, Revision: t.Revision, ProducerID: t.ProducerID, Epoch: r.maxEpoch(), LastEpoch: -1,
		PreviousProducerID: -1, TimeoutMillis: t.TimeoutMillis, NowMillis: nowMillis,
	}}
}
