package batch

import "hash/crc32"

// A compressed batch of a few kilobytes can hold a record of 2 GiB. The broker's background work
// therefore streams a large record in chunks, and keeps only its key in memory.

// MaxUnchunkedRecordBytes is the size up to which a record is read whole, because reading it in
// chunks would save little.
const MaxUnchunkedRecordBytes = 1 << 20

// NextWithSizeLimit is Next, but a record above limit bytes is returned without its content: it has
// no headers, and its value is empty unless it is null.
func (r *Reader) NextWithSizeLimit(limit int) bool {
	size, ok := r.nextSize()
	if !ok || size <= limit {
		return ok && r.readWholeRecord(size)
	}
	f := r.openLargeRecord(size)
	if n := f.varint32(); n >= 0 {
		r.rec.Key = []byte{}
		f.visitChunks(int(n), func(p []byte) { r.rec.Key = append(r.rec.Key, p...) })
	}
	if n := f.varint32(); n >= 0 {
		r.rec.Value = []byte{}
		f.visitChunks(int(n), func(p []byte) { r.omittedCRC = crc32.Update(r.omittedCRC, castagnoli, p) })
	}
	f.skipHeaders()
	r.err = f.err
	return r.err == nil
}

// ValueOmitted reports whether NextWithSizeLimit has omitted the value and the headers of the
// current record.
func (r *Reader) ValueOmitted() bool { return r.valueOmitted }

// ValueCRC is the CRC-32C of the current record's value, also if NextWithSizeLimit has left the
// value out.
func (r *Reader) ValueCRC() uint32 {
	if r.valueOmitted {
		return r.omittedCRC
	}
	return crc32.Checksum(r.rec.Value, castagnoli)
}

// openLargeRecord reads a record's offset and timestamp, and returns its fields from the key on.
func (r *Reader) openLargeRecord(size int) *fieldReader {
	f := &fieldReader{s: &r.s, left: size}
	f.skip(1) // attributes, none defined
	r.rec = Record{Timestamp: r.baseTimestamp + f.varint64()}
	r.rec.Offset = r.baseOffset + int64(f.varint32())
	if r.logAppendTime {
		r.rec.Timestamp = r.appendTime
	}
	r.valueOmitted, r.omittedCRC = true, 0
	return f
}

// visitChunks hands the next n bytes to the function visit, one chunk at a time.
func (f *fieldReader) visitChunks(n int, visit func([]byte)) {
	if n > f.left {
		f.fail(badLength)
	}
	for n > 0 && f.err == nil {
		if f.err = f.s.ensureUnreadByte(); f.err == nil {
			part := min(n, len(f.s.buf))
			visit(f.s.buf[:part])
			f.s.buf, f.left, n = f.s.buf[part:], f.left-part, n-part
		}
	}
}

// copyLargeRecord adds the next record of r, which has size bytes, to the batch. If keep is false,
// it skips the record.
func (w *Builder) copyLargeRecord(r *Reader, size int, keep bool) error {
	f := r.openLargeRecord(size)
	if !keep || f.err != nil {
		f.skip(f.left)
		return f.err
	}
	if err := w.beginRecord(&r.rec, f.left); err != nil {
		return err
	}
	w.flush()
	f.visitChunks(f.left, func(p []byte) {
		if w.err == nil {
			w.err = w.enc.write(p)
		}
	})
	if f.err != nil {
		return f.err
	}
	return w.err
}
