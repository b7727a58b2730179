package txn

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/producer"
)

// A follower can get a batch or a marker before it gets the entry of the metadata log that has led
// to it. If all disks are restored from snapshots, that entry may be nowhere. A starting broker finds
// this by comparing its logs with current metadata. After a kill or a power cut it finds nothing,
// because each entry was synced on a majority before a log was written.

// IsAhead reports whether the log has a producer epoch or a decision that the metadata has not
// reached.
func (l Log) IsAhead() bool {
	t, ok := l.Image.Txn(l.ID)
	return ok && (l.Guard.Epoch > t.Epoch || l.Guard.Epoch == t.Epoch && lastRevision(l.Guard) > t.Revision)
}

// NeverBegan reports whether the metadata lacks the beginning of the transaction that is open in the
// log, given that its leader has verified it. A transaction that only lacks its marker is not meant.
// inSync says that the log has all markers which the metadata no longer keeps.
func (l Log) NeverBegan(inSync bool, writtenMillis int64) bool {
	t, ok := l.Image.Txn(l.ID)
	g, kept := l.Guard, l.keptDecisions()
	unmarked := func(d metadata.Decision) bool { return d.Covers(l.ProducerID, g.Epoch) && d.Revision > lastRevision(g) }
	switch {
	case g.First < 0:
		return false
	case !ok: // the first transaction of a new transactional id
		return inSync && g.Epoch == 0 && g.Ended == 0
	case l.IsAhead():
		return true
	case g.Epoch < t.Epoch || slices.ContainsFunc(kept, unmarked):
		return false
	case l.openTxnMayBeCurrent():
		return lastRevision(g) == t.Revision
	case t.State == metadata.TxnEmpty || t.Version == 2 || t.Has(l.At):
		return true
	case len(kept) > 0 && kept[len(kept)-1].Revision == g.Ended:
		return true
	}
	return inSync && g.Ended != producer.EndedUnknown && (len(t.Partitions) > 0 || writtenMillis > t.UpdatedMillis)
}

// UsedEpoch returns the highest epoch that no new producer may get. An epoch that a marker has only
// raised is still free.
func (l Log) UsedEpoch(lastSequence int32) int16 {
	if lastSequence < 0 && l.Guard.First < 0 && lastRevision(l.Guard) == 0 {
		return l.Guard.Epoch - 1
	}
	return l.Guard.Epoch
}

// InquiryInto begins the inquiry into a transaction that is ongoing in the metadata, and has ended
// in a log.
func InquiryInto(t *metadata.Txn) Inquiry {
	q := Inquiry{Producer: Producer{t.ProducerID, t.Epoch}}
	if t.Version != 2 {
		q.After, q.Known, q.shared = t.Revision, t.Revision, t.Partitions
	}
	return q
}

// Overrun is a transactional id of which logs are ahead.
type Overrun struct {
	Txn    *metadata.Txn // as it was when that was found
	Used   int16         // see Log.UsedEpoch
	Commit bool          // Txn is ongoing, and a marker says that it was committed
}

// CatchUp decides on the next step that takes the transactional id, which is now t, beyond the used
// epochs. It uses up the others too, so the next producer gets a new producer id.
func (r Rules) CatchUp(t *metadata.Txn, o Overrun, nowMillis int64) Decision {
	switch {
	case t == nil || t.ProducerID != o.Txn.ProducerID || t.Epoch > o.Used:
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
