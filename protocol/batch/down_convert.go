package batch

import (
	"encoding/binary"
	"errors"
)

// DownConvertOptions holds the limits of a conversion to an old message format.
type DownConvertOptions struct {
	// From is the first offset that the client wants. Plain entries below it are left out; a compressed batch that holds
	// it is converted whole, and the client skips what it did not ask for.
	From int64
	// MaxBytes bounds what is written; 0 is no limit.
	MaxBytes int
	// WholeFirst writes the first entry or wrapper even when it exceeds MaxBytes.
	WholeFirst bool
	// MaxDecompressedBytes bounds what one batch decompresses to; 0 is the format's own limit.
	MaxDecompressedBytes int
	// MaxRecordBytes bounds one record of a compressed batch, and a first wrapper that exceeds MaxBytes; 0 is no limit.
	MaxRecordBytes int
}

// DownConvert appends to dst the records of batches (whole batches of magic 2, of which the last may be cut) as a message
// set of the given magic, 0 or 1: for Fetch below version 4. A batch without a codec becomes plain entries, one with a codec
// becomes a wrapper. Offsets are kept. The conversion drops record headers, producer ids, control batches and, in magic 0,
// timestamps.
//
// next is the offset after the batches that were converted whole, and at least o.From. If it is
// above o.From although nothing was appended, the offsets below it have no record for a client.
//
// If the first batch cannot be converted, it returns dst unchanged and an error: *UnsupportedCodecError for zstd,
// *CorruptError, *InvalidError or *TooLargeError. A later such batch ends the set, and the client's next fetch starts there.
func DownConvert(dst []byte, batches []byte, magic int8, o DownConvertOptions) (set []byte, next int64, err error) {
	d := downConverter{o: o, magic: magic, dst: dst, start: len(dst), r: NewReader(o.MaxDecompressedBytes)}
	defer d.r.Close()
	d.r.maxRecord, d.r.noHeaders = o.MaxRecordBytes, true
	for next = o.From; ; {
		b, rest, err := SplitFirst(batches)
		if err == nil {
			batches = rest
			err = d.convertBatch(b)
		}
		if err == nil {
			next = max(next, b.NextOffset())
			continue
		}
		if len(d.dst) > d.start || errors.Is(err, ErrTruncated) || errors.Is(err, errFull) {
			return d.dst, next, nil
		}
		return dst, next, err
	}
}

// errFull ends a conversion at its limit.
var errFull = errors.New("message set is full")

type downConverter struct {
	o       DownConvertOptions
	magic   int8
	dst     []byte
	start   int
	r       *Reader
	scratch []byte
}

// convertBatch converts one batch whole, or as many of its plain entries as fit.
func (d *downConverter) convertBatch(b Batch) error {
	if b.Control() || b.LastOffset() < d.o.From {
		return nil
	}
	if b.Codec() == Zstd {
		return &UnsupportedCodecError{Codec: Zstd}
	}
	if err := d.r.Reset(b); err != nil {
		return err
	}
	if b.Codec() == None {
		return d.convertUncompressed(b)
	}
	return d.convertCompressed(b)
}

// outputLimit returns how many bytes dst may hold. With WholeFirst, the first entry may have any
// size.
func (d *downConverter) outputLimit() int {
	if d.o.MaxBytes <= 0 || d.o.WholeFirst && len(d.dst) == d.start {
		return sizeLimitOrDefault(0)
	}
	return d.start + d.o.MaxBytes
}

func (d *downConverter) convertUncompressed(b Batch) error {
	for d.r.Next() {
		rec := d.r.Record()
		if rec.Offset < d.o.From {
			continue
		}
		m := d.message(rec)
		m.logAppend = b.LogAppendTime()
		if len(d.dst)+overhead+minMessageSize(d.magic)+len(rec.Key)+len(rec.Value) > d.outputLimit() {
			return errFull
		}
		d.dst = appendEntry(d.dst, &m, rec.Offset)
	}
	return d.r.Err()
}

func (d *downConverter) message(rec *Record) legacyRecord {
	return legacyRecord{magic: d.magic, timestamp: rec.Timestamp, key: rec.Key, value: rec.Value}
}

// convertCompressed compresses a batch as one message. Its header is written last, when the offset
// and timestamp are known.
func (d *downConverter) convertCompressed(b Batch) error {
	if !d.r.Next() {
		return d.r.Err() // compaction left no record
	}
	w := legacyRecord{magic: d.magic, codec: b.Codec(), logAppend: b.LogAppendTime()}
	head := len(appendLegacyField(appendLegacyField(beginEntry(d.scratch[:0], &w, 0), nil), []byte{}))
	start, room := len(d.dst), d.outputLimit()
	capped := d.o.MaxRecordBytes > 0 && room-start > max(d.o.MaxRecordBytes, d.o.MaxBytes, 2*len(b))
	if capped {
		room = start + max(d.o.MaxRecordBytes, d.o.MaxBytes, 2*len(b))
	}
	d.dst = append(d.dst, make([]byte, head)...)
	enc := newCompressor(w.codec, 0, d.dst, room, d.magic == 0)
	last, maxTimestamp, err := d.compressMessages(enc)
	if err == nil {
		d.dst, err = enc.finish()
	}
	if err != nil {
		enc.drop()
		d.dst = d.dst[:start]
		if errors.As(err, new(*TooLargeError)) && !capped && d.r.Err() == nil {
			return errFull
		}
		return err
	}
	if last < d.o.From { // compaction has removed the batch's later records
		d.dst = d.dst[:start]
		return nil
	}
	w.timestamp = maxTimestamp
	e := d.dst[start:]
	filled := appendLegacyField(beginEntry(e[:0], &w, last), nil)
	binary.BigEndian.PutUint32(e[len(filled):], uint32(len(e)-head))
	endEntry(e)
	return nil
}

// compressMessages writes the current record and all after it as inner messages. Their offsets are relative to the first in
// magic 1 (KIP-31).
func (d *downConverter) compressMessages(enc *compressor) (last, maxTimestamp int64, err error) {
	base := d.r.Record().Offset
	if d.magic == 0 {
		base = 0
	}
	maxTimestamp = noTimestamp
	for {
		rec := d.r.Record()
		m := d.message(rec)
		d.scratch = appendEntry(d.scratch[:0], &m, rec.Offset-base)
		if err := enc.write(d.scratch); err != nil {
			return 0, 0, err
		}
		last, maxTimestamp = rec.Offset, max(maxTimestamp, rec.Timestamp)
		if !d.r.Next() {
			return last, maxTimestamp, d.r.Err()
		}
	}
}
