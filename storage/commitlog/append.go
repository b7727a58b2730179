package commitlog

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// AppendResult is the result of an append.
type AppendResult struct {
	First, Last int64 // offsets of the batch's first and last record; -1 for none
	Duplicate   bool  // the batch was a retry and was not written; the offsets are the original's
	AppendTime  int64 // ms; -1 without log-append time. For a retry, the stored batch's largest timestamp
	LogStart    int64
	End         int64 // the log end offset after this append
}

// AppendOptions holds the arguments of an append other than the batch.
type AppendOptions struct {
	Epoch int32     // the leader epoch of the caller
	Now   time.Time // when the request arrived
	// Marker indicates that the batch is the control batch that ends a transaction. A marker for a
	// finished transaction is accepted, because the coordinator retries it (KAFKA-19999).
	Marker bool
	// Guard, unless nil, is the producer's transaction state from before the caller asked the
	// coordinator. Records are rejected if a marker has been written since, because their
	// transaction has then ended. A marker is rejected if a transaction has started or ended since.
	Guard *producer.TxnGuard
	// Held, unless nil, is checked under the append lock. While it is set, appends get
	// ErrAppendsOnHold.
	Held *atomic.Bool
}

// ErrAppendsOnHold rejects an append because of AppendOptions.Held.
var ErrAppendsOnHold = errors.New("appends are on hold")

// Append appends one batch as the leader. It sets the base offset and the leader epoch in b, writes
// it with one system call and does not retain it.
//
// It rejects the batch with *StaleEpochError, *SegmentTooSmallError, the errors of
// producer.State.CheckBatch or CheckMarker, *producer.TxnStateError if b does not match o.Marker,
// *producer.TxnChangedError for o.Guard, *files.FullError, *files.StallError, *files.OfflineError
// or *files.CorruptError. Any other error is a failed write that was rolled back.
func (l *Log) Append(b batch.Batch, o AppendOptions) (AppendResult, error) {
	if err := l.readyToWrite(); err != nil {
		return AppendResult{}, err
	}
	m, err := markerOf(b, o.Marker)
	if err != nil {
		return AppendResult{}, err
	}
	var a AppendResult
	l.writer.mu.Lock()
	if o.Marker {
		a, err = l.writer.appendMarkerLocked(b, m, o)
	} else {
		a, err = l.writer.appendLocked(b, o)
	}
	l.writer.mu.Unlock()
	return l.afterAppend(a, err)
}

// WriterIdle reports whether no append is in progress. It does not wait, even if the disk hangs.
func (l *Log) WriterIdle() bool {
	idle := l.writer.mu.TryLock()
	if idle {
		l.writer.mu.Unlock()
	}
	return idle
}

// markerOf parses b as a transaction marker if the caller expects a marker. If the caller expects
// data, it rejects a control batch.
func markerOf(b batch.Batch, expected bool) (m producer.Marker, err error) {
	if !expected {
		if b.Control() {
			return m, &producer.TxnStateError{
				ProducerID: b.ProducerID(), Reason: "clients cannot write control batches",
			}
		}
		return m, nil
	}
	m, ok := producer.ParseMarker(b)
	if !ok {
		return m, &producer.TxnStateError{ProducerID: b.ProducerID(), Reason: "not a transaction marker"}
	}
	return m, nil
}

// TxnGuard returns the current transaction state of a producer, for a later guarded append.
func (l *Log) TxnGuard(producerID int64) (producer.TxnGuard, error) {
	if err := l.readyToWrite(); err != nil {
		return producer.TxnGuard{}, err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	l.writer.dropIngestedProducersLocked(l.writer.epochFence.Load() - 1)
	return l.writer.mu.producers.TxnGuard(producerID), nil
}

// CheckWritable returns a *StallError or a *FullError while the log directory rejects writes from
// producers. It takes no lock. Callers can poll it, because no append is needed to detect that the
// disk is writable again.
func (l *Log) CheckWritable() error {
	h := l.dir()
	return cmp.Or(h.stallError(), h.fullError(forProducer, 0))
}

// readyToWrite loads the log for a write. While the disk is stalled it returns an error
// immediately, so that the caller does not wait for a lock that a hung write holds.
func (l *Log) readyToWrite() error {
	if err := l.dir().stallError(); err != nil {
		return cmp.Or(l.health.check(), err)
	}
	return l.Load()
}

// afterAppend does the slow work outside the append lock: it syncs for flush.messages and reports a failed directory.
func (l *Log) afterAppend(a AppendResult, err error) (AppendResult, error) {
	if n := l.config.Load().FlushMessages; err == nil && n > 0 && l.end.Load()-l.durable.Load() >= n {
		err = l.Sync()
	}
	if err != nil {
		l.health.reportOffline()
		return AppendResult{First: -1, Last: -1, AppendTime: -1, LogStart: l.start.Load(), End: l.end.Load()}, err
	}
	return a, nil
}
