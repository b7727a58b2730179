package batch

import "slices"

// Record is one record of a batch. Key and Value are nil when they are null and empty, not nil, when their length is 0.
type Record struct {
	Offset    int64
	Timestamp int64 // ms since 1970, -1 none
	Key       []byte
	Value     []byte
	Headers   []Header
}

// Header is a header of a record (KIP-82). Value is nil when it is null.
type Header struct {
	Key   []byte
	Value []byte
}

// Reader iterates over the records of a batch and can be reused for other batches. It does not allocate for a record that
// lies within one decompressed chunk. It is not safe for concurrent use.
type Reader struct {
	limit int
	s     stream
	rec   Record
	err   error

	maxRecord int  // of a record that spans chunks; 0: no limit
	noHeaders bool // headers are checked, but not returned

	valueOmitted bool   // see NextWithSizeLimit
	omittedCRC   uint32 // checksum of the value that NextWithSizeLimit left out

	left          int32 // records to come
	baseOffset    int64
	baseTimestamp int64
	appendTime    int64
	logAppendTime bool
}

// NewReader returns a reader that rejects batches that decompress to more than maxDecompressed
// bytes (0: the format's limit).
func NewReader(maxDecompressed int) *Reader { return &Reader{limit: maxDecompressed} }

// Reset starts over with b, whose bytes must stay as they are until the next Reset or Close. b must
// have passed SplitFirst or Check; its records may be malformed. An error is kept for Err too.
func (r *Reader) Reset(b Batch) error {
	r.Close()
	r.err = nil
	r.left = b.RecordCount()
	r.baseOffset, r.baseTimestamp = b.BaseOffset(), b.BaseTimestamp()
	r.logAppendTime, r.appendTime = b.LogAppendTime(), b.MaxTimestamp()
	if r.left <= 0 {
		return nil
	}
	r.err = r.s.open(b.Codec(), b.Payload(), r.limit)
	r.s.maxTake = r.maxRecord
	return r.err
}

// Next advances to the next record. It returns false at the end of the batch or on an error, which
// Err then returns.
func (r *Reader) Next() bool {
	size, ok := r.nextSize()
	return ok && r.readWholeRecord(size)
}

// nextSize reads the length of the next record.
func (r *Reader) nextSize() (int, bool) {
	if r.err != nil || r.left <= 0 {
		return 0, false
	}
	r.left--
	size, err := r.s.varint32()
	if err == nil && size < 0 {
		err = &InvalidError{Reason: badSize}
	}
	r.err, r.valueOmitted = err, false
	return int(size), err == nil
}

// readWholeRecord reads and parses the next record, whose length prefix has already been read.
func (r *Reader) readWholeRecord(size int) bool {
	body, err := r.s.take(size)
	if err == nil {
		err = r.parse(body)
	}
	r.err = err
	return err == nil
}

// NextOffsetAndTimestamp is Next for a caller that needs only Offset and Timestamp. It takes no
// memory for the record, which a small compressed batch can make as large as 2 GiB.
func (r *Reader) NextOffsetAndTimestamp() bool {
	if r.err != nil || r.left <= 0 {
		return false
	}
	r.left--
	r.valueOmitted = false
	h, n, bad := parseSummary(r.s.buf)
	if bad != "" {
		r.err = &InvalidError{Reason: bad}
		return false
	}
	if n > 0 {
		r.s.buf = r.s.buf[n:]
	} else if h, r.err = r.s.readRecordAcrossChunks(); r.err != nil {
		return false
	}
	r.rec = Record{Offset: r.baseOffset + int64(h.offsetDelta), Timestamp: r.baseTimestamp + h.timestampDelta}
	if r.logAppendTime {
		r.rec.Timestamp = r.appendTime
	}
	return true
}

// parse cuts a record's bytes, which begin after its length, into fields.
func (r *Reader) parse(body []byte) error {
	c := cursor{p: body}
	c.byte() // attributes, none defined
	ts := r.baseTimestamp + c.varint64()
	if r.logAppendTime {
		ts = r.appendTime
	}
	r.rec.Timestamp = ts
	r.rec.Offset = r.baseOffset + int64(c.varint32())
	r.rec.Key = c.field()
	r.rec.Value = c.field()
	r.rec.Headers = r.rec.Headers[:0]
	count := c.varint32()
	if count < 0 || int(count) > len(c.p)/2 {
		c.fail(badHeaders)
	}
	for ; count > 0 && c.bad == ""; count-- {
		h := Header{Key: c.field(), Value: c.field()}
		if h.Key == nil {
			c.fail(badHeader)
		}
		if !r.noHeaders {
			r.rec.Headers = append(r.rec.Headers, h)
		}
	}
	if len(c.p) != 0 {
		c.fail(badSize)
	}
	if c.bad != "" {
		return &InvalidError{Reason: c.bad}
	}
	return nil
}

// AllKeysMatch reports whether test accepts every record of an uncompressed payload. It passes test
// the key and the encoded headers, and is faster than a Reader because it decodes nothing else. It
// returns false at a malformed record; use a Reader to get the error.
func AllKeysMatch(payload []byte, test func(key, headers []byte) bool) bool {
	for records := (cursor{p: payload}); len(records.p) > 0; {
		c := cursor{p: records.field()}
		c.byte()     // attributes
		c.varint64() // timestamp
		c.varint32() // offset
		key := c.field()
		c.field() // value
		if len(c.p) == 0 || !test(key, c.p) {
			return false
		}
	}
	return true
}

// Record returns the current record. It and everything it points to is valid until the next call of Next, Reset or Close;
// Clone makes a copy that stays.
func (r *Reader) Record() *Record { return &r.rec }

// Err returns the error that ended the iteration early: an *InvalidError, or nil.
func (r *Reader) Err() error { return r.err }

// Close releases the pooled memory. The reader can be used again after Reset.
func (r *Reader) Close() {
	r.s.close()
	r.rec = Record{Headers: reusableHeaders(r.rec.Headers)}
	r.left = 0
}

// reusableHeaders empties headers for the next batch; a very long list is not kept.
func reusableHeaders(h []Header) []Header {
	if cap(h) > 1024 {
		return nil
	}
	clear(h[:cap(h)])
	return h[:0]
}

// Clone returns a deep copy.
func (r *Record) Clone() Record {
	c := *r
	c.Key, c.Value = slices.Clone(r.Key), slices.Clone(r.Value)
	c.Headers = slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Key = slices.Clone(c.Headers[i].Key)
		c.Headers[i].Value = slices.Clone(c.Headers[i].Value)
	}
	return c
}

// cursor reads fields from a byte slice. It keeps the first error, after which its results are meaningless.
type cursor struct {
	p   []byte
	bad string
}

func (c *cursor) fail(why string) {
	if c.bad == "" {
		c.bad = why
	}
	c.p = nil
}

func (c *cursor) byte() {
	if len(c.p) == 0 {
		c.fail(badSize)
		return
	}
	c.p = c.p[1:]
}

func (c *cursor) varint32() int32 {
	v, n := varint32(c.p)
	if n <= 0 {
		c.fail(badVarint)
		return 0
	}
	c.p = c.p[n:]
	return v
}

func (c *cursor) varint64() int64 {
	v, n := varint64(c.p)
	if n <= 0 {
		c.fail(badVarint)
		return 0
	}
	c.p = c.p[n:]
	return v
}

// field reads a length-prefixed field; null reads as nil.
func (c *cursor) field() []byte {
	size := c.varint32()
	if size < -1 || int(size) > len(c.p) {
		c.fail(badLength)
	}
	if size < 0 || c.bad != "" {
		return nil
	}
	f := c.p[:size:size]
	c.p = c.p[size:]
	return f
}
