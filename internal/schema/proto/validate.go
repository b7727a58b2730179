package proto

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/karstlog/karst/internal/schema"
)

var errRecordTooDeep = fmt.Errorf("the record is nested deeper than %d levels", schema.MaxDepth)

// Validate reads the payload in one pass and builds no message. It rejects fields that the schema
// does not define; otherwise most bytes would match most schemas. The content of an Any is not
// checked.
func (s *parsed) Validate(p schema.Payload) error {
	m, types, err := s.messageAt(p.MessagePath)
	if err != nil {
		return err
	}
	return (&payloadChecker{types: types}).checkMessage(m, p.Bytes, 0)
}

// payloadChecker checks the bytes of a message against its descriptor.
type payloadChecker struct {
	types *dynamicpb.Types
	// notes is set when the record is decoded for display. Unknown fields are then recorded instead
	// of rejected.
	notes *decodeNotes
}

func (w *payloadChecker) checkMessage(m protoreflect.MessageDescriptor, b []byte, depth int) error {
	if depth >= schema.MaxDepth {
		return errRecordTooDeep
	}
	if err := w.notes.enter(m); err != nil {
		return err
	}
	required := m.RequiredNumbers()
	var seen []protowire.Number
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 || !number.IsValid() {
			return fmt.Errorf("%s: the bytes are not a valid Protobuf field", m.FullName())
		}
		size := protowire.ConsumeFieldValue(number, wire, b[n:])
		if size < 0 {
			return fmt.Errorf("%s: field number %d is truncated or malformed", m.FullName(), number)
		}
		value := b[n : n+size]
		b = b[n+size:]
		f, err := w.findField(m, number)
		if f != nil {
			err = w.checkField(f, wire, value, depth)
		}
		if err != nil {
			return err
		}
		if f != nil && f.Cardinality() == protoreflect.Required {
			seen = append(seen, number)
		}
	}
	slices.Sort(seen)
	for i := range required.Len() {
		if _, ok := slices.BinarySearch(seen, required.Get(i)); !ok {
			return fmt.Errorf("%s: the required field is missing", m.Fields().ByNumber(required.Get(i)).FullName())
		}
	}
	return nil
}

// findField returns the descriptor of the field with a number. It returns nil and no error for a
// field that is to be skipped.
func (w *payloadChecker) findField(m protoreflect.MessageDescriptor, number protowire.Number,
) (protoreflect.FieldDescriptor, error) {
	if f := m.Fields().ByNumber(number); f != nil {
		return f, nil
	}
	extension := m.ExtensionRanges().Has(number) // any file may define one
	if extension {
		if t, err := w.types.FindExtensionByNumber(m.FullName(), number); err == nil {
			return t.TypeDescriptor(), nil
		}
	}
	if w.notes != nil {
		w.notes.note("%s.%d", m.FullName(), number)
	} else if !extension {
		return nil, fmt.Errorf("%s: the schema has no field number %d", m.FullName(), number)
	}
	return nil, nil
}

// checkField checks one occurrence of a field. b is its value, and is known to be complete.
func (w *payloadChecker) checkField(f protoreflect.FieldDescriptor, wire protowire.Type, b []byte, depth int) error {
	want := wireType(f.Kind())
	if wire == protowire.BytesType {
		b, _ = protowire.ConsumeBytes(b)
	}
	switch packed := wire == protowire.BytesType && f.IsList() && want != protowire.StartGroupType; {
	case wire != want && !packed:
		return fmt.Errorf("%s: the wire type does not match the field's type, %s", f.FullName(), f.Kind())
	case want == protowire.StartGroupType:
		b, _ = protowire.ConsumeGroup(f.Number(), b)
		return w.checkMessage(f.Message(), b, depth+1)
	case f.Kind() == protoreflect.MessageKind:
		return w.checkMessage(f.Message(), b, depth+1)
	case want != protowire.BytesType:
		return w.checkNumbers(f, b)
	case f.Kind() == protoreflect.StringKind && !utf8.Valid(b):
		if strict, ok := f.(interface{ EnforceUTF8() bool }); ok && strict.EnforceUTF8() {
			return fmt.Errorf("%s: the string is not valid UTF-8", f.FullName())
		}
	}
	return nil
}

// checkNumbers checks one number, or a packed list.
func (w *payloadChecker) checkNumbers(f protoreflect.FieldDescriptor, b []byte) error {
	for wire, enum := wireType(f.Kind()), f.Enum(); len(b) > 0; {
		n := protowire.ConsumeFieldValue(f.Number(), wire, b)
		if n < 0 {
			return fmt.Errorf("%s: the packed repeated field is truncated", f.FullName())
		}
		if enum != nil {
			v, _ := protowire.ConsumeVarint(b)
			if value := enum.Values().ByNumber(protoreflect.EnumNumber(v)); value != nil {
				if err := w.notes.countGrowth(len(value.Name())); err != nil {
					return err
				}
			} else if enum.IsClosed() && w.notes == nil {
				return fmt.Errorf("%s: %s has no value %d", f.FullName(), enum.FullName(), int32(v))
			}
		}
		b = b[n:]
	}
	return nil
}

func wireType(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.GroupKind:
		return protowire.StartGroupType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}
