package proto

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/util/textfile"
)

// Encode reads Protobuf's own JSON mapping. A field has its name in the schema or its JSON name.
func (s *parsed) Encode(text []byte, name string) (_ schema.Payload, err error) {
	defer recoverPanic(&err)
	if _, err := schema.CheckJSONValueCount(text); err != nil {
		return schema.Payload{}, err
	}
	path, err := s.pathOf(name)
	if err != nil {
		return schema.Payload{}, err
	}
	descriptor, types, err := s.messageAt(path)
	if err != nil {
		return schema.Payload{}, err
	}
	m := dynamicpb.NewMessage(descriptor)
	reader := protojson.UnmarshalOptions{Resolver: types, AllowPartial: true, RecursionLimit: schema.MaxDepth}
	if err = reader.Unmarshal(text, m); err != nil {
		text = withStandardTimes(text, descriptor)
		err = reader.Unmarshal(text, m)
	}
	if err != nil {
		return schema.Payload{}, withFieldPath(text, withoutProtoPrefix(err))
	}
	// An empty message has no bytes, but it is not a null.
	b, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.MarshalAppend([]byte{}, m)
	if err != nil {
		return schema.Payload{}, withoutProtoPrefix(err)
	}
	if err := (&payloadChecker{types: types}).checkMessage(descriptor, b, 0); err != nil {
		return schema.Payload{}, err
	}
	return schema.Payload{MessagePath: path, Bytes: b}, nil
}

// withFieldPath replaces the position in an error of protojson by the path of the field there.
func withFieldPath(text []byte, err error) error {
	before, rest, _ := strings.Cut(err.Error(), "(line ")
	position, cause, _ := strings.Cut(rest, "): ")
	var line, column, offset int
	if n, _ := fmt.Sscanf(position, "%d:%d", &line, &column); n != 2 {
		return err
	}
	for ; line > 1; line-- {
		offset += bytes.IndexByte(text[offset:], '\n') + 1
	}
	for ; column > 1; column-- {
		_, n := utf8.DecodeRune(text[offset:])
		offset += n
	}
	if before != "" {
		cause = strings.TrimSpace(before) + ": " + cause
	}
	if path := pathAt(text, offset); path != "" {
		return fmt.Errorf("field %q: %s", path, cause)
	}
	return errors.New(cause)
}

// pathAt returns the path, such as lines[2].price, of the key or value that begins at offset.
func pathAt(text []byte, offset int) string {
	d := textfile.NewJSONDecoder(bytes.NewBuffer(text))
	for d.InputOffset() <= int64(offset) {
		if _, err := d.ReadToken(); err != nil {
			break
		}
	}
	path, depth := "", 0
	for step := range d.StackPointer().Tokens() {
		depth++
		if kind, _ := d.StackIndex(depth); kind == '{' {
			path = join(path, step)
		} else {
			path += "[" + step + "]"
		}
	}
	return path
}
