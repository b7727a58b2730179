package metadata

import (
	"iter"
	"slices"

	"github.com/karstlog/karst/internal/util/radix"
	"github.com/karstlog/karst/internal/util/uuid"
)

// A transaction completes when its markers are replicated, which may be a second before they are
// synced. A power loss in that second leaves the transaction open in a log, while the image has
// already dropped its partitions and its outcome. So Apply also keeps the decision of each
// completed transaction in UnsyncedTxns, for each partition, until that partition's leader releases
// it.
//
// These decisions are derived from the transaction commands, and are not part of the replicated
// state: no command depends on them, and the checksum does not cover them. Snapshots of older
// releases have none.

// TxnOutcome is how a transaction ends.
type TxnOutcome int8

// The ways in which a transaction can end.
const (
	TxnOutcomeAbort TxnOutcome = iota
	TxnOutcomeCommit
	TxnOutcomeMixed // commits and aborts were merged into one TxnDecision; see maxUnsyncedDecisions
)

// TxnDecision records the end of one transaction, or of a run of consecutive transactions in a
// partition that had the same outcome. One marker is enough for a whole run: a log can only lose
// its tail, so at most one transaction of the run is open there, and nothing is left of the later
// ones.
type TxnDecision struct {
	ProducerID int64
	// FirstEpoch is the epoch in which the first transaction wrote its records.
	FirstEpoch int16
	// Epoch is the producer epoch of the last transaction's marker.
	Epoch int16
	// EpochBumped indicates that each marker has a higher producer epoch than its transaction's
	// records. The producer's epoch in a log then shows whether the log has the marker. Otherwise
	// only Revision shows that.
	EpochBumped bool
	Outcome     TxnOutcome
	// Revision is the transactional id's Txn.Revision while the last transaction was prepared.
	Revision      uint64
	DecidedMillis int64 // wall clock when the last transaction was decided
}

// CoversProducer reports whether records with this producer id and epoch may belong to the
// transactions that d ended.
func (d TxnDecision) CoversProducer(producerID int64, epoch int16) bool {
	return producerID == d.ProducerID && epoch >= d.FirstEpoch && (epoch < d.Epoch || epoch == d.Epoch && !d.EpochBumped)
}

// UnsyncedTxnOutcomes holds the outcomes of one transactional id's completed transactions whose
// markers may not be synced yet. It is immutable.
type UnsyncedTxnOutcomes struct {
	ID         string
	Partitions []PartitionTxnOutcomes // sorted
	prepared   TxnDecision            // the outcome of the prepared transaction; zero if there is none
}

// PartitionTxnOutcomes holds the decisions whose markers may not be synced in one partition.
type PartitionTxnOutcomes struct {
	At        TxnPartition
	Decisions []TxnDecision // oldest first, at least one
}

// maxUnsyncedDecisions bounds the decisions that UnsyncedTxns keeps for one transactional id and
// partition. Beyond that number, the two oldest are merged.
const maxUnsyncedDecisions = 1024

// UnsyncedTxns holds the outcomes of completed transactions whose markers may not be synced yet, so
// that a marker can be written again after a power loss. It is immutable.
type UnsyncedTxns struct {
	byID radix.Tree[*UnsyncedTxnOutcomes]
}

// UnsyncedTxnsOf returns the image's outcomes of transactions whose markers may not be synced yet.
func UnsyncedTxnsOf(im *Image) UnsyncedTxns { return im.unsynced }

// Len is the number of transactional ids that have a prepared transaction, or a completed one whose
// markers may not be synced.
func (l UnsyncedTxns) Len() int { return radix.Len(l.byID) }

// All iterates over the transactional ids in order.
func (l UnsyncedTxns) All() iter.Seq[*UnsyncedTxnOutcomes] { return radix.Values(l.byID) }

// Has reports whether a transactional id has a prepared transaction, or a completed one whose
// markers may not be synced.
func (l UnsyncedTxns) Has(id string) bool {
	_, ok := radix.Get(l.byID, []byte(id))
	return ok
}

// Decisions returns the outcomes of a transactional id's completed transactions whose markers may
// not be synced in a partition, oldest first.
func (l UnsyncedTxns) Decisions(id string, at TxnPartition) []TxnDecision {
	ps := l.get(id).Partitions
	i, ok := slices.BinarySearchFunc(ps, at, func(p PartitionTxnOutcomes, at TxnPartition) int {
		return comparePartition(p.At, at)
	})
	if !ok {
		return nil
	}
	return ps[i].Decisions
}

// PreparedDecision returns the outcome of a prepared transaction. A snapshot of an older release
// does not record whether the transaction bumped the producer epoch; the result then covers both
// epochs.
func (l UnsyncedTxns) PreparedDecision(t *Txn) TxnDecision {
	if d := l.get(t.ID).prepared; d.Revision == t.Revision {
		return d
	}
	d := t.decision(max(t.Epoch-1, 0))
	d.EpochBumped = false
	return d
}

// decision describes a prepared transaction whose records have the given epoch.
func (t *Txn) decision(epoch int16) TxnDecision {
	d := TxnDecision{
		ProducerID: t.ProducerID, FirstEpoch: epoch, Epoch: t.Epoch, EpochBumped: t.Epoch > epoch, Revision: t.Revision,
		DecidedMillis: t.UpdatedMillis,
	}
	if t.State == TxnPrepareCommit {
		d.Outcome = TxnOutcomeCommit
	}
	return d
}

// DropTxnDecisions returns the command that drops a transactional id's decisions in some partitions
// from UnsyncedTxns, up to a revision. Propose it once their markers are synced, and expect a
// *TxnConflictError.
//
// The command is stored as an AddToTxn at the revision of a decision, which no coordinator proposes
// and Apply always rejects. Its timestamp of -1 identifies it.
func DropTxnDecisions(id string, revision uint64, partitions []TxnPartition) Command {
	return AddToTxn{ID: id, Revision: revision, Partitions: partitions, NowMillis: releaseMillis}
}

const releaseMillis = -1

// afterCommand returns l as it is after the command c. before and im are the images before and
// after c. applied is false if the command was rejected.
func (l UnsyncedTxns) afterCommand(c Command, before, im *Image, applied bool) UnsyncedTxns {
	if c, ok := c.(AddToTxn); ok && !applied && c.NowMillis == releaseMillis {
		return l.dropSyncedDecisions(c)
	}
	if !applied {
		return l
	}
	switch c := c.(type) {
	case PrepareTxn:
		open, _ := before.Txn(c.ID)
		t, _ := im.Txn(c.ID)
		k := l.get(c.ID)
		k.prepared = t.decision(open.Epoch)
		return l.put(k)
	case CompleteTxn:
		t, _ := before.Txn(c.ID)
		return l.addCompletedTxn(im, t)
	case DeleteTxn:
		return l.put(UnsyncedTxnOutcomes{ID: c.ID})
	case AlterRestore:
		return l.afterRestore(c)
	case DeleteTopic:
		return l.dropTopic(c.ID)
	}
	return l
}

// addCompletedTxn adds the decision of t, which has just been completed, to each of its partitions.
func (l UnsyncedTxns) addCompletedTxn(im *Image, t *Txn) UnsyncedTxns {
	d, old := l.PreparedDecision(t), l.get(t.ID).Partitions
	next := make([]PartitionTxnOutcomes, 0, max(len(old), len(t.Partitions)))
	for _, at := range t.Partitions {
		for len(old) > 0 && comparePartition(old[0].At, at) < 0 {
			next, old = append(next, old[0]), old[1:]
		}
		var earlier []TxnDecision
		if len(old) > 0 && old[0].At == at {
			earlier, old = old[0].Decisions, old[1:]
		}
		if _, ok := im.TopicByID(at.Topic); ok {
			next = append(next, PartitionTxnOutcomes{at, withDecision(earlier, d)})
		}
	}
	return l.put(UnsyncedTxnOutcomes{ID: t.ID, Partitions: append(next, old...)})
}

// withDecision returns a new list that ends with d.
func withDecision(list []TxnDecision, d TxnDecision) []TxnDecision {
	if n := len(list) - 1; n >= 0 && list[n].continuedBy(d) {
		d.FirstEpoch, list = list[n].FirstEpoch, list[:n]
	}
	list = append(slices.Clip(list), d)
	if len(list) <= maxUnsyncedDecisions {
		return list
	}
	if list[0].ProducerID == list[1].ProducerID {
		list[1].FirstEpoch, list[1].Outcome = list[0].FirstEpoch, TxnOutcomeMixed
	}
	return list[1:]
}

func (run TxnDecision) continuedBy(d TxnDecision) bool {
	return run.ProducerID == d.ProducerID && run.Outcome == d.Outcome && run.EpochBumped == d.EpochBumped &&
		(d.EpochBumped || run.Epoch == d.Epoch)
}

// dropSyncedDecisions applies DropTxnDecisions. A TxnDecision that also covers transactions after
// the given revision is kept entirely.
func (l UnsyncedTxns) dropSyncedDecisions(c AddToTxn) UnsyncedTxns {
	released := slices.SortedFunc(slices.Values(c.Partitions), comparePartition)
	k := l.get(c.ID)
	var next []PartitionTxnOutcomes
	for _, p := range k.Partitions {
		if _, ok := slices.BinarySearchFunc(released, p.At, comparePartition); ok {
			for len(p.Decisions) > 0 && p.Decisions[0].Revision <= c.Revision {
				p.Decisions = p.Decisions[1:]
			}
		}
		if len(p.Decisions) > 0 {
			next = append(next, p)
		}
	}
	k.Partitions = next
	return l.put(k)
}

func (l UnsyncedTxns) dropTopic(topic uuid.UUID) UnsyncedTxns {
	deleted := func(p PartitionTxnOutcomes) bool { return p.At.Topic == topic }
	next := l
	for k := range l.All() {
		if slices.ContainsFunc(k.Partitions, deleted) {
			next = next.put(UnsyncedTxnOutcomes{k.ID, slices.DeleteFunc(slices.Clone(k.Partitions), deleted), k.prepared})
		}
	}
	return next
}

func (l UnsyncedTxns) get(id string) UnsyncedTxnOutcomes {
	if k, ok := radix.Get(l.byID, []byte(id)); ok {
		return *k
	}
	return UnsyncedTxnOutcomes{ID: id}
}

// put stores k, or removes its id if k is empty.
func (l UnsyncedTxns) put(k UnsyncedTxnOutcomes) UnsyncedTxns {
	if len(k.Partitions) == 0 && k.prepared.Revision == 0 {
		l.byID = radix.Without(l.byID, []byte(k.ID))
	} else {
		l.byID = radix.With(l.byID, []byte(k.ID), &k)
	}
	return l
}
