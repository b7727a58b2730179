package schema

import (
	"encoding/binary"
	"errors"
	"fmt"
	"uuid"
)

// The record headers that identify the schema of a key or value. If a header is repeated, the last
// one is used.
const (
	KeySchemaIDHeader   = "__key_schema_id"
	ValueSchemaIDHeader = "__value_schema_id"
)

const (
	magicID   = 0 // a 4-byte id follows
	magicGUID = 1 // a 16-byte GUID follows
)

// ErrNoSchemaID is returned for a key or value that has no schema id, in either a prefix or a
// header.
var ErrNoSchemaID = errors.New("the data does not start with a schema id (magic byte 0 followed by a 4-byte id), and no " +
	"record header contains a schema id")

// Payload is a record's key or value without the schema id prefix.
type Payload struct {
	// MessagePath holds the message indexes of a Protobuf record: the index of a top-level message
	// in the file, followed by the index at each level of nesting. It is nil for the other formats.
	MessagePath []int
	Bytes       []byte
	// AfterID holds all bytes that follow the id of a Protobuf record, including the message path.
	// The kafkajs serializer writes no path, so Decode tries these bytes if MessagePath identifies
	// no message. A malformed path gives a MessagePath of [-1].
	AfterID []byte
}

// Frame is a record's key or value in Confluent's wire format, split into the schema id or GUID and
// the rest. It refers to the record's bytes without copying them.
type Frame struct {
	ID     int32
	GUID   [16]byte
	ByGUID bool // GUID is set, and ID is not

	afterID  []byte // the Protobuf path, and the payload unless a header has the id
	data     []byte // the payload, if a header has the id
	inHeader bool
}

// ParseFrame parses the frame of a key or value. header is the value of KeySchemaIDHeader or
// ValueSchemaIDHeader, or nil; it takes precedence over a prefix. ParseFrame does not allocate
// unless it fails.
func ParseFrame(header, data []byte) (Frame, error) {
	f, id := Frame{data: data, inHeader: len(header) > 0}, data
	if f.inHeader {
		id = header
	}
	switch {
	case len(id) >= 5 && id[0] == magicID:
		f.ID, f.afterID = int32(binary.BigEndian.Uint32(id[1:])), id[5:]
	case len(id) >= 17 && id[0] == magicGUID && f.inHeader:
		f.GUID, f.ByGUID, f.afterID = [16]byte(id[1:17]), true, id[17:]
	case f.inHeader:
		return Frame{}, errors.New("the schema header contains neither an id nor a GUID")
	default:
		return Frame{}, ErrNoSchemaID
	}
	return f, nil
}

// Payload returns the data after the schema id. It needs the schema's type, because only Protobuf
// has a message path there.
func (f Frame) Payload(t Type) (Payload, error) {
	p := Payload{Bytes: f.afterID}
	if t == Protobuf {
		var err error
		if p, err = readPath(f.afterID); err != nil && f.inHeader {
			return Payload{}, err
		} else if err != nil {
			p.MessagePath = []int{-1}
		}
		if !f.inHeader {
			p.AfterID = f.afterID
		}
	}
	if f.inHeader {
		p.Bytes = f.data
	}
	return p, nil
}

// readPath reads a count and that many indexes, all zigzag varints. A count of 0 is the path [0].
func readPath(b []byte) (Payload, error) {
	count, n := binary.Varint(b)
	if n <= 0 || count < 0 || count > MaxDepth {
		return Payload{}, errors.New("the Protobuf message indexes are missing after the schema id")
	}
	p := Payload{MessagePath: make([]int, max(count, 1)), Bytes: b[n:]}
	for i := range count {
		index, n := binary.Varint(p.Bytes)
		if n <= 0 || index < 0 || index > MaxBytes {
			return Payload{}, fmt.Errorf("the Protobuf message index %d is malformed", i)
		}
		p.MessagePath[i], p.Bytes = int(index), p.Bytes[n:]
	}
	return p, nil
}

// EncodeFrame returns a record's key or value: the schema id prefix, followed by p.
func EncodeFrame(id int32, p Payload) []byte {
	b := make([]byte, 0, 6+len(p.MessagePath)+len(p.Bytes))
	b = binary.BigEndian.AppendUint32(append(b, magicID), uint32(id))
	if len(p.MessagePath) == 1 && p.MessagePath[0] == 0 {
		b = append(b, 0)
	} else if len(p.MessagePath) > 0 {
		b = binary.AppendVarint(b, int64(len(p.MessagePath)))
		for _, index := range p.MessagePath {
			b = binary.AppendVarint(b, int64(index))
		}
	}
	return append(b, p.Bytes...)
}

// FormatGUID prints a GUID as the API does.
func FormatGUID(g [16]byte) string { return uuid.UUID(g).String() }
