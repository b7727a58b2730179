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

// settled stands for the revision in the marker of a forgotten transaction. No decision has it.
const settled = 1

// Question asks a log how a transaction has ended.
type Question struct {
	Producer Producer // of the transaction's records
	// After is the revision in the last marker before the transaction, or 0. Known is the revision
	// at which the metadata knew the partition's next transaction, or 0.
	After, Known  uint64
	WrittenMillis int64 // the timestamp of the transaction's last record
}

// Outcomes is a set of ways in which transactions have ended.
type Outcomes uint8

// The members of Outcomes.
const (
	Aborted Outcomes = 1 << iota
	Committed
)

func outcomesOf(commit bool) Outcomes {
	if commit {
		return Committed
	}
	return Aborted
}

// Evidence is one partition's answer to a Question.
type Evidence struct {
	At       metadata.TxnPartition
	Bumped   Outcomes // of the marker that has ended records of the epoch by raising it
	Numbered bool     // the epoch has markers of the old protocol
	Between  Outcomes // of those between After and Known that are not older than the records
	Next     Outcomes // of the first one after Known
}

// Search makes Evidence of the batches of a log, from some offset on.
type Search struct {
	Question
	Found Evidence
	// Complete says that no earlier batch matters. The caller sets it if there is none.
	Complete bool
	open     bool // records of the epoch await their marker
	anchored bool // the next marker after Known is the first one
}

// Read takes the next batch of the question's producer id.
func (s *Search) Read(b batch.Batch) {
	m, isMarker := producer.ParseMarker(b)
	switch ahead := int(b.ProducerEpoch()) - int(s.Producer.Epoch); {
	case ahead < 0:
		s.Complete = true
	case ahead > 0:
		if isMarker && s.open && ahead == 1 && m.Decision == 0 {
			s.Found.Bumped = outcomesOf(m.Commit)
		}
		s.open = false
	case isMarker:
		s.open = false
		if m.Decision > settled {
			s.readNumbered(m)
		}
	default:
		s.open = b.Transactional() && !b.Control()
		s.Complete = s.Complete || b.BaseSequence() == 0
	}
}

func (s *Search) readNumbered(m producer.Marker) {
	s.Found.Numbered = true
	switch {
	case s.Known == 0:
		s.Complete = true
	case m.Decision > s.Known:
		if s.Found.Next == 0 && (s.Complete || s.anchored) {
			s.Found.Next = outcomesOf(m.Commit)
		}
	case m.Decision <= s.After || m.Timestamp < s.WrittenMillis:
		s.Complete = true
	default:
		s.Found.Between |= outcomesOf(m.Commit)
		s.anchored = true
	}
}

// Inquiry is what is known of a forgotten transaction before any log is asked.
type Inquiry struct {
	Question
	kept   Evidence                // what the metadata says in place of a marker
	shared []metadata.TxnPartition // of the transaction that was ongoing at Known
}

// NewInquiry begins the inquiry into the transaction that is open in l. The ledger is that of
// recovered metadata, or empty.
func NewInquiry(l Log, ledger metadata.Ledger, writtenMillis int64) Inquiry {
	q := Inquiry{
		Producer: Producer{l.ProducerID, l.Guard.Epoch}, After: lastRevision(l.Guard), WrittenMillis: writtenMillis,
	}
	for k := range ledger.All() {
		for _, d := range ledger.Decisions(k.ID, l.At) {
			if d.Covers(l.ProducerID, l.Guard.Epoch) && (d.Bumped || d.Revision > l.Guard.Ended) {
				q.learn(k, d)
				return q
			}
		}
	}
	return q
}

func (q *Inquiry) learn(k *metadata.Kept, d metadata.Decision) {
	outcome := outcomesOf(d.Outcome == metadata.OutcomeCommit)
	switch {
	case d.Undecided():
		q.Known = d.Revision
		for _, p := range k.Partitions {
			if slices.Contains(p.Decisions, d) {
				q.shared = append(q.shared, p.At)
			}
		}
	case d.Outcome == metadata.OutcomeMixed:
	case d.Bumped:
		q.kept.Bumped = outcome
	default:
		q.Known, q.kept.Next, q.kept.Numbered = d.Revision, outcome, true
	}
}

// lastRevision returns the revision in the producer's last marker, or 0 if it has none.
func lastRevision(g producer.TxnGuard) uint64 {
	if g.Ended == producer.EndedUnknown || g.Ended == settled {
		return 0
	}
	return g.Ended
}

// Judge returns the marker that ends the transaction. It is an abort if the outcome is not known.
// It raises the epoch, so that a producer which still runs cannot go on as if nothing had happened.
func (q Inquiry) Judge(found []Evidence) (d metadata.Decision, known bool) {
	all := q.kept
	for _, e := range found {
		all.Numbered = all.Numbered || e.Numbered
		all.Bumped |= e.Bumped
		all.Between |= e.Between
		if slices.Contains(q.shared, e.At) {
			all.Next |= e.Next
		}
	}
	var outcome Outcomes
	switch {
	case !all.Numbered && q.After == 0:
		outcome = all.Bumped
	case all.Next != 0: // a log that is older than the metadata has an earlier transaction open
		outcome = all.Next | all.Between
	}
	d = metadata.Decision{ProducerID: q.Producer.ID, Epoch: min(q.Producer.Epoch, math.MaxInt16-1) + 1, Revision: settled}
	if outcome == Committed {
		d.Outcome = metadata.OutcomeCommit
	}
	return d, outcome == Committed || outcome == Aborted
}
