package batch

import (
	"encoding/binary"
	"hash/crc32"
)

// FilterOptions specifies what compaction keeps of a batch.
type FilterOptions struct {
	// Keep is called for each record by its index in the batch, in order.
	Keep func(index int) bool
	// Horizon, in ms since 1970, becomes the time from which tombstones or the marker in the batch may be dropped (KIP-534).
	// A negative value leaves the batch's horizon unchanged.
	Horizon int64
	// MaxDecompressedBytes bounds what the batch decompresses to; 0 is the format's own limit.
	MaxDecompressedBytes int
}

// FilterRecords returns a new batch with only the kept records of b. Offsets, producer, sequence,
// codec, attributes and record timestamps are unchanged (Kafka: MemoryRecords.filterTo). The base
// offset and last offset delta stay even if the first or last record is removed. If no record is
// kept, the result equals that of WithoutRecords. Errors are *InvalidError and *TooLargeError.
func FilterRecords(b Batch, k FilterOptions) (Batch, error) {
	base := b.BaseTimestamp()
	horizon, has := b.DeleteHorizon()
	if k.Horizon >= 0 {
		horizon, has = k.Horizon, true
	}
	if has {
		base = horizon
	}
	w := NewBuilder(BuilderOptions{
		Codec: b.Codec(), BaseOffset: b.BaseOffset(), LeaderEpoch: b.LeaderEpoch(), KeepOffsets: true,
		HasProducer: true, ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(), BaseSequence: b.BaseSequence(),
		Transactional: b.Transactional(), Control: b.Control(), LogAppendTime: b.LogAppendTime(), AppendTime: b.MaxTimestamp(),
	})
	w.baseTimestamp, w.baseFixed = base, true
	if err := w.appendKept(b, k); err != nil {
		w.Discard()
		return nil, err
	}
	if w.Len() == 0 {
		w.Discard()
		return WithoutRecords(b), nil
	}
	out, err := w.Build()
	if err != nil {
		return nil, err
	}
	putInt32(out[posLast:], b.LastOffsetDelta())
	if has {
		binary.BigEndian.PutUint16(out[posAttrs:], uint16(out.Attributes()|bitHorizon))
	}
	out.updateCRC()
	return out, nil
}

func (w *Builder) appendKept(b Batch, k FilterOptions) error {
	r := NewReader(k.MaxDecompressedBytes)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return err
	}
	for i := 0; ; i++ {
		var err error
		switch size, ok := r.nextSize(); {
		case !ok:
			return r.Err()
		case size > MaxUnchunkedRecordBytes:
			err = w.copyLargeRecord(r, size, k.Keep(i))
		case r.readWholeRecord(size) && k.Keep(i):
			err = w.Append(*r.Record())
		}
		if err != nil {
			return err
		}
	}
}

// WithoutRecords returns b's header alone. It preserves the offsets and the producer's last sequence after compaction has removed
// all records.
func WithoutRecords(b Batch) Batch {
	out := make(Batch, HeaderSize)
	copy(out, b[:HeaderSize])
	putInt32(out[posSize:], HeaderSize-overhead)
	binary.BigEndian.PutUint16(out[posAttrs:], uint16(b.Attributes()&(bitAppend|bitTxn|bitControl)))
	binary.BigEndian.PutUint64(out[posBaseTS:], ^uint64(0)) // no timestamp
	putInt32(out[posCount:], 0)
	binary.BigEndian.PutUint32(out[posCRC:], crc32.Checksum(out[crcStart:], castagnoli))
	return out
}
