package batch

import (
	"encoding/binary"
	"fmt"
	"time"
)

// ValidationRules are a topic's validation rules. They are read only. Now and NoZstd vary by
// request, so callers copy the topic's rules and set those two.
type ValidationRules struct {
	// MaxBytes is max.message.bytes: the largest batch as sent and as stored, header included. 0 is no limit.
	MaxBytes int
	// MaxDecompressedRecordBytes is max.decompressed.message.bytes: the largest record in a
	// compressed batch, without the bytes of its length. 0 is no limit.
	MaxDecompressedRecordBytes int
	// MaxDecompressedBytes bounds what a whole batch decompresses to. 0 is the format's own limit.
	MaxDecompressedBytes int
	// MaxRecordBytes bounds one message inside an old client's compressed message set, because each
	// message must be held in memory whole. 0 is no limit.
	MaxRecordBytes int
	// Compacted rejects records without a key.
	Compacted bool
	// Now is the time of the append in ms since 1970.
	Now int64
	// LogAppendTime stamps Now over the producer's timestamps (message.timestamp.type).
	LogAppendTime bool
	// BeforeMax and AfterMax bound how far a producer's timestamp may lie before and after Now
	// (message.timestamp.before.max.ms and after.max.ms). NoTimestampLimit switches a bound off;
	// neither applies to records without a timestamp (-1) nor with LogAppendTime.
	BeforeMax, AfterMax time.Duration
	// KeepProducerCodec keeps the producer's codec (compression.type=producer). Otherwise batches
	// with another codec are recompressed with Target at Level.
	KeepProducerCodec bool
	Target            Codec
	// Level is the level of Target in its own scale, 0 for its default.
	Level int
	// HeaderOnly skips the validation of records: CRC and header are checked, records are not decompressed
	// (karst.record.validation=header). Records are still read where a rule needs them: on compacted topics, and when the
	// batch is recompressed.
	HeaderOnly bool
	// NoZstd rejects zstd, which requests before Produce v7 may not carry (KIP-110).
	NoZstd bool
	// AllowControl accepts control batches, which only brokers write.
	AllowControl bool
	// Check, if set, is applied to each record, even with HeaderOnly. It is used for one batch
	// only.
	Check RecordCheck
}

// NoTimestampLimit as BeforeMax or AfterMax switches the bound off.
const NoTimestampLimit = time.Duration(1<<63 - 1)

// Validated is a batch that has passed validation and may be appended.
type Validated struct {
	// Batch aliases the bytes given to ValidateProduced, which were stamped in place, unless
	// Rebuilt. Base offset and leader epoch are still the producer's: the log stamps them.
	Batch Batch
	// Records is the number of records.
	Records int
	// Rebuilt reports that Batch is a new allocation, because it was recompressed or converted.
	Rebuilt bool
}

// ValidateProduced validates the records that a Produce request of version 3 or later carries for a
// partition, which must be exactly one batch of magic 2. Trailing bytes that do not form a whole
// batch are ignored, as in Kafka. The batch is stamped with the timestamp type and the true maximum
// timestamp, and recompressed if the topic has its own codec.
//
// The errors are *CorruptError, *InvalidError, *TimestampError, *TooLargeError,
// *UnsupportedCodecError and ErrMissingProducerEpoch. On an error the bytes are unchanged. Kafka's
// equivalent is LogValidator.
func ValidateProduced(set []byte, r *ValidationRules) (Validated, error) {
	b, err := onlyBatch(set)
	if err != nil {
		return Validated{}, err
	}
	if b.Codec() == Zstd && r.NoZstd {
		return Validated{}, &UnsupportedCodecError{Codec: Zstd}
	}
	if r.MaxBytes > 0 && len(b) > r.MaxBytes {
		return Validated{}, &TooLargeError{Size: len(b), Max: r.MaxBytes}
	}
	if err := b.Check(); err != nil {
		return Validated{}, err
	}
	if err := checkHeader(b, r); err != nil {
		return Validated{}, err
	}
	target := r.storedCodec(b.Codec())
	if r.skipsRecords() && target == b.Codec() {
		return admitHeader(b, r)
	}
	return admitRecords(b, r, target)
}

func (r *ValidationRules) skipsRecords() bool { return r.HeaderOnly && !r.Compacted && r.Check == nil }

// storedCodec is the codec that a batch of codec c is stored with.
func (r *ValidationRules) storedCodec(c Codec) Codec {
	if r.KeepProducerCodec {
		return c
	}
	return r.Target
}

// onlyBatch returns the only batch in the records of a Produce request.
func onlyBatch(set []byte) (Batch, error) {
	first, rest, err := cutEntry(set)
	if err != nil {
		return nil, err
	}
	if first == nil {
		return nil, invalidf("produce requests of version 3 and later must have exactly one record batch per partition")
	}
	if first[posMagic] != magicV2 {
		return nil, invalidf("produce requests of version 3 and later must have record batches of magic 2, not %d",
			first[posMagic])
	}
	if len(first) < MinSize {
		return nil, &CorruptError{Reason: fmt.Sprintf("batch of %d bytes is smaller than a header", len(first))}
	}
	second, _, err := cutEntry(rest)
	if err != nil {
		return nil, err
	}
	if second != nil {
		return nil, invalidf("there is more than one record batch for the partition")
	}
	return Batch(first), nil
}

// cutEntry splits the first complete batch or message set entry off p. It returns nil if p is empty or ends inside the
// entry, as Kafka's ByteBufferLogInputStream does.
func cutEntry(p []byte) (entry, rest []byte, err error) {
	if len(p) < overhead {
		return nil, nil, nil
	}
	size := int(Batch(p).i32(posSize))
	if size < minMessage {
		return nil, nil, &CorruptError{Reason: fmt.Sprintf("record size %d is less than the smallest possible", size)}
	}
	if len(p) <= posMagic {
		return nil, nil, nil
	}
	if p[posMagic] > magicV2 {
		return nil, nil, badMagic(int8(p[posMagic]))
	}
	size += overhead
	if size > len(p) {
		return nil, nil, nil
	}
	return p[:size:size], p[size:], nil
}

func checkHeader(b Batch, r *ValidationRules) error {
	switch {
	case b.BaseOffset() != 0:
		return invalidf("the base offset of the record batch should be 0, but it is %d", b.BaseOffset())
	case b.LastOffsetDelta() < 0:
		return invalidf("record batch has an invalid offset range")
	case b.RecordCount() <= 0:
		return invalidf("record batch has an invalid record count of %d", b.RecordCount())
	case b.RecordCount()-1 != b.LastOffsetDelta():
		return invalidf("record batch has offsets for %d records, but a record count of %d",
			int64(b.LastOffsetDelta())+1, b.RecordCount())
	case b.Control() && !r.AllowControl:
		return invalidf("clients are not allowed to write control records")
	case !b.Codec().known():
		return invalidf("record batch has an unknown codec: %d", int(b.Codec()))
	}
	if b.ProducerID() < 0 || b.Control() {
		return nil
	}
	if b.BaseSequence() < 0 {
		return invalidf("invalid sequence number %d in a record batch with producer id %d", b.BaseSequence(), b.ProducerID())
	}
	if b.ProducerEpoch() < 0 {
		return ErrMissingProducerEpoch
	}
	return nil
}

// admitHeader trusts the header and checks only that its two timestamps are within the topic's bounds.
func admitHeader(b Batch, r *ValidationRules) (Validated, error) {
	bounds := r.bounds()
	for _, ts := range [...]int64{b.BaseTimestamp(), b.MaxTimestamp()} {
		if !bounds.contains(ts) {
			return Validated{}, &TimestampError{Records: []RecordError{{Message: bounds.errorMessage(ts)}}}
		}
	}
	r.stampTimestamps(b, b.MaxTimestamp(), false)
	return Validated{Batch: b, Records: int(b.RecordCount())}, nil
}

// admitRecords validates each record, and recompresses in the same pass if the codec changes.
func admitRecords(b Batch, r *ValidationRules, target Codec) (Validated, error) {
	var s stream
	recompress := target != b.Codec()
	if recompress {
		s.tee = newCompressor(target, r.Level, append(make([]byte, 0, len(b)), b[:HeaderSize]...),
			sizeLimitOrDefault(r.MaxBytes), false)
		defer s.tee.drop()
	}
	tee := s.tee
	c := newChecker(b, r)
	if err := c.check(&s, b); err != nil {
		return Validated{}, err
	}
	if recompress {
		out, err := tee.finish()
		if err != nil {
			return Validated{}, err
		}
		b = Batch(out)
		b.setCodec(target)
	}
	r.stampTimestamps(b, c.maxTimestamp, recompress)
	return Validated{Batch: b, Records: int(b.RecordCount()), Rebuilt: recompress}, nil
}

// setCodec puts length and codec into the header of a batch whose records were replaced; the CRC is stale afterwards.
func (b Batch) setCodec(c Codec) {
	putInt32(b[posSize:], int32(len(b)-overhead))
	binary.BigEndian.PutUint16(b[posAttrs:], uint16(b.Attributes()&^maskCodec|int16(c)))
}

// stampTimestamps sets the header's timestamp fields as the topic requires. Only the cleaner may
// set a delete horizon. It recomputes the CRC if it changed a field or stale is set.
func (r *ValidationRules) stampTimestamps(b Batch, maxTimestamp int64, stale bool) {
	attrs := b.Attributes() &^ (bitAppend | bitHorizon)
	if r.LogAppendTime {
		attrs |= bitAppend
		maxTimestamp = r.Now
	}
	if !stale && attrs == b.Attributes() && maxTimestamp == b.MaxTimestamp() {
		return
	}
	binary.BigEndian.PutUint16(b[posAttrs:], uint16(attrs))
	binary.BigEndian.PutUint64(b[posMaxTS:], uint64(maxTimestamp))
	b.updateCRC()
}
