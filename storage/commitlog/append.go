package commitlog

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// Appended says where an append went.
type Appended struct {
	First, Last int64 // offsets, -1 for none
	Duplicate   bool  // a retry: nothing was written, and the offsets are those of the first time
	AppendTime  int64 // ms; -1 unless the batch has log-append time. Of a retry, the stored batch's largest timestamp
	LogStart    int64
	End         int64 // of the log, after this append
}

// Append appends one batch as the leader of epoch. It stamps offset and epoch into b and writes it with one system call;
// it does not keep b. now is the time of the request.
//
// Errors, with nothing written: *StaleEpochError, *SegmentTooSmallError, *FullError, *StallError, *OutOfOrderSequenceError,
// *EpochError, *TxnStateError, *OfflineError, *CorruptError; any other is a failed write whose bytes were cut
// off again.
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

// AppendMarker appends the control batch that ends a transaction, as the leader of epoch. A marker for a transaction
// that is finished already is appended again: its sender repeats it until it is answered (KAFKA-19999).
//
// Errors are those of Append, *CoordinatorEpochError, and *CorruptError when b is no marker.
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

// TxnGuard returns how far the transactions of a producer have come.
func (l *Log) TxnGuard(producerID int64) (producer.TxnGuard, error) {
	if err := l.Load(); err != nil {
		return producer.TxnGuard{}, err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	return l.writer.mu.producers.Guard(producerID), nil
}

// AppendGuarded is Append for a batch that begins a transaction in this log, about which the coordinator was asked after g
// was taken. That another batch began it meanwhile does not matter: no other transaction of the producer can begin here
// before a marker has ended the one that was asked about. Further error: *TxnChangedError.
func (l *Log) AppendGuarded(b batch.Batch, epoch int32, now time.Time, g producer.TxnGuard) (Appended, error) {
	if err := l.Load(); err != nil {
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

// AppendMarkerGuarded is AppendMarker for a transaction that was found undecided here after g was taken. Further error:
// *TxnChangedError.
func (l *Log) AppendMarkerGuarded(b batch.Batch, epoch int32, now time.Time, g producer.TxnGuard) (Appended, error) {
	if err := l.Load(); err != nil {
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

// readyToWrite is ready for writers. It refuses during a stall, before they wait for a lock that a hung write holds.
func (l *Log) readyToWrite() error {
	if err := l.dir().stallError(); err != nil {
		return cmp.Or(l.health.check(), err)
	}
	return l.Load()
}

// afterAppend does, without the lock, what may take long: flush.messages, and telling of a failed directory.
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
