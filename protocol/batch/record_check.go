package batch

import "errors"

// RecordCheck is a rule about the content of records, such as their schema.
type RecordCheck interface {
	// Check returns why a record is refused, or nil. The arguments are valid during the call. An
	// error that wraps ErrUndecided ends the batch's validation and is returned as it is.
	Check(key, value []byte, headers []Header) error
	// Ratio is about how many bytes Check allocates for each byte of a record.
	Ratio() int
}

// ErrUndecided says that a RecordCheck lacks the facts for a verdict. The batch is unchanged, and
// may be admitted again.
var ErrUndecided = errors.New("the records cannot be validated now")

const (
	// checkedRecordBytes bounds a decompressed record that a RecordCheck needs in one piece, unless
	// max.message.bytes is more.
	checkedRecordBytes = 8 << 20
	// maxCheckedHeaders bounds the list of headers, which takes 24 times their smallest size.
	maxCheckedHeaders = 10_000
	badHeaderCount    = "a record of a validated topic has more than 10000 headers"
)

func (r *Rules) checkedRecordLimit() int { return max(checkedRecordBytes, r.MaxBytes) }

// checkBytes is about what a RecordCheck and the records for it take.
func (r *Rules) checkBytes(c Codec, size int) int {
	if r.Check == nil {
		return 0
	}
	if c == None {
		return r.Check.Ratio() * size
	}
	const usualRatio = 8
	record := min(r.checkedRecordLimit(), limitOr(r.MaxDecompressedBytes))
	return record + r.Check.Ratio()*min(record, usualRatio*size)
}

// walkWhole is walk for a topic with a RecordCheck.
func (c *checker) walkWhole(s *stream, count int32) error {
	var headers []Header
	for c.index < count {
		h, key, value, n := parsePlainRecord(s.buf)
		s.buf, headers = s.buf[n:], headers[:0]
		if n == 0 {
			size, err := s.varint32()
			if err != nil {
				return err
			}
			if size < 0 {
				return c.malformed(badSize)
			}
			body, err := s.take(int(size))
			if err != nil {
				return err
			}
			r := cursor{p: body}
			r.byte() // attributes, none defined
			h = head{timestampDelta: r.varint64(), offsetDelta: r.varint32()}
			key, value = r.field(), r.field()
			if h.nullKey, headers = key == nil, r.headers(headers); r.bad != "" {
				return c.malformed(r.bad)
			}
		}
		if err := c.content.Check(key, value, headers); err != nil {
			if err := c.refuseContent(err); err != nil {
				return err
			}
			c.index++
			continue
		}
		c.record(h)
	}
	return nil
}

// refuseContent notes a RecordCheck's refusal of the current record. It returns ErrUndecided.
func (c *checker) refuseContent(err error) error {
	if errors.Is(err, ErrUndecided) {
		return err
	}
	if c.wrong++; len(c.errs) < maxRecordErrors {
		c.errs = append(c.errs, RecordError{Index: int(c.index), Message: err.Error()})
	}
	return nil
}

// parsePlainRecord is the fast path of parseHead with key and value. n is 0 for all other records.
func parsePlainRecord(p []byte) (h head, key, value []byte, n int) {
	size, at := shortVarint(p, 0)
	n = at + int(size>>1)
	if at == 0 || size&1 != 0 || n > len(p) {
		return h, nil, nil, 0
	}
	r := p[:n]
	ts, at := shortVarint(r, at+1)
	offset, next := shortVarint(r, at)
	keySize, keyAt := shortVarint(r, next)
	keyEnd := keyAt + int(keySize>>1)
	valueSize, valueAt := shortVarint(r, keyEnd)
	if at == 0 || next == 0 || keyAt == 0 || valueAt == 0 || keySize&1 != 0 && keySize != 1 || valueSize&1 != 0 ||
		valueAt+int(valueSize>>1) != n-1 || r[n-1] != 0 {
		return h, nil, nil, 0
	}
	h = head{timestampDelta: int64(ts>>1) ^ -int64(ts&1), offsetDelta: int32(offset>>1) ^ -int32(offset&1)}
	if h.nullKey = keySize == 1; !h.nullKey {
		key = r[keyAt:keyEnd]
	}
	return h, key, r[valueAt : n-1], n
}

// headers appends the headers that end a record.
func (c *cursor) headers(to []Header) []Header {
	count := c.varint32()
	if count < 0 || int(count) > len(c.p)/2 {
		c.fail(badHeaders)
	} else if count > maxCheckedHeaders {
		c.fail(badHeaderCount)
	}
	for ; count > 0 && c.bad == ""; count-- {
		h := Header{Key: c.field(), Value: c.field()}
		if to = append(to, h); h.Key == nil {
			c.fail(badHeader)
		}
	}
	if len(c.p) != 0 {
		c.fail(badSize)
	}
	return to
}
