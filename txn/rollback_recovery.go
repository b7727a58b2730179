package txn

import (
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// After a metadata rollback, a log can have an orphaned transaction: it is open in the log, but the
// metadata no longer knows it. The leader of such a log queries all partitions for the producer's
// markers, and commits only if one of them is a commit marker of exactly that transaction. The
// markers that the recovery itself writes do not count as evidence, so every leader decides from
// the same markers, regardless of when it queries.
//
// With transaction version 2, the producer epoch identifies the transaction. With version 0, a
// marker in another partition may belong to an earlier or a later transaction, which did not
// include this partition. Such a marker counts only if the metadata knew a transaction with both
// partitions.

// recoveredRevision is the revision in the marker that ends an orphaned transaction. No real
// decision has this revision.
const recoveredRevision = 1

// MarkerQuery asks a partition for the markers that show how a transaction has ended.
type MarkerQuery struct {
	Producer Producer // of the transaction's records
	// AfterRevision is the revision in the last marker before the transaction, or 0. KnownRevision
	// is the revision at which the metadata knew the partition's next transaction, or 0.
	AfterRevision, KnownRevision uint64
	WrittenMillis                int64 // the timestamp of the transaction's last record
}

// OutcomeSet is a bit set of transaction outcomes.
type OutcomeSet uint8

// The members of an OutcomeSet.
const (
	OutcomeAborted OutcomeSet = 1 << iota
	OutcomeCommitted
)

func outcomeSetOf(commit bool) OutcomeSet {
	if commit {
		return OutcomeCommitted
	}
	return OutcomeAborted
}

// MarkerEvidence is one partition's result for a MarkerQuery.
type MarkerEvidence struct {
	At           metadata.TxnPartition
	Bumped       OutcomeSet // of the marker that ended the epoch's records by bumping the epoch
	HasRevisions bool       // the epoch has version 0 markers, which carry a revision
	Between      OutcomeSet // of the markers between the query's revisions, unless older than the records
	Next         OutcomeSet // of the first such marker after KnownRevision
}

// MarkerSearch collects MarkerEvidence from the batches of a log, starting at any offset.
type MarkerSearch struct {
	MarkerQuery
	Found MarkerEvidence
	// Complete means that no earlier batch can affect the result. The caller sets it if the search
	// starts at the beginning of the log.
	Complete bool
	open     bool // records of the epoch await their marker
	anchored bool // the next marker after KnownRevision is certain to be the first one
}

// ObserveBatch processes the next batch of the query's producer id.
func (s *MarkerSearch) ObserveBatch(b batch.Batch) {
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

// OutcomeRecovery determines the outcome of an orphaned transaction. It holds the query for the
// other partitions, and what the metadata still knows about the transaction.
type OutcomeRecovery struct {
	MarkerQuery
	fromMetadata  MarkerEvidence          // evidence from the metadata, which counts like a marker
	txnPartitions []metadata.TxnPartition // of the transaction that was ongoing at KnownRevision
}

// NewOutcomeRecovery starts the recovery of the transaction that is open in l. unsyncedTxns holds
// the unsynced outcomes of recovered metadata, or is empty.
func NewOutcomeRecovery(l ProducerView, unsyncedTxns metadata.UnsyncedTxns, writtenMillis int64) OutcomeRecovery {
	q := OutcomeRecovery{
		Producer: Producer{l.ProducerID, l.Guard.Epoch}, AfterRevision: lastRevision(l.Guard), WrittenMillis: writtenMillis,
	}
	for k := range unsyncedTxns.All() {
		for _, d := range unsyncedTxns.Decisions(k.ID, l.At) {
			if d.CoversProducer(l.ProducerID, l.Guard.Epoch) && (d.EpochBumped || d.Revision > l.Guard.LastDecision) {
				q.addMetadataEvidence(k, d)
				return q
			}
		}
	}
	return q
}

func (q *OutcomeRecovery) addMetadataEvidence(k *metadata.UnsyncedTxnOutcomes, d metadata.TxnDecision) {
	outcome := outcomeSetOf(d.Outcome == metadata.TxnOutcomeCommit)
	switch {
	case d.Undecided():
		q.KnownRevision = d.Revision
		for _, p := range k.Partitions {
			if slices.Contains(p.Decisions, d) {
				q.txnPartitions = append(q.txnPartitions, p.At)
			}
		}
	case d.Outcome == metadata.TxnOutcomeMixed:
	case d.EpochBumped:
		q.fromMetadata.Bumped = outcome
	default:
		q.KnownRevision, q.fromMetadata.Next, q.fromMetadata.HasRevisions = d.Revision, outcome, true
	}
}

// lastRevision returns the revision in the producer's last marker, or 0 if it has none.
func lastRevision(g producer.TxnGuard) uint64 {
	if g.LastDecision == producer.UnknownTxnDecisionID || g.LastDecision == recoveredRevision {
		return 0
	}
	return g.LastDecision
}

// Resolve returns the marker that ends the transaction, given the evidence from all partitions. The
// marker is an abort if the outcome is not known. It bumps the epoch, which fences a producer that
// is still running.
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
	if outcome == OutcomeCommitted {
		d.Outcome = metadata.TxnOutcomeCommit
	}
	return d, outcome == OutcomeCommitted || outcome == OutcomeAborted
}
