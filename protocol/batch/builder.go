package batch

import (
	"encoding/binary"
	"math"
)

// BuilderOptions specifies the header fields and the limits of the batch that a Builder encodes.
type BuilderOptions struct {
	Codec Codec
	Level int // compression level on the codec's scale; 0 is the codec's default

	BaseOffset  int64
	LeaderEpoch int32
	// KeepOffsets takes the offsets from the records, which must ascend from BaseOffset on; otherwise records are
	// numbered from BaseOffset without gaps.
	KeepOffsets bool

	// HasProducer forces the use of the three fields below. They are also used if any of them is not zero. Otherwise the
	// batch has no producer (-1 in all three).
	HasProducer   bool
	ProducerID    int64
	ProducerEpoch int16
	BaseSequence  int32

	Transactional bool
	Control       bool
	// LogAppendTime marks the batch with that timestamp type; AppendTime (ms since 1970) becomes its MaxTimestamp.
	LogAppendTime bool
	AppendTime    int64
	// MaxBytes makes Append or Build fail with a *TooLargeError when the batch grows beyond it; 0 is the format's limit.
	MaxBytes int
}

// Builder encodes a batch record by record. It compresses incrementally, so that it never holds
// more than the compressed bytes and one block. The caller must finish with Build or Discard. It is
// not safe for concurrent use.
type Builder struct {
	o             BuilderOptions
	enc           *compressor
	scratch       []byte
	count         int32
	lastDelta     int32
	baseTimestamp int64
	baseFixed     bool // baseTimestamp is not that of the first record
	maxTimestamp  int64
	err           error
}

// NewBuilder starts a batch.
func NewBuilder(o BuilderOptions) *Builder {
	w := &Builder{o: o, maxTimestamp: noTimestamp, baseTimestamp: noTimestamp}
	if !o.HasProducer && o.ProducerID == 0 && o.ProducerEpoch == 0 && o.BaseSequence == 0 {
		w.o.ProducerID, w.o.ProducerEpoch, w.o.BaseSequence = -1, -1, -1
	}
	limit := sizeLimitOrDefault(o.MaxBytes)
	w.enc = newCompressor(o.Codec, o.Level, make([]byte, HeaderSize, max(HeaderSize, min(limit, 512))), limit, false)
	if !o.Codec.known() {
		w.err = invalidf("unknown %s", o.Codec)
	}
	return w
}

// Append adds a record; its bytes are copied. The builder keeps its first error.
func (w *Builder) Append(r Record) error {
	if w.err == nil {
		w.err = w.append(&r)
	}
	return w.err
}

func (w *Builder) append(r *Record) error {
	size := fieldSize(r.Key) + fieldSize(r.Value) + varintSize(int64(len(r.Headers)))
	for _, h := range r.Headers {
		size += varintSize(int64(len(h.Key))) + len(h.Key) + fieldSize(h.Value)
	}
	if err := w.beginRecord(r, size); err != nil {
		return err
	}
	w.appendField(r.Key, r.Key == nil)
	w.appendField(r.Value, r.Value == nil)
	w.scratch = appendVarint(w.scratch, int64(len(r.Headers)))
	for _, h := range r.Headers {
		w.appendField(h.Key, false)
		w.appendField(h.Value, h.Value == nil)
	}
	w.flush()
	return w.err
}

// beginRecord counts a record, and encodes the fields before its key into scratch. rest is the
// encoded size of the key, value and headers.
func (w *Builder) beginRecord(r *Record, rest int) error {
	delta, err := w.offsetDelta(r)
	if err != nil {
		return err
	}
	if w.count == 0 && !w.baseFixed {
		w.baseTimestamp = r.Timestamp
	}
	w.maxTimestamp = max(w.maxTimestamp, r.Timestamp)
	w.count, w.lastDelta = w.count+1, delta

	ts := r.Timestamp - w.baseTimestamp
	size := 1 + varintSize(ts) + varintSize(int64(delta)) + rest
	if size > math.MaxInt32 {
		return &TooLargeError{Size: size, Max: sizeLimitOrDefault(w.o.MaxBytes)}
	}
	w.scratch = append(appendVarint(w.scratch[:0], int64(size)), 0)
	w.scratch = appendVarint(appendVarint(w.scratch, ts), int64(delta))
	return nil
}

// offsetDelta is the offset of r relative to the batch.
func (w *Builder) offsetDelta(r *Record) (int32, error) {
	if !w.o.KeepOffsets {
		return w.count, nil
	}
	delta := r.Offset - w.o.BaseOffset
	if delta < 0 || delta > math.MaxInt32 || w.count > 0 && delta <= int64(w.lastDelta) {
		return 0, invalidf("offset %d is not greater than %d", r.Offset, w.o.BaseOffset)
	}
	return int32(delta), nil
}

// appendField adds a length-prefixed field. Long fields go to the compressor directly.
func (w *Builder) appendField(p []byte, null bool) {
	if null {
		w.scratch = appendVarint(w.scratch, -1)
		return
	}
	w.scratch = appendVarint(w.scratch, int64(len(p)))
	if len(p) <= 64 {
		w.scratch = append(w.scratch, p...)
		return
	}
	w.flush()
	if w.err == nil {
		w.err = w.enc.write(p)
	}
}

func (w *Builder) flush() {
	if w.err == nil {
		w.err = w.enc.write(w.scratch)
	}
	w.scratch = w.scratch[:0]
}

func fieldSize(p []byte) int {
	if p == nil {
		return 1
	}
	return varintSize(int64(len(p))) + len(p)
}

// Len is how many records were appended.
func (w *Builder) Len() int { return int(w.count) }

// Discard abandons the batch and releases the builder.
func (w *Builder) Discard() { w.enc.drop() }

// Build finishes the batch, which is a new allocation, and ends the builder. A batch of no records is an *InvalidError.
func (w *Builder) Build() (Batch, error) {
	if w.err == nil && w.count == 0 {
		w.err = invalidf("batch has no records")
	}
	if w.err != nil {
		w.Discard()
		return nil, w.err
	}
	out, err := w.enc.finish()
	if err != nil {
		return nil, err
	}
	b := Batch(out)
	w.writeHeader(b)
	b.updateCRC()
	return b, nil
}

func (w *Builder) writeHeader(b Batch) {
	attrs := uint16(w.o.Codec)
	for bit, on := range [...]bool{3: w.o.LogAppendTime, 4: w.o.Transactional, 5: w.o.Control} {
		if on {
			attrs |= 1 << bit
		}
	}
	if w.o.LogAppendTime {
		w.maxTimestamp = w.o.AppendTime
	}
	b.SetBaseOffset(w.o.BaseOffset)
	putInt32(b[posSize:], int32(len(b)-overhead))
	b.SetLeaderEpoch(w.o.LeaderEpoch)
	b[posMagic] = magicV2
	binary.BigEndian.PutUint16(b[posAttrs:], attrs)
	putInt32(b[posLast:], w.lastDelta)
	binary.BigEndian.PutUint64(b[posBaseTS:], uint64(w.baseTimestamp))
	binary.BigEndian.PutUint64(b[posMaxTS:], uint64(w.maxTimestamp))
	binary.BigEndian.PutUint64(b[posPID:], uint64(w.o.ProducerID))
	binary.BigEndian.PutUint16(b[posPEpoch:], uint16(w.o.ProducerEpoch))
	putInt32(b[posSeq:], w.o.BaseSequence)
	putInt32(b[posCount:], w.count)
}
