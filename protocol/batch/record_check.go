package batch

import (
	"encoding/binary"
	"errors"
)

// RecordCheck is a rule about the content of records, such as their schema.
type RecordCheck interface {
	// Check returns the reason why a record is rejected, or nil. The arguments are valid only
	// during the call. An error that wraps ErrValidationUnavailable ends the batch's validation and
	// is returned unchanged.
	Check(key, value []byte, headers []Header) error
	// Bytes is the most memory that Check uses at a time. If a record needs more, Check raises this
	// value and returns ErrValidationUnavailable.
	Bytes() int
	// Needs returns the parts of a key and a value that determine the result for a record without
	// headers. If a record has the same parts as the last one that Check accepted, Check need not
	// be called for it.
	Needs() (key, value RequiredContent)
}

// RequiredContent specifies which part of a key or value a RecordCheck must see.
type RequiredContent uint64

// The values of RequiredContent. Each is a bit mask for the result of prefixOf, which never sets
// the highest bit.
const (
	RequiresNoContent     RequiredContent = 0
	RequiresContentPrefix RequiredContent = 1<<42 - 1 // the first five bytes, or that it is shorter or null
	RequiresFullContent   RequiredContent = 1<<64 - 1
)

func prefixOf(b []byte) RequiredContent {
	switch {
	case len(b) >= 5:
		return RequiredContent(b[4])<<32 | RequiredContent(binary.LittleEndian.Uint32(b))
	case b == nil:
		return 1 << 40
	}
	return 1 << 41
}

// lastAcceptedPart remembers, for the last record that the RecordCheck accepted, the part of its
// key or value on which that result depended.
type lastAcceptedPart struct{ need, prefix RequiredContent }

// ErrValidationUnavailable indicates that a RecordCheck cannot accept or reject a record yet, for
// example because it needs more memory. The batch is unchanged, and the caller may validate it
// again.
var ErrValidationUnavailable = errors.New("the records cannot be validated at the moment")

const (
	// checkedRecordBytes bounds the size of a decompressed record, which a RecordCheck needs in
	// contiguous memory, unless max.message.bytes is larger.
	checkedRecordBytes = 8 << 20
	// maxCheckedHeaders bounds the headers of a checked record. In memory, a header takes 24 times
	// its smallest encoded size.
	maxCheckedHeaders = 10_000
	badHeaderCount    = "a record in a topic with schema validation has more than 10000 headers"
)

func (r *ValidationRules) checkedRecordLimit() int { return max(checkedRecordBytes, r.MaxBytes) }

// recordCheckMemory estimates the memory of the RecordCheck and of the records that are passed to
// it.
func (r *ValidationRules) recordCheckMemory(c Codec) int {
	if r.Check == nil {
		return 0
	}
	if c == None {
		return r.Check.Bytes()
	}
	return r.Check.Bytes() + min(r.checkedRecordLimit(), decompressLimitOrDefault(r.MaxDecompressedBytes))
}

// checkRecordsWithContent is checkRecords for a topic with a RecordCheck.
func (c *checker) checkRecordsWithContent(s *stream, count int32) error {
	var headers []Header
	ofKey, ofValue := c.content.Needs()
	// No record has this prefix, so the first is always checked.
	c.key, c.value = lastAcceptedPart{ofKey, RequiresFullContent}, lastAcceptedPart{ofValue, RequiresFullContent}
	for c.index < count {
		c.skipValidRecords(s, count)
		if c.index == count {
			break
		}
		body, err := c.takeRecord(s)
		if err != nil {
			return err
		}
		r := cursor{p: body}
		r.byte() // attributes, none defined
		h := recordSummary{timestampDelta: r.varint64(), offsetDelta: r.varint32()}
		key, value := r.field(), r.field()
		h.nullKey, headers = key == nil, r.headers(headers[:0])
		if r.bad != "" {
			return c.malformed(r.bad)
		}
		if err := c.content.Check(key, value, headers); err != nil {
			if err := c.rejectContent(err); err != nil {
				return err
			}
			c.index++
			continue
		}
		c.checkRecord(h)
		if len(headers) == 0 && ofKey != RequiresFullContent && ofValue != RequiresFullContent {
			c.key.prefix, c.value.prefix = prefixOf(key)&ofKey, prefixOf(value)&ofValue
		}
	}
	return nil
}

func (c *checker) takeRecord(s *stream) ([]byte, error) {
	size, err := s.recordSize()
	if err != nil {
		return nil, err
	}
	if size < 0 {
		return nil, c.malformed(badSize)
	}
	return s.take(int(size))
}

// rejectContent records that the RecordCheck has rejected the current record. If err wraps
// ErrValidationUnavailable, it returns err instead.
func (c *checker) rejectContent(err error) error {
	if errors.Is(err, ErrValidationUnavailable) {
		return err
	}
	c.rejectedCount++
	if len(c.errs) < maxRecordErrors {
		c.errs = append(c.errs, RecordError{Index: int(c.index), Message: err.Error()})
	}
	return nil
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
		to = append(to, h)
		if h.Key == nil {
			c.fail(badHeader)
		}
	}
	if len(c.p) != 0 {
		c.fail(badSize)
	}
	return to
}
