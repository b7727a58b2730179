package batch

import (
	"encoding/binary"
	"io"
	"math"
)

// The functions in this file build batches for a log that ingests the records of another log.
// Unlike ValidateProducedLegacy, they keep the offsets, and apply none of the topic's rules.

// plainRunBytes bounds the uncompressed messages that become one batch, so that a consumer with a
// small fetch size is not sent much more than the source would send.
const plainRunBytes = 64 << 10

// IsLegacy reports whether p begins with a message of format 0 or 1.
func IsLegacy(p []byte) bool { return len(p) > posMagic && p[posMagic] < magicV2 }

// UpConvert converts the start of a fetched message set of format 0 or 1 into one batch: a compressed
// message, or a run of plain ones. Offsets, timestamps and their type, and the codec stay. Messages
// below from are left out, and b is nil if none remains. The batch has no leader epoch.
//
// Errors: ErrTruncated if set ends inside its first message, *CorruptError, *InvalidError.
func UpConvert(set []byte, from int64) (b Batch, rest []byte, err error) {
	e, rest, err := cutEntry(set)
	if err != nil {
		return nil, set, err
	}
	if e == nil {
		return nil, set, ErrTruncated
	}
	first, err := parsePlain(e)
	if err != nil {
		return nil, set, err
	}
	u := upConverter{from: from, like: first}
	defer u.drop()
	if first.codec == None {
		rest, err = u.addUncompressedRun(set)
	} else {
		err = u.addWrapped(Batch(e).BaseOffset())
	}
	if err == nil && u.w != nil {
		b, err = u.w.Build()
	}
	if err != nil {
		return nil, set, err
	}
	return b, rest, nil
}

// upConverter builds a batch that begins at the first offset that it keeps.
type upConverter struct {
	from int64
	like legacyRecord // the message whose codec and timestamp type the batch takes
	w    *Builder
}

func (u *upConverter) add(offset int64, m *legacyRecord) error {
	if offset < u.from {
		return nil
	}
	if u.w == nil {
		u.w = NewBuilder(BuilderOptions{
			Codec: u.like.codec, BaseOffset: offset, LeaderEpoch: -1, KeepOffsets: true,
			LogAppendTime: u.like.logAppend, AppendTime: u.like.timestamp,
		})
	}
	return u.w.Append(Record{Offset: offset, Timestamp: m.timestamp, Key: m.key, Value: m.value})
}

func (u *upConverter) drop() {
	if u.w != nil {
		u.w.Discard()
	}
}

// addUncompressedRun adds consecutive uncompressed messages for as long as they fit in one batch.
// It stops at a message that it cannot read, and the next call of UpConvert reports that message.
func (u *upConverter) addUncompressedRun(set []byte) (rest []byte, err error) {
	base := Batch(set).BaseOffset()
	for rest = set; len(set)-len(rest) < plainRunBytes; {
		e, after, err := cutEntry(rest)
		if err != nil || e == nil {
			break
		}
		m, err := parsePlain(e)
		offset := Batch(e).BaseOffset()
		if err != nil || m.codec != None || m.logAppend != u.like.logAppend ||
			m.logAppend && m.timestamp != u.like.timestamp || offset-base > math.MaxInt32 {
			break
		}
		if err := u.add(offset, &m); err != nil {
			return set, err
		}
		rest = after
	}
	return rest, nil
}

// addWrapped adds the messages inside a compressed one, whose own offset is that of its last
// message. Their offsets are absolute in format 0 and relative in format 1 (KIP-31). Compaction
// leaves holes in both, so the distance is known only after a first pass.
func (u *upConverter) addWrapped(last int64) error {
	var shift int64
	if u.like.magic == 1 {
		err := eachWrapped(&u.like, func(offset int64, _ *legacyRecord) error {
			shift = last - offset
			return nil
		})
		if err != nil {
			return err
		}
	}
	return eachWrapped(&u.like, func(offset int64, m *legacyRecord) error { return u.add(offset+shift, m) })
}

func eachWrapped(wrapper *legacyRecord, visit func(offset int64, m *legacyRecord) error) error {
	if wrapper.codec > LZ4 {
		return invalidf("message set of magic %d cannot be compressed with %s", wrapper.magic, wrapper.codec)
	}
	var s stream
	if err := s.openAs(wrapper.codec, wrapper.value, 0, wrapper.magic == 0); err != nil {
		return err
	}
	defer s.close()
	for seen := false; ; seen = true {
		e, err := s.takeEntry()
		switch {
		case err == io.EOF && seen:
			return nil
		case err == io.EOF:
			return invalidf("compressed message has no messages inside")
		case err != nil:
			return err
		}
		m, err := parseInnerMessage(e, wrapper)
		if err == nil {
			err = visit(Batch(e).BaseOffset(), &m)
		}
		if err != nil {
			return err
		}
	}
}

// NewGapFiller returns a batch without records that covers the offsets [from, to). A batch spans at
// most 2^31 offsets, so for a longer range it covers the last ones.
func NewGapFiller(from, to int64, epoch int32) Batch {
	from = max(from, to-math.MaxInt32)
	w := NewBuilder(BuilderOptions{BaseOffset: from, LeaderEpoch: epoch})
	defer w.Discard()
	w.lastDelta = int32(to - 1 - from)
	b := make(Batch, HeaderSize)
	w.writeHeader(b)
	b.updateCRC()
	return b
}

// IsGapFiller reports whether b was made by NewGapFiller to fill a gap in the offsets. A batch that
// compaction has emptied has no records either, but it keeps its timestamp.
func (b Batch) IsGapFiller() bool { return b.RecordCount() == 0 && b.MaxTimestamp() < 0 }

// SliceFromOffset returns a new batch with the offsets of b from the given one on, which must lie
// within b. Its records and its last sequence number are those of b.
func SliceFromOffset(b Batch, from int64) (Batch, error) {
	sequence := b.BaseSequence()
	if sequence >= 0 {
		sequence = int32((int64(sequence) + from - b.BaseOffset()) & math.MaxInt32)
	}
	w := NewBuilder(BuilderOptions{
		Codec: b.Codec(), BaseOffset: from, LeaderEpoch: b.LeaderEpoch(), KeepOffsets: true,
		HasProducer: true, ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(), BaseSequence: sequence,
		Transactional: b.Transactional(), LogAppendTime: b.LogAppendTime(), AppendTime: b.MaxTimestamp(),
	})
	defer w.Discard()
	r := NewReader(0)
	defer r.Close()
	err := r.Reset(b)
	for err == nil && r.Next() {
		if r.Record().Offset >= from {
			err = w.Append(*r.Record())
		}
	}
	if err == nil {
		err = r.Err()
	}
	out := WithoutRecords(b)
	if err == nil && w.Len() > 0 {
		out, err = w.Build()
	}
	if err != nil {
		return nil, err
	}
	out.SetBaseOffset(from)
	putInt32(out[posLast:], int32(b.LastOffset()-from))
	binary.BigEndian.PutUint32(out[posSeq:], uint32(sequence))
	out.updateCRC()
	return out, nil
}
