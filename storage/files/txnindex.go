package files

import "encoding/binary"

// A .txnindex file lists a segment's aborted transactions in the order of their markers. An entry is a version (int16, 0)
// and the four int64 of TxnIndexEntry. The file exists only if it has entries. A lost entry would
// make aborted records look committed (KAFKA-13727), so the file is synced and recovered with the
// log.
const TxnIndexEntrySize = 34

// TxnIndexEntry is an entry of a transaction index. Last is the marker's offset, Stable the last
// stable offset after it.
type TxnIndexEntry struct{ ProducerID, First, Last, Stable int64 }

// AbortedTxn is an aborted transaction, which a read_committed consumer must skip.
type AbortedTxn struct {
	ProducerID int64
	First      int64 // the transaction's first offset
	Last       int64 // offset of the abort marker
}

// EncodeTxnIndex appends the entries to dst.
func EncodeTxnIndex(dst []byte, es []TxnIndexEntry) []byte {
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

// DecodeTxnIndex reads a transaction index. whole is false if the index is corrupt.
func DecodeTxnIndex(p []byte) (es []TxnIndexEntry, whole bool) {
	be := binary.BigEndian
	last := int64(-1)
	for ; len(p) >= TxnIndexEntrySize; p = p[TxnIndexEntrySize:] {
		e := TxnIndexEntry{int64(be.Uint64(p[2:])), int64(be.Uint64(p[10:])), int64(be.Uint64(p[18:])), int64(be.Uint64(p[26:]))}
		if be.Uint16(p) != 0 || e.ProducerID < 0 || e.First < 0 || e.First > e.Last || e.Last <= last || e.Stable < 0 || e.Stable > e.Last+1 {
			return es, false
		}
		es = append(es, e)
		last = e.Last
	}
	return es, len(p) == 0
}
