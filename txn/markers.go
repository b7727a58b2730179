package txn

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Log is a partition leader's view of one producer. Its methods say which marker to write next.
//
// A power failure can lose the end of a log, but nothing of the metadata. The transaction that is
// open in the log may then be any that the producer has run since the last sync. Its marker must
// have that transaction's outcome, and must come before any batch or marker of a later one. If each
// marker bumps the epoch, the log's epoch names the transaction. Otherwise each marker carries the
// revision of its decision, and the open transaction is the first one after the log's last marker.
//
// Take Guard first and Image second, and append with Guard. The image is then at least as new as
// the log, and the append fails if the log has changed.
type Log struct {
	Image      *metadata.Image // not older than the leadership
	ID         string          // transactional id
	At         metadata.TxnPartition
	ProducerID int64
	Guard      producer.TxnGuard
	// Forgotten says that the metadata has forgotten the open transaction. Only an Inquiry ends it.
	Forgotten bool
}

// Lost returns the outcome of the transaction that is open in the log, if that transaction has
// already completed and its outcome is certain. The caller writes the marker, and then calls Lost
// again.
func (l Log) Lost() (metadata.Decision, bool) {
	if l.Guard.First < 0 || l.Forgotten {
		return metadata.Decision{}, false
	}
	var lost metadata.Decision
	known, found := l.Guard.Ended != producer.EndedUnknown, false
	for _, d := range l.keptDecisions() {
		switch {
		case !d.Covers(l.ProducerID, l.Guard.Epoch) || known && d.Revision <= l.Guard.Ended || l.mayHaveExpiredProducer(d):
			continue
		case known:
			return d, d.Outcome != metadata.OutcomeMixed
		case found && d.Outcome != lost.Outcome:
			return metadata.Decision{}, false
		}
		lost, found = d, true
	}
	// The log's last marker names no decision, like the markers of older releases. The open
	// transaction is then assumed to be the current one if that is possible. Otherwise all
	// candidate decisions must have the same outcome.
	return lost, found && lost.Outcome != metadata.OutcomeMixed && !l.openTxnMayBeCurrent()
}

func (l Log) keptDecisions() []metadata.Decision {
	return metadata.LedgerOf(l.Image).Decisions(l.ID, l.At)
}

// forgetAfter is the default of producer.id.expiration.ms.
const forgetAfter = 24 * time.Hour

// mayHaveExpiredProducer reports whether the log may have forgotten the producer, and so the marker
// of d, before the current transaction began. A leader of an older release neither releases d nor
// calls Before.
func (l Log) mayHaveExpiredProducer(d metadata.Decision) bool {
	if l.Guard.Ended != 0 || !l.openTxnMayBeCurrent() {
		return false
	}
	t, _ := l.Image.Txn(l.ID)
	return t.StartedMillis-d.Millis >= forgetAfter.Milliseconds()
}

// openTxnMayBeCurrent reports whether the transaction that is open in the log may be the one that
// the metadata shows as ongoing or prepared.
func (l Log) openTxnMayBeCurrent() bool {
	t, ok := l.Image.Txn(l.ID)
	if ok && t.State == metadata.TxnOngoing {
		return t.Has(l.At) && isCurrentProducer(t, Producer{l.ProducerID, l.Guard.Epoch})
	}
	return l.openTxnIsPrepared()
}

// openTxnIsPrepared reports whether the transaction that is open in the log matches the one that
// the metadata shows as prepared.
func (l Log) openTxnIsPrepared() bool {
	t, ok := l.Image.Txn(l.ID)
	return ok && l.Guard.First >= 0 && t.State.Prepared() && t.Has(l.At) &&
		metadata.LedgerOf(l.Image).Prepared(t).Covers(l.ProducerID, l.Guard.Epoch)
}

// Continues reports whether a batch of the given producer epoch belongs to the transaction that is
// open in the log. If not, the leader verifies the transaction and then calls Log.Before.
func (l Log) Continues(epoch int16) bool {
	if l.Forgotten {
		return false
	}
	if l.Guard.First < 0 || l.Guard.Epoch != epoch || l.openTxnIsPrepared() {
		return false
	}
	_, lost := l.Lost()
	return !lost
}

// Before returns the decision whose marker must be written before a verified batch of the given
// epoch. After that write, verify again with a new guard.
//
// If the log has lost whole transactions of this epoch, the marker ends nothing. It records that
// the batch comes after them, so that Lost does not mistake the batch for part of them.
//
// Error: ErrBusy while the open transaction awaits its marker from the coordinator.
func (l Log) Before(epoch int16) (d metadata.Decision, write bool, err error) {
	if d, ok := l.Lost(); ok {
		return d, true, nil
	}
	if l.openTxnIsPrepared() || l.Forgotten {
		return d, false, ErrBusy
	}
	kept := l.keptDecisions()
	if l.Guard.First >= 0 || len(kept) == 0 {
		return d, false, nil
	}
	d = kept[len(kept)-1]
	behind := l.Guard.Epoch < epoch || l.Guard.Epoch == epoch && l.Guard.Ended < d.Revision
	return d, behind && d.Covers(l.ProducerID, epoch), nil
}

// Ending returns the marker of the prepared transaction t. First write the markers that Lost
// returns.
//
// It returns false if a transaction of an older epoch is open. The outcome of that one is unknown,
// so no marker may end it. The log has refused all batches of t, which therefore needs no marker.
func (l Log) Ending(t *metadata.Txn) (metadata.Decision, bool) {
	d := metadata.LedgerOf(l.Image).Prepared(t)
	if l.Guard.First < 0 {
		return d, true
	}
	if l.Forgotten { // it is a later one, so the log has the marker of t
		return d, false
	}
	// A transaction that is open with a higher epoch must end all the same (KAFKA-19999).
	d.Epoch = max(d.Epoch, l.Guard.Epoch)
	return d, l.Guard.Epoch >= d.FirstEpoch
}

// Has reports whether the producer's last marker in the log, at Guard.Marker, is the marker for d.
func (l Log) Has(d metadata.Decision) bool {
	g := l.Guard
	return g.First < 0 && g.Marker >= 0 && g.Epoch == d.Epoch && (d.Bumped || g.Ended == d.Revision)
}

// Marker returns the control batch for a decision.
func Marker(d metadata.Decision, coordinatorEpoch int32, nowMillis int64) batch.Batch {
	m := batch.Marker{
		ProducerID: d.ProducerID, ProducerEpoch: d.Epoch, Commit: d.Outcome == metadata.OutcomeCommit,
		CoordinatorEpoch: coordinatorEpoch, Timestamp: nowMillis,
	}
	if !d.Bumped {
		m.Decision = d.Revision
	}
	return batch.EndTxnMarker(m)
}
