package proto

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/karstlog/karst/internal/schema"
)

const (
	anyName  = "google.protobuf.Any"
	maxNotes = 20
	// maxGrowth limits the memory that decoding a record uses beyond the record's size. Two bytes
	// can encode an empty message, which takes messageBytes of memory and is printed with all its
	// fields.
	maxGrowth    = 64 << 20
	messageBytes = 256
)

// Decode writes Protobuf's own JSON mapping, with the field names of the schema. It also shows
// fields that have their zero value, so that a search finds them.
func (s *parsed) Decode(p schema.Payload) ([]byte, error) { return s.decode(p, &decodeNotes{}) }

func (s *parsed) decode(p schema.Payload, notes *decodeNotes) (_ []byte, err error) {
	defer recoverPanic(&err)
	if p.AfterID != nil && s.RecordName(p.MessagePath) == "" {
		// Accept the bytes only if they match the first message completely. Otherwise any bytes
		// would be shown as unknown fields.
		if first := (schema.Payload{Bytes: p.AfterID}); s.Validate(first) == nil {
			p = first
		}
	}
	descriptor, types, err := s.messageAt(p.MessagePath)
	if err != nil {
		return nil, err
	}
	w := &payloadChecker{types: types, notes: notes}
	m, err := w.decode(descriptor, p.Bytes, 0)
	if err != nil {
		return nil, err
	}
	spaced, err := protojson.MarshalOptions{
		Resolver: anyOrEmpty{types}, UseProtoNames: true, EmitDefaultValues: true, AllowPartial: true,
	}.Marshal(m)
	if err != nil {
		return nil, withoutProtoPrefix(err)
	}
	var out bytes.Buffer
	if err := json.Compact(&out, spaced); err != nil {
		return nil, err
	}
	return w.notes.annotate(out.Bytes())
}

func (w *payloadChecker) decode(descriptor protoreflect.MessageDescriptor, b []byte, depth int,
) (*dynamicpb.Message, error) {
	if err := w.checkMessage(descriptor, b, depth); err != nil {
		return nil, err
	}
	m := dynamicpb.NewMessage(descriptor)
	if err := (proto.UnmarshalOptions{Resolver: w.types, AllowPartial: true}).Unmarshal(b, m); err != nil {
		return nil, withoutProtoPrefix(err)
	}
	if !w.notes.hasAny && w.notes.visit == nil {
		return m, nil
	}
	return m, w.walk(m, depth)
}

// walk checks the content of each Any in m, which protojson would unpack without any limit. It
// passes every message to decodeNotes.visit, except for an Any that it has unpacked.
func (w *payloadChecker) walk(m protoreflect.Message, depth int) error {
	if m.Descriptor().FullName() == anyName {
		fields := m.Descriptor().Fields()
		url, content := m.Get(fields.ByNumber(1)).String(), m.Get(fields.ByNumber(2)).Bytes()
		if t, err := w.types.FindMessageByURL(url); err == nil {
			return w.unpack(m, t.Descriptor(), depth)
		}
		if len(content) > 0 {
			w.notes.note("%s", url)
		}
	}
	if w.notes.visit != nil {
		if err := w.notes.visit(m); err != nil {
			return err
		}
	}
	for f, v := range m.Range {
		for _, child := range children(f, v) {
			if err := w.walk(child, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// unpack decodes the content of an Any, and stores the changes that decodeNotes.visit makes to it.
func (w *payloadChecker) unpack(m protoreflect.Message, descriptor protoreflect.MessageDescriptor, depth int) error {
	field := m.Descriptor().Fields().ByNumber(2)
	content := m.Get(field).Bytes()
	if err := w.notes.countGrowth(len(content)); err != nil { // each level copies it
		return err
	}
	inner, err := w.decode(descriptor, content, depth+1)
	if err != nil || w.notes.visit == nil {
		return err
	}
	content, err = proto.MarshalOptions{AllowPartial: true}.Marshal(inner)
	m.Set(field, protoreflect.ValueOfBytes(content))
	return err
}

// children returns the messages that a field holds.
func children(f protoreflect.FieldDescriptor, v protoreflect.Value) (list []protoreflect.Message) {
	switch {
	case f.Message() == nil || f.IsMap() && f.MapValue().Message() == nil:
	case f.IsMap():
		for _, value := range v.Map().Range {
			list = append(list, value.Message())
		}
	case f.IsList():
		for i := range v.List().Len() {
			list = append(list, v.List().Get(i).Message())
		}
	default:
		list = append(list, v.Message())
	}
	return list
}

// anyOrEmpty resolves the type of an Any. If the schema does not import that type, the Any is shown
// with only its type name.
type anyOrEmpty struct{ *dynamicpb.Types }

func (r anyOrEmpty) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	if t, err := r.Types.FindMessageByURL(url); err == nil {
		return t, nil
	}
	return (*emptypb.Empty)(nil).ProtoReflect().Type(), nil
}

// decodeNotes holds what Decode learns about a record before it builds the messages. A nil
// *decodeNotes is valid.
type decodeNotes struct {
	growth  int
	hasAny  bool
	unknown []string
	visit   func(protoreflect.Message) error // optional; it may change the message
}

func (v *decodeNotes) enter(m protoreflect.MessageDescriptor) error {
	if v == nil {
		return nil
	}
	v.hasAny = v.hasAny || m.FullName() == anyName
	size, fields := messageBytes, m.Fields()
	for i := range fields.Len() {
		size += len(fields.Get(i).Name()) + len(`"":"",`)
	}
	return v.countGrowth(size)
}

func (v *decodeNotes) countGrowth(size int) error {
	if v == nil {
		return nil
	}
	if v.growth += size; v.growth > maxGrowth {
		return fmt.Errorf("the record is larger than %d MiB when converted to JSON", maxGrowth>>20)
	}
	return nil
}

func (v *decodeNotes) note(format string, args ...any) {
	if len(v.unknown) < maxNotes {
		if note := fmt.Sprintf(format, args...); !slices.Contains(v.unknown, note) {
			v.unknown = append(v.unknown, note)
		}
	}
}

// annotate adds schema.UnknownFieldsKey to a record's JSON if the JSON leaves out parts of the
// record.
func (v *decodeNotes) annotate(object []byte) ([]byte, error) {
	if len(v.unknown) == 0 {
		return object, nil
	}
	slices.Sort(v.unknown)
	if object[0] != '{' { // a well-known type, such as a Timestamp
		return nil, fmt.Errorf("the record has a field that the schema does not define: %s (type and field number)",
			v.unknown[0])
	}
	notes, err := json.Marshal(v.unknown)
	if object = object[:len(object)-1]; len(object) > 1 {
		object = append(object, ',')
	}
	return fmt.Appendf(object, "%q:%s}", schema.UnknownFieldsKey, notes), err
}
