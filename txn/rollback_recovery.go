package txn

import (
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Metadata that has gone back in time has forgotten transactions which are open in logs. The leader
// of such a log asks all partitions for markers of the producer, and commits only if one of them
// belongs to that very transaction. The markers that it then writes are no evidence, so every leader
// judges by the same ones, whenever it asks.
//
// With transaction version 2, the epoch names the transaction. With the old protocol, a marker in
// another partition may be that of an earlier or a later transaction, which did not include this
// partition. It counts only if the metadata knew a transaction with both partitions.

// recoveredRevision stands for the revision in the marker of a forgotten transaction. No decision has it.
const recoveredRevision = 1

// MarkerQuery asks a log how a transaction has ended.
type MarkerQuery struct {
	Producer Producer // of the transaction's records
	// AfterRevision is the revision in the last marker before the transaction, or 0. Known is the revision
	// at which the metadata knew the partition's next transaction, or 0.
	AfterRevision, KnownRevision uint64
	WrittenMillis                int64 // the timestamp of the transaction's last record
}

// OutcomeSet is a set of ways in which transactions have ended.
type OutcomeSet uint8

// The members of OutcomeSet.
const (
	Aborted OutcomeSet = 1 << iota
	Committed
)

func outcomeSetOf(commit bool) OutcomeSet {
	if commit {
		return Committed
	}
	return Aborted
}

// MarkerEvidence is one partition's answer to a MarkerQuery.
type MarkerEvidence struct {
	At           metadata.TxnPartition
	Bumped       OutcomeSet // of the marker that has ended records of the epoch by raising it
	HasRevisions bool       // the epoch has markers of the old protocol
	Between      OutcomeSet // of those between AfterRevision and KnownRevision that are not older than the records
	Next         OutcomeSet // of the first one after KnownRevision
}

// MarkerSearch makes MarkerEvidence of the batches of a log, from some offset on.
type MarkerSearch struct {
	MarkerQuery
	Found MarkerEvidence
	// Complete says that no earlier batch matters. The caller sets it if there is none.
	Complete bool
	open     bool // records of the epoch await their marker
	anchored bool // the next marker after KnownRevision is the first one
}

// Read takes the next batch of the question's producer id.
func (s *MarkerSearch) Read(b batch.Batch) {
	m, isMarker := producer.ParseMarker(b)
	switch ahead := int(b.ProducerEpoch()) - int(s.Producer.Epoch); {
	case ahead < 0:
		s.Complete = true
	case ahead > 0:
		if isMarker && s.open && ahead == 1 && m.Decision == 0 {
			s.Found.Bumped = outcomeSetOf(m.Commit)
		}
		s.open = false
	case isMarker:
		s.open = false
		if m.Decision > recoveredRevision {
			s.readRevisionMarker(m)
		}
	default:
		s.open = b.Transactional() && !b.Control()
		s.Complete = s.Complete || b.BaseSequence() == 0
	}
}

func (s *MarkerSearch) readRevisionMarker(m producer.Marker) {
	s.Found.HasRevisions = true
	switch {
	case s.KnownRevision == 0:
		s.Complete = true
	case m.Decision > s.KnownRevision:
		if s.Found.Next == 0 && (s.Complete || s.anchored) {
			s.Found.Next = outcomeSetOf(m.Commit)
		}
	case m.Decision <= s.AfterRevision || m.Timestamp < s.WrittenMillis:
		s.Complete = true
	default:
		s.Found.Between |= outcomeSetOf(m.Commit)
		s.anchored = true
	}
}

// OutcomeRecovery is what is known of a forgotten transaction before any log is asked.
type OutcomeRecovery struct {
	MarkerQuery
	fromMetadata  MarkerEvidence          // what the metadata says in place of a marker
	txnPartitions []metadata.TxnPartition // of the transaction that was ongoing at KnownRevision
}

// NewOutcomeRecovery begins the inquiry into the transaction that is open in l. The ledger is that of
// recovered metadata, or empty.
func NewOutcomeRecovery(l ProducerView, unsyncedTxns metadata.UnsyncedTxns, writtenMillis int64) OutcomeRecovery {
	q := OutcomeRecovery{
		Producer: Producer{l.ProducerID, l.Guard.Epoch}, AfterRevision: lastRevision(l.Guard), WrittenMillis: writtenMillis,
	}
	for k := range unsyncedTxns.All() {
		for _, d := range unsyncedTxns.Decisions(k.ID, l.At) {
			if d.Covers(l.ProducerID, l.Guard.Epoch) && (d.EpochBumped || d.Revision > l.Guard.LastDecision) {
				q.addMetadataEvidence(k, d)
				return q
			}
		}
	}
	return q
}

func (q *OutcomeRecovery) addMetadataEvidence(k *metadata.UnsyncedOutcomes, d metadata.TxnDecision) {
	outcome := outcomeSetOf(d.Outcome == metadata.OutcomeCommit)
	switch {
	case d.Undecided():
		q.KnownRevision = d.Revision
		for _, p := range k.Partitions {
			if slices.Contains(p.Decisions, d) {
				q.txnPartitions = append(q.txnPartitions, p.At)
			}
		}
	case d.Outcome == metadata.OutcomeMixed:
	case d.EpochBumped:
		q.fromMetadata.Bumped = outcome
	default:
		q.KnownRevision, q.fromMetadata.Next, q.fromMetadata.HasRevisions = d.Revision, outcome, true
	}
}

// lastRevision returns the revision in the producer's last marker, or 0 if it has none.
func lastRevision(g producer.TxnGuard) uint64 {
	if g.LastDecision == producer.DecisionUnknown || g.LastDecision == recoveredRevision {
		return 0
	}
	return g.LastDecision
}

// Resolve returns the marker that ends the transaction. It is an abort if the outcome is not known.
// It raises the epoch, so that a producer which still runs cannot go on as if nothing had happened.
func (q OutcomeRecovery) Resolve(found []MarkerEvidence) (d metadata.TxnDecision, known bool) {
	all := q.fromMetadata
	for _, e := range found {
		all.HasRevisions = all.HasRevisions || e.HasRevisions
		all.Bumped |= e.Bumped
		all.Between |= e.Between
		if slices.Contains(q.txnPartitions, e.At) {
			all.Next |= e.Next
		}
	}
	var outcome OutcomeSet
	switch {
	case !all.HasRevisions && q.AfterRevision == 0:
		outcome = all.Bumped
	case all.Next != 0: // a log that is older than the metadata has an earlier transaction open
		outcome = all.Next | all.Between
	}
	d = metadata.TxnDecision{ProducerID: q.Producer.ID, Epoch: min(q.Producer.Epoch, math.MaxInt16-1) + 1, Revision: recoveredRevision}
	if outcome == Committed {
		d.Outcome = metadata.OutcomeCommit
	}
	return d, outcome == Committed || outcome == Aborted
}
