package files

import "encoding/binary"

// A .txnindex file lists the transactions of a segment that were aborted, in the order of their markers, 34 bytes each
// (Kafka: TransactionIndex): version int16 = 0, producerId int64, FirstOffset int64, LastOffset int64 (of the marker),
// lastStableOffset int64. It exists only where there is one. Losing an entry would turn aborted data into committed
// data (KAFKA-13727), so it is synced with the log and rebuilt with it.
const TxnEntrySize = 34

type TxnEntry struct{ ProducerID, First, Last, Stable int64 }

// AbortedTxn is a transaction that a reader at read_committed has to leave out.
type AbortedTxn struct {
	ProducerID int64
	First      int64 // its first offset
	Last       int64 // offset of the abort marker
}

func EncodeTxns(dst []byte, es []TxnEntry) []byte {
	be := binary.BigEndian
	for _, e := range es {
		dst = be.AppendUint16(dst, 0)
		dst = be.AppendUint64(dst, uint64(e.ProducerID))
		dst = be.AppendUint64(dst, uint64(e.First))
		dst = be.AppendUint64(dst, uint64(e.Last))
		dst = be.AppendUint64(dst, uint64(e.Stable))
	}
	return dst
}

// DecodeTxns reads a transaction index; whole is false when it is damaged.
func DecodeTxns(p []byte) (es []TxnEntry, whole bool) {
	be := binary.BigEndian
	last := int64(-1)
	for ; len(p) >= TxnEntrySize; p = p[TxnEntrySize:] {
		e := TxnEntry{int64(be.Uint64(p[2:])), int64(be.Uint64(p[10:])), int64(be.Uint64(p[18:])), int64(be.Uint64(p[26:]))}
		if be.Uint16(p) != 0 || e.ProducerID < 0 || e.First < 0 || e.First > e.Last || e.Last <= last || e.Stable < 0 || e.Stable > e.Last+1 {
			return es, false
		}
		es = append(es, e)
		last = e.Last
	}
	return es, len(p) == 0
}
