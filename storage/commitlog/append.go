package commitlog

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Appended is the result of an append.
type Appended struct {
	First, Last int64 // offsets, -1 for none
	Duplicate   bool  // a retry: nothing was written, and the offsets are those of the first time
	AppendTime  int64 // ms; -1 without log-append time. For a retry, the stored batch's largest timestamp
	LogStart    int64
	End         int64 // of the log, after this append
}

// Append appends one batch as the leader of epoch. It stamps offset and epoch into b, writes it with one system call and
// does not keep it. now is the time of the request.
//
// It refuses with *StaleEpochError, *SegmentTooSmallError, the errors of producer.State.Check, *files.FullError,
// *files.StallError, *files.OfflineError or *files.CorruptError. Any other error is a failed write that was rolled back.
func (l *Log) Append(b batch.Batch, epoch int32, now time.Time) (Appended, error) {
	if err := l.readyToWrite(); err != nil {
		return Appended{}, err
	}
	if b.Control() {
		return Appended{}, &producer.TxnStateError{ProducerID: b.ProducerID(), Reason: "control batch from a client"}
	}
	l.writer.mu.Lock()
	a, err := l.writer.appendLocked(b, epoch, now)
	l.writer.mu.Unlock()
	return l.afterAppend(a, err)
}

// AppendMarker appends the control batch that ends a transaction, as the leader of epoch. It accepts a marker for a
// finished transaction, because the coordinator retries until it gets a response (KAFKA-19999).
//
// Errors are those of Append, *producer.CoordinatorEpochError, and *producer.TxnStateError if b is not a marker.
func (l *Log) AppendMarker(b batch.Batch, epoch int32, now time.Time) (Appended, error) {
	if err := l.readyToWrite(); err != nil {
		return Appended{}, err
	}
	m, ok := producer.ParseMarker(b)
	if !ok {
		return Appended{}, &producer.TxnStateError{ProducerID: b.ProducerID(), Reason: "not a transaction marker"}
	}
	l.writer.mu.Lock()
	a, err := l.writer.appendMarkerLocked(b, m, epoch, now)
	l.writer.mu.Unlock()
	return l.afterAppend(a, err)
}

// TxnGuard returns the current transaction state of a producer, for a later guarded append.
func (l *Log) TxnGuard(producerID int64) (producer.TxnGuard, error) {
	if err := l.readyToWrite(); err != nil {
		return producer.TxnGuard{}, err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	return l.writer.mu.producers.Guard(producerID), nil
}

// AppendGuarded is Append for a batch that starts a transaction, which the coordinator verified after g was taken. It
// returns a *producer.TxnChangedError if a marker was written since. Another batch may have started the transaction
// meanwhile: without a marker it is still the same one.
func (l *Log) AppendGuarded(b batch.Batch, epoch int32, now time.Time, g producer.TxnGuard) (Appended, error) {
	if err := l.readyToWrite(); err != nil {
		return Appended{}, err
	}
	if b.Control() {
		return Appended{}, &producer.TxnStateError{ProducerID: b.ProducerID(), Reason: "control batch from a client"}
	}
	l.writer.mu.Lock()
	a, err := Appended{}, l.writer.mu.producers.CheckNotEnded(b.ProducerID(), g)
	if err == nil {
		a, err = l.writer.appendLocked(b, epoch, now)
	}
	l.writer.mu.Unlock()
	return l.afterAppend(a, err)
}

// AppendMarkerGuarded is AppendMarker, but returns a *producer.TxnChangedError if a transaction of the producer has
// started or ended since g was taken.
func (l *Log) AppendMarkerGuarded(b batch.Batch, epoch int32, now time.Time, g producer.TxnGuard) (Appended, error) {
	if err := l.readyToWrite(); err != nil {
		return Appended{}, err
	}
	m, ok := producer.ParseMarker(b)
	if !ok {
		return Appended{}, &producer.TxnStateError{ProducerID: b.ProducerID(), Reason: "not a transaction marker"}
	}
	l.writer.mu.Lock()
	a, err := Appended{}, l.writer.mu.producers.CheckUnchanged(m.ProducerID, g)
	if err == nil {
		a, err = l.writer.appendMarkerLocked(b, m, epoch, now)
	}
	l.writer.mu.Unlock()
	return l.afterAppend(a, err)
}

// Unwritable returns a *StallError or a *FullError while the log's directory refuses appends. It takes no lock, and the
// condition clears without an append.
func (l *Log) Unwritable() error {
	h := l.dir()
	return cmp.Or(h.stallError(), h.fullError())
}

// readyToWrite is Load for writers. It refuses during a stall, before they wait for a lock that a hung write holds.
func (l *Log) readyToWrite() error {
	if err := l.dir().stallError(); err != nil {
		return cmp.Or(l.health.check(), err)
	}
	return l.Load()
}

// afterAppend does the slow work outside the append lock: it syncs for flush.messages and reports a failed directory.
func (l *Log) afterAppend(a Appended, err error) (Appended, error) {
	if n := l.config.Load().FlushMessages; err == nil && n > 0 && l.end.Load()-l.synced.Load() >= n {
		err = l.Sync()
	}
	if err != nil {
		l.health.report()
		return Appended{First: -1, Last: -1, AppendTime: -1, LogStart: l.start.Load(), End: l.end.Load()}, err
	}
	return a, nil
}
