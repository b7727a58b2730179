// Package codec reads and writes the field types of Kafka's coordinator records.
package codec

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

// Reader decodes fields from the front of a slice. Its first error is sticky: after it, every read
// returns a zero value.
type Reader struct {
	Rest     []byte
	Flexible bool // compact strings, bytes and arrays, and tagged fields (KIP-482)
	Err      error
}

// NewValueReader starts reading a flexible record value of version 0.
func NewValueReader(value []byte) *Reader {
	r := NewTaggedFieldReader(value)
	if r.Int16() != 0 {
		r.Fail("unknown version")
	}
	return r
}

// NewTaggedFieldReader starts reading the content of a tagged field.
func NewTaggedFieldReader(data []byte) *Reader { return &Reader{Rest: data, Flexible: true} }

// Fail stops the reader with an error, unless the reader has already failed.
func (r *Reader) Fail(reason string) {
	if r.Err == nil {
		r.Err = errors.New(reason)
	}
	r.Rest = nil
}

// nextBytes returns the next n bytes, or nil if fewer remain.
func (r *Reader) nextBytes(n int) []byte {
	if n < 0 || n > len(r.Rest) {
		r.Fail("unexpected end")
		return nil
	}
	b := r.Rest[:n]
	r.Rest = r.Rest[n:]
	return b
}

// Int16 reads a big-endian integer.
func (r *Reader) Int16() int16 {
	if b := r.nextBytes(2); b != nil {
		return int16(binary.BigEndian.Uint16(b))
	}
	return 0
}

// Int32 reads a big-endian integer.
func (r *Reader) Int32() int32 {
	if b := r.nextBytes(4); b != nil {
		return int32(binary.BigEndian.Uint32(b))
	}
	return 0
}

// Int64 reads a big-endian integer.
func (r *Reader) Int64() int64 {
	if b := r.nextBytes(8); b != nil {
		return int64(binary.BigEndian.Uint64(b))
	}
	return 0
}

func (r *Reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.Fail("bad varint")
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Millis reads a timeout. A negative one reads as 0.
func (r *Reader) Millis() time.Duration {
	return time.Duration(max(r.Int32(), 0)) * time.Millisecond
}

// compactLength reads a length that is stored plus one; zero is null.
func (r *Reader) compactLength() int {
	n := r.uvarint()
	if n > uint64(len(r.Rest))+1 {
		r.Fail("length exceeds the remaining bytes")
		return 0
	}
	return int(n) - 1
}

// String reads a string, nullable or not; null reads as empty.
func (r *Reader) String() string {
	n := 0
	if r.Flexible {
		n = r.compactLength()
	} else {
		n = int(r.Int16())
	}
	if n < -1 {
		r.Fail("negative length")
	}
	return string(r.nextBytes(max(n, 0)))
}

// Bytes returns a copy of a byte string; null reads as nil.
func (r *Reader) Bytes() []byte {
	n := 0
	if r.Flexible {
		n = r.compactLength()
	} else {
		n = int(r.Int32())
	}
	if n < -1 {
		r.Fail("negative length")
	}
	if n < 0 {
		return nil
	}
	return bytes.Clone(r.nextBytes(n))
}

// ArrayLen reads the length of an array whose elements have at least smallest bytes each.
func (r *Reader) ArrayLen(smallest int) int {
	n := 0
	if r.Flexible {
		n = r.compactLength()
	} else {
		n = int(r.Int32())
	}
	if n < -1 || n > len(r.Rest)/smallest {
		r.Fail("invalid array length")
		return 0
	}
	return max(n, 0)
}

// TaggedFields reads the tagged fields at the end of a structure, if the version has them.
func (r *Reader) TaggedFields(each func(tag uint64, data []byte)) {
	if !r.Flexible {
		return
	}
	for n := r.uvarint(); n > 0 && r.Err == nil; n-- {
		tag, size := r.uvarint(), r.uvarint()
		if size > uint64(len(r.Rest)) {
			r.Fail("tagged field exceeds the remaining bytes")
			return
		}
		data := r.nextBytes(int(size))
		if r.Err == nil && each != nil {
			each(tag, data)
		}
	}
}

// Int8 reads one byte.
func (r *Reader) Int8() int8 {
	if b := r.nextBytes(1); b != nil {
		return int8(b[0])
	}
	return 0
}

// UUID reads 16 bytes.
func (r *Reader) UUID() (id uuid.UUID) {
	copy(id[:], r.nextBytes(len(id)))
	return id
}

// Int32s reads an array of integers.
func (r *Reader) Int32s() (vs []int32) {
	for range r.ArrayLen(4) {
		vs = append(vs, r.Int32())
	}
	return vs
}

// Strings reads an array of strings.
func (r *Reader) Strings() (vs []string) {
	for range r.ArrayLen(1) {
		vs = append(vs, r.String())
	}
	return vs
}
