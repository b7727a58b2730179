package txn

import (
	"github.com/karstlog/karst/cluster/metadata"
)

// EndTxnRequest is an EndTxn request.
type EndTxnRequest struct {
	Producer  Producer
	Commit    bool
	BumpEpoch bool  // the client continues with the next epoch (transaction version 2, KIP-890)
	FreshID   int64 // an unused producer id, or -1
	NowMillis int64
}

// EndTxn decides the outcome of a transaction. The outcome is final once the command is applied,
// and the markers are written afterwards. A retry gets the same response, and a request for the
// opposite outcome is rejected.
//
// Errors: ErrUnknownProducer, ErrFenced, ErrInvalidState.
func (r StateMachine) EndTxn(t *metadata.Txn, q EndTxnRequest) (Decision, error) {
	if q.BumpEpoch {
		if d, _ := checkCurrentProducer(t, q.Producer); d.Wait { // the request is about the next transaction
			return d, nil
		}
	}
	switch {
	case t == nil:
		return Decision{}, ErrUnknownProducer
	case q.BumpEpoch && hasPreviousEpoch(t, q.Producer) && t.State != metadata.TxnOngoing:
		return q.decideRetry(t)
	case q.Producer.ID != t.ProducerID:
		return Decision{}, ErrUnknownProducer
	case q.Producer.Epoch != t.Epoch:
		return Decision{}, ErrFenced
	}
	switch {
	case t.State == metadata.TxnOngoing:
		return r.prepare(t, q), nil
	case q.BumpEpoch && !q.Commit && !t.State.Prepared():
		return r.bumpEpochOnEmptyAbort(t, q), nil
	case q.BumpEpoch || t.State == metadata.TxnEmpty:
		return Decision{}, ErrInvalidState
	}
	return q.decideRetry(t)
}

// decideRetry handles a retry of an EndTxn request whose outcome is already decided.
func (q EndTxnRequest) decideRetry(t *metadata.Txn) (Decision, error) {
	if committed := t.State == metadata.TxnPrepareCommit || t.State == metadata.TxnCompleteCommit; committed != q.Commit {
		return Decision{}, ErrInvalidState
	}
	return Decision{Response: nextProducer(t.ProducerID, t.Epoch, t.NextProducerID)}, nil
}

// nextProducer returns the producer id and epoch that the producer uses for its next transaction.
func nextProducer(id int64, epoch int16, next int64) Producer {
	if next >= 0 {
		return Producer{next, 0}
	}
	return Producer{id, epoch}
}

func (r StateMachine) prepare(t *metadata.Txn, q EndTxnRequest) Decision {
	c := metadata.PrepareTxn{
		ID: t.ID, Revision: t.Revision, Commit: q.Commit, Epoch: t.Epoch, LastEpoch: t.LastEpoch, NextProducerID: -1, NowMillis: q.NowMillis,
	}
	if q.BumpEpoch {
		c.Epoch, c.LastEpoch = t.Epoch+1, t.Epoch
		if t.Epoch >= r.maxEpoch() {
			if q.FreshID < 0 {
				return Decision{NeedID: true}
			}
			c.NextProducerID = q.FreshID
		}
	}
	return Decision{Command: c, Response: nextProducer(t.ProducerID, c.Epoch, c.NextProducerID)}
}

// bumpEpochOnEmptyAbort bumps the epoch of a producer that aborts an empty transaction. Otherwise a
// write still in flight could begin one.
func (r StateMachine) bumpEpochOnEmptyAbort(t *metadata.Txn, q EndTxnRequest) Decision {
	again := InitProducerIDRequest{ID: t.ID, TimeoutMillis: t.TimeoutMillis, Producer: q.Producer, FreshID: q.FreshID, NowMillis: q.NowMillis}
	if t.Epoch >= r.maxEpoch() {
		return again.withNewProducerID(t.Revision, t.ProducerID, t.Epoch)
	}
	d, _ := r.InitProducerID(t, again)
	return d
}
