package producer

import "fmt"

// OutOfOrderSequenceError rejects a batch of an idempotent producer that leaves a sequence gap, is
// older than the five most recent batches, or partly overlaps one of them.
type OutOfOrderSequenceError struct {
	ProducerID int64
	Epoch      int16
	Sequence   int32 // the batch's first sequence
	Last       int32 // the last sequence that was stored, -1 if there is none in this epoch
}

func (e *OutOfOrderSequenceError) Error() string {
	return fmt.Sprintf("producer %d with epoch %d sent out-of-order sequence number %d after %d",
		e.ProducerID, e.Epoch, e.Sequence, e.Last)
}

// EpochError rejects a batch of a producer that was fenced by a newer epoch of the same id.
type EpochError struct {
	ProducerID    int64
	Epoch, Newest int16
}

func (e *EpochError) Error() string {
	return fmt.Sprintf("producer %d epoch %d is fenced by epoch %d", e.ProducerID, e.Epoch, e.Newest)
}

// TxnStateError rejects a batch that does not match the state of its producer's transaction in this
// log: a non-transactional batch while a transaction is open, or a control batch of the wrong kind.
type TxnStateError struct {
	ProducerID int64
	Reason     string
}

func (e *TxnStateError) Error() string { return fmt.Sprintf("producer %d: %s", e.ProducerID, e.Reason) }

// OpenTxnError rejects a batch that would join the open transaction of an older epoch, and share
// its outcome. The producer may retry: the marker of that transaction is usually about to be
// written.
type OpenTxnError struct {
	ProducerID       int64
	Epoch, OpenEpoch int16
	First            int64 // offset of the open transaction
}

func (e *OpenTxnError) Error() string {
	return fmt.Sprintf("producer %d with epoch %d cannot write yet: its transaction from epoch %d, which "+
		"started at offset %d, is still open",
		e.ProducerID, e.Epoch, e.OpenEpoch, e.First)
}

// CoordinatorEpochError rejects a transaction marker from a coordinator that a newer one has
// replaced (KAFKA-16352).
type CoordinatorEpochError struct {
	ProducerID    int64
	Epoch, Newest int32
}

func (e *CoordinatorEpochError) Error() string {
	return fmt.Sprintf("transaction marker for producer %d has coordinator epoch %d, but the latest is %d",
		e.ProducerID, e.Epoch, e.Newest)
}

// TxnChangedError rejects a guarded append because the producer's transaction state has changed
// since its TxnGuard was taken.
type TxnChangedError struct{ Producer int64 }

func (e *TxnChangedError) Error() string {
	return fmt.Sprintf("a transaction of producer %d started or ended concurrently in this partition", e.Producer)
}
