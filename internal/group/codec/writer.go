package codec

import (
	"encoding/binary"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

// Writer appends fields in the flexible encoding (KIP-482). Like append, every method returns the longer slice.
type Writer []byte

// NewValueWriter starts a record value of version 0.
func NewValueWriter() Writer { return make(Writer, 2, 64) }

// Int8 appends one byte.
func (w Writer) Int8(v int8) Writer { return append(w, byte(v)) }

// Int16 appends a big-endian integer.
func (w Writer) Int16(v int16) Writer { return binary.BigEndian.AppendUint16(w, uint16(v)) }

// Int32 appends a big-endian integer.
func (w Writer) Int32(v int32) Writer { return binary.BigEndian.AppendUint32(w, uint32(v)) }

// Int64 appends a big-endian integer.
func (w Writer) Int64(v int64) Writer { return binary.BigEndian.AppendUint64(w, uint64(v)) }

// Millis appends a timeout.
func (w Writer) Millis(d time.Duration) Writer { return w.Int32(int32(d.Milliseconds())) }

// UUID appends 16 bytes.
func (w Writer) UUID(id uuid.UUID) Writer { return append(w, id[:]...) }

// ArrayLen appends the length of an array; -1 is null.
func (w Writer) ArrayLen(n int) Writer { return binary.AppendUvarint(w, uint64(n+1)) }

// String appends a compact string.
func (w Writer) String(s string) Writer { return append(w.ArrayLen(len(s)), s...) }

// NonCompactString appends a string with a 16-bit length, as keys have them.
func (w Writer) NonCompactString(s string) Writer { return append(w.Int16(int16(len(s))), s...) }

// NullableString appends a compact string, or null for an empty one.
func (w Writer) NullableString(s string) Writer {
	if s == "" {
		return w.ArrayLen(-1)
	}
	return w.String(s)
}

// Bytes appends a compact byte string.
func (w Writer) Bytes(b []byte) Writer { return append(w.ArrayLen(len(b)), b...) }

// Int32s appends an array of integers.
func (w Writer) Int32s(vs []int32) Writer {
	w = w.ArrayLen(len(vs))
	for _, v := range vs {
		w = w.Int32(v)
	}
	return w
}

// Strings appends an array of strings.
func (w Writer) Strings(vs []string) Writer {
	w = w.ArrayLen(len(vs))
	for _, v := range vs {
		w = w.String(v)
	}
	return w
}

// TaggedFields ends a structure. The position of a field is its tag; nil fields are left out.
func (w Writer) TaggedFields(fields ...Writer) Writer {
	count := len(w)
	w = append(w, 0)
	for tag, f := range fields {
		if f != nil {
			w[count]++
			w = append(binary.AppendUvarint(append(w, byte(tag)), uint64(len(f))), f...)
		}
	}
	return w
}
