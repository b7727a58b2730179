// Package txn implements the state machine of transactions: which producer owns a transactional id,
// which partitions are in its transaction, and how the transaction ends. The state is a
// metadata.Txn in the metadata image. StateMachine turns a request into a command, the coordinator
// proposes that command to the metadata log, and every broker applies it. A new coordinator
// therefore has no state to load. Each command carries the revision that it was based on, so if two
// brokers decide concurrently, only one command is applied, and the other broker decides again.
//
// The package does no I/O. The caller passes in the time and unused producer ids. Package
// txn/coordinator executes the decisions.
//
// # Protocol versions
//
// With transaction version 0, a producer keeps its epoch from one transaction to the next, and a
// partition's leader verifies a transaction before it accepts its first write. With version 2
// (KIP-890), every transaction bumps the epoch, so that no late write can enter the next one.
//
// # States
//
// The states of a transactional id are Kafka's, and handle requests as follows:
//
//   - Empty: InitProducerId assigns the next epoch, and the first partition makes the id Ongoing.
//     EndTxn gets INVALID_TXN_STATE, except that an abort in request version 5 bumps the epoch.
//   - Ongoing: EndTxn leads to PrepareCommit or PrepareAbort. InitProducerId and the timeout abort
//     the transaction with a higher epoch.
//   - PrepareCommit and PrepareAbort: InitProducerId and new partitions wait, or else get
//     CONCURRENT_TRANSACTIONS. A retried EndTxn succeeds, and the opposite outcome gets
//     INVALID_TXN_STATE.
//   - CompleteCommit and CompleteAbort: like Empty, except that EndTxn counts as a retry unless it
//     has request version 5 and the bumped epoch.
//
// # Markers
//
// Every change except adding a partition increases the id's revision. A leader writes a marker only
// while its own image has the revision of the decision, and only if the producer's transaction in
// the log has not changed since that check. The same holds for a transaction's first record in a
// partition. A leader rejects a batch of a higher epoch while a transaction of an older epoch is
// open, and no later marker ends that transaction. ProducerView has the rules for markers.
//
// The outcome of a completed transaction stays in the metadata, so that a marker which is destroyed
// by a power loss can be written again. A leader releases this unsynced outcome once the ISR has
// synced the log and the partition has no eligible leader replicas (ELR); see
// UnsyncedOutcomeReleaser. The release is an AddToTxn command at the revision of the decision.
// Every version of Karst rejects that command, so the image and its checksum stay the same on old
// and new brokers.
//
// # Related mechanisms
//
//   - TimeoutTracker aborts transactions that time out, and StateMachine.ExpireIDCommands removes
//     unused ids.
//   - PlanIDEviction evicts idle ids early if they exceed their memory budget.
//   - PartitionsToSync selects the partitions that must be synced before a commit.
//   - OutcomeRecovery ends the transactions that were lost in a metadata rollback.
package txn

import (
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// The errors with which requests are rejected. Most are fatal for a client, so a coordinator
// confirms that its metadata is current before it returns one of them.
var (
	ErrUnknownProducer        = errors.New("the producer id does not match the transactional id")                // INVALID_PRODUCER_ID_MAPPING
	ErrFenced                 = errors.New("there is a newer producer with the same transactional id")           // PRODUCER_FENCED
	ErrInvalidState           = errors.New("the operation is not allowed in the current transaction state")      // INVALID_TXN_STATE
	ErrNotInTxn               = errors.New("the partition is not in the producer's transaction")                 // TRANSACTION_ABORTABLE
	ErrConcurrentTransactions = errors.New("the previous transaction is still being completed; try again later") // CONCURRENT_TRANSACTIONS
	ErrNotFound               = errors.New("there is no such transactional id")                                  // TRANSACTIONAL_ID_NOT_FOUND
)

// ErrRecordsLost rejects a commit whose records may have been destroyed by a power loss; see
// PartitionsToSync. The producer must abort.
var ErrRecordsLost = errors.New("records or offsets of the transaction may have been lost in a power failure")

// ErrTooManyIDs rejects a new transactional id until idle ones have been evicted. Clients retry.
var ErrTooManyIDs = errors.New("the cluster has reached its limit of transactional ids")

// MaxEpoch is the highest epoch that a producer is given. The one remaining int16 value is reserved
// for the markers that end the producer's last transaction.
const MaxEpoch = 32766

// StateMachine holds the limits under which transactions are decided.
type StateMachine struct {
	MaxEpoch   int16         // 0: MaxEpoch; smaller in tests
	MaxTimeout time.Duration // transaction.max.timeout.ms; caps timeouts accepted under a larger value
	Expiry     time.Duration // transactional.id.expiration.ms
}

func (r StateMachine) maxEpoch() int16 {
	if r.MaxEpoch > 0 {
		return r.MaxEpoch
	}
	return MaxEpoch
}

// Producer is a producer id with its epoch; -1 and -1 for none.
type Producer struct {
	ID    int64
	Epoch int16
}

// Decision is the result of a rule. At most one of Command, NeedID and Wait is set. If none is,
// Response is final.
type Decision struct {
	Command     metadata.Command // to be proposed; Response is then final unless DecideAgain or a conflict
	NeedID      bool             // decide again with an unused producer id
	Wait        bool             // a transaction is being completed: decide again when it is over
	DecideAgain bool             // once the command is applied, decide again
	Response    Producer         // the client's producer id and epoch from now on
}

// NeedsNoAction reports whether there is nothing to propose or wait for. Response is then final,
// provided that the image was current.
func (d Decision) NeedsNoAction() bool { return d.Command == nil && !d.NeedID && !d.Wait }

// InitProducerIDRequest is an InitProducerId request with a transactional id. The previous producer
// with that id is fenced, and its transaction is aborted.
type InitProducerIDRequest struct {
	ID            string
	TimeoutMillis int32
	Producer      Producer // the client's previous id and epoch (KIP-360), or none
	FreshID       int64    // an unused producer id, or -1
	NowMillis     int64    // wall clock
}

// InitProducerID decides on an InitProducerId request. t is nil if the transactional id does not
// exist.
//
// Error: ErrFenced.
func (r StateMachine) InitProducerID(t *metadata.Txn, q InitProducerIDRequest) (Decision, error) {
	if t == nil {
		return q.withNewProducerID(0, -1, -1), nil
	}
	if err := q.mayInit(t); err != nil {
		return Decision{}, err
	}
	switch {
	case t.State.Prepared():
		return Decision{Wait: true}, nil
	case t.State == metadata.TxnOngoing:
		return Decision{Command: abortAndFence(t, q.Producer.Epoch, q.NowMillis), DecideAgain: true}, nil
	case q.Producer.ID >= 0 && t.State == metadata.TxnEmpty && !isCurrentProducer(t, q.Producer):
		// A retry: the producer was given this epoch, and the response was lost.
		return Decision{Response: Producer{t.ProducerID, t.Epoch}}, nil
	case t.Epoch >= r.maxEpoch():
		return q.withNewProducerID(t.Revision, t.ProducerID, q.Producer.Epoch), nil
	}
	next := Producer{t.ProducerID, t.Epoch + 1}
	return Decision{Command: metadata.InitTxn{
		ID: q.ID, Revision: t.Revision, ProducerID: next.ID, Epoch: next.Epoch, LastEpoch: q.Producer.Epoch, PreviousProducerID: -1,
		TimeoutMillis: q.TimeoutMillis, NowMillis: q.NowMillis,
	}, Response: next}, nil
}

// mayInit returns an error unless the producer is new, or has the current or the previous epoch
// (KIP-360). Once a transaction has begun in the current epoch, a request with the previous epoch
// can only come from a zombie producer.
func (q InitProducerIDRequest) mayInit(t *metadata.Txn) error {
	if q.Producer.ID < 0 || isCurrentProducer(t, q.Producer) ||
		hasPreviousEpoch(t, q.Producer) && t.State != metadata.TxnOngoing {
		return nil
	}
	return ErrFenced
}

// withNewProducerID binds the transactional id to a new producer id.
func (q InitProducerIDRequest) withNewProducerID(revision uint64, previous int64, last int16) Decision {
	if q.FreshID < 0 {
		return Decision{NeedID: true}
	}
	return Decision{Command: metadata.InitTxn{
		ID: q.ID, Revision: revision, ProducerID: q.FreshID, LastEpoch: last, PreviousProducerID: previous,
		TimeoutMillis: q.TimeoutMillis, NowMillis: q.NowMillis,
	}, Response: Producer{q.FreshID, 0}}
}

// isCurrentProducer reports whether p is the current producer of the transactional id.
func isCurrentProducer(t *metadata.Txn, p Producer) bool {
	return p.ID == t.ProducerID && p.Epoch == t.Epoch
}

// hasPreviousEpoch reports whether p is the current producer with its previous epoch. The producer
// may not know of the last epoch bump.
func hasPreviousEpoch(t *metadata.Txn, p Producer) bool {
	id := t.ProducerID
	if t.PreviousProducerID >= 0 {
		id = t.PreviousProducerID
	}
	return p.Epoch >= 0 && p.Epoch == t.LastEpoch && p.ID == id
}

// AbortCommand returns the command that aborts an open transaction as its timeout would.
func AbortCommand(t *metadata.Txn, nowMillis int64) metadata.Command {
	return abortAndFence(t, t.Epoch, nowMillis)
}

// abortAndFence returns the command that aborts an open transaction with a higher producer epoch,
// which fences the producer in all of the transaction's partitions.
func abortAndFence(t *metadata.Txn, last int16, nowMillis int64) metadata.Command {
	return metadata.PrepareTxn{
		ID: t.ID, Revision: t.Revision, Epoch: t.Epoch + 1, LastEpoch: last, NextProducerID: -1, NowMillis: nowMillis,
	}
}

// AddPartitionsRequest is an AddPartitionsToTxn or AddOffsetsToTxn request or, with Version 2, the
// first write to a partition.
type AddPartitionsRequest struct {
	Producer   Producer
	Partitions []metadata.TxnPartition
	Version    int8 // of the transaction protocol: 2 or 0
	NowMillis  int64
}

// AddPartitions decides on adding partitions to a producer's transaction. The first partition
// begins the transaction. The decision has no Response.
//
// Errors: ErrUnknownProducer, ErrFenced.
func (r StateMachine) AddPartitions(t *metadata.Txn, q AddPartitionsRequest) (Decision, error) {
	if d, err := checkCurrentProducer(t, q.Producer); err != nil || d.Wait {
		return d, err
	}
	if t.State == metadata.TxnOngoing && !slices.ContainsFunc(q.Partitions, func(p metadata.TxnPartition) bool { return !t.HasPartition(p) }) {
		return Decision{}, nil
	}
	return Decision{Command: metadata.AddToTxn{
		ID: t.ID, Revision: t.Revision, Partitions: q.Partitions, Version: q.Version, NowMillis: q.NowMillis,
	}}, nil
}

// checkCurrentProducer returns an error unless p is the transactional id's current producer, and
// asks the caller to wait while the previous transaction is being completed. Fencing errors take
// precedence (KAFKA-19690).
func checkCurrentProducer(t *metadata.Txn, p Producer) (Decision, error) {
	switch {
	case t == nil:
		return Decision{}, ErrUnknownProducer
	case t.State.Prepared() && t.NextProducerID >= 0 && p.ID == t.NextProducerID && p.Epoch == 0:
		return Decision{Wait: true}, nil
	case p.ID != t.ProducerID:
		return Decision{}, ErrUnknownProducer
	case p.Epoch != t.Epoch:
		return Decision{}, ErrFenced
	case t.State.Prepared():
		return Decision{Wait: true}, nil
	}
	return Decision{}, nil
}

// VerifyPartition returns nil if a partition is in the producer's open transaction. With
// transaction version 0, a partition's leader checks this before a transaction's first write
// (KIP-890).
//
// Errors: ErrUnknownProducer, ErrFenced, ErrConcurrentTransactions, ErrNotInTxn.
func (r StateMachine) VerifyPartition(t *metadata.Txn, p Producer, at metadata.TxnPartition) error {
	d, err := checkCurrentProducer(t, p)
	switch {
	case err != nil:
		return err
	case d.Wait:
		return ErrConcurrentTransactions
	case t.State != metadata.TxnOngoing || !t.HasPartition(at):
		return ErrNotInTxn
	}
	return nil
}
