package batch

import "encoding/binary"

// ControlType is the kind of a control record, from its key.
type ControlType int16

// The control records that the data path knows; others (of the KRaft metadata log) are possible.
const (
	ControlNone   ControlType = -1 // a batch of data, or a control batch that compaction has emptied
	ControlAbort  ControlType = 0
	ControlCommit ControlType = 1
)

// EndsTxn reports whether t is a commit or an abort.
func (t ControlType) EndsTxn() bool { return t == ControlAbort || t == ControlCommit }

// TxnMarker describes how a transaction ended (EndTransactionMarker in Kafka, KIP-98).
type TxnMarker struct {
	ProducerID       int64
	ProducerEpoch    int16
	CoordinatorEpoch int32
	Commit           bool
	Timestamp        int64 // ms since 1970
	// Decision distinguishes the transactions of one producer epoch; 0: none. It is Karst's own,
	// and is stored in a header of the control record, which Kafka and its clients ignore.
	Decision uint64
}

const decisionHeader = "karst"

const maxMarkerBytes = 128

// EndTxnMarker makes the control batch that ends a transaction in a partition. Base offset and leader epoch are for the
// log to stamp.
func EndTxnMarker(m TxnMarker) Batch {
	kind := ControlAbort
	if m.Commit {
		kind = ControlCommit
	}
	value := make([]byte, 6) // version 0, coordinator epoch
	putInt32(value[2:], m.CoordinatorEpoch)
	w := NewBuilder(BuilderOptions{
		HasProducer: true, ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch, BaseSequence: -1,
		Transactional: true, Control: true, MaxBytes: maxMarkerBytes,
	})
	key := []byte{0, 0, 0, byte(kind)} // version 0, type
	r := Record{Timestamp: m.Timestamp, Key: key, Value: value}
	if m.Decision != 0 {
		r.Headers = []Header{{Key: []byte(decisionHeader), Value: binary.BigEndian.AppendUint64(nil, m.Decision)}}
	}
	if err := w.Append(r); err != nil {
		panic(err) // a record of constant size always fits
	}
	b, err := w.Build()
	if err != nil {
		panic(err)
	}
	return b
}

// ParseControl returns the control type of any batch, which determines its effect on its producer's
// transaction. Readers must use it and not Batch.Control: that bit stays set when compaction
// empties a marker, which it does only after all records of the transaction are gone. Such a batch
// does not end a transaction, here as in Kafka.
//
// coordinatorEpoch is that of a commit or abort marker, and -1 for other types. Other types are not
// an error; nor are later versions of the key and value, which may only add fields.
func ParseControl(b Batch) (kind ControlType, coordinatorEpoch int32, err error) {
	if !b.Control() || b.RecordCount() < 1 {
		return ControlNone, -1, nil
	}
	r := NewReader(0)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return ControlNone, -1, err
	}
	if !r.Next() {
		return ControlNone, -1, r.Err()
	}
	key, value := r.rec.Key, r.rec.Value
	if len(key) < 4 {
		return ControlNone, -1, invalidf("control record key is too short: %d bytes", len(key))
	}
	kind = ControlType(binary.BigEndian.Uint16(key[2:]))
	if !kind.EndsTxn() {
		return kind, -1, nil
	}
	if len(value) < 6 {
		return ControlNone, -1, invalidf("transaction marker value is too short: %d bytes", len(value))
	}
	return kind, int32(binary.BigEndian.Uint32(value[2:])), nil
}

// MarkerDecision returns TxnMarker.Decision of a commit or abort marker, or 0 if it has none.
func MarkerDecision(b Batch) uint64 {
	r := NewReader(0)
	defer r.Close()
	if r.Reset(b) != nil || !r.Next() {
		return 0
	}
	for _, h := range r.rec.Headers {
		if string(h.Key) == decisionHeader && len(h.Value) == 8 {
			return binary.BigEndian.Uint64(h.Value)
		}
	}
	return 0
}
