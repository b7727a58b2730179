package proto

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/karstlog/karst/internal/schema"
)

// defaultedFields lists, by message, the fields and extensions that Decode omits if they are unset,
// although they then have a default value. Those are the optional scalars of proto2 and editions.
// The members of a oneof and proto3's optional fields are absent if they are unset.
type defaultedFields map[protoreflect.FullName][]protoreflect.FieldDescriptor

func (s *parsed) findDefaults() defaultedFields {
	types, err := s.types()
	if err != nil {
		return nil // Decode reports the error
	}
	all := defaultedFields{}
	add := func(f protoreflect.FieldDescriptor) {
		owner := f.ContainingMessage()
		if f.HasPresence() && f.Message() == nil && f.ContainingOneof() == nil && !owner.IsMapEntry() &&
			owner.ParentFile() != descriptorpb.File_google_protobuf_descriptor_proto {
			all[owner.FullName()] = append(all[owner.FullName()], f)
		}
	}
	for _, file := range s.files {
		eachScope(file, func(m message) {
			if t, err := types.FindMessageByName(protoreflect.FullName(m.name)); err == nil {
				for i := range t.Descriptor().Fields().Len() {
					add(t.Descriptor().Fields().Get(i))
				}
			}
			for _, f := range m.Extension {
				if t, err := types.FindExtensionByName(protoreflect.FullName(join(m.name, f.GetName()))); err == nil {
					add(t.TypeDescriptor())
				}
			}
		})
	}
	return all
}

// DecodeDefaults implements schema.PartialDecoder. A message that is unset stays absent.
func (s *parsed) DecodeDefaults(p schema.Payload) ([]byte, error) {
	defaults := s.defaults()
	if len(defaults) == 0 {
		return nil, nil
	}
	notes := &decodeNotes{}
	notes.visit = func(m protoreflect.Message) error {
		size := 0
		for _, f := range defaults[m.Descriptor().FullName()] {
			if !m.Has(f) {
				m.Set(f, f.Default())
				size += len(f.TextName()) + len(f.Default().String())
			}
		}
		return notes.countGrowth(size)
	}
	return s.decode(p, notes)
}

// OpaqueBytes implements schema.PartialDecoder. It returns the unknown fields and the values of
// type bytes, which include the content of an Any whose type the schema does not define.
func (s *parsed) OpaqueBytes(p schema.Payload) (parts [][]byte, err error) {
	add := func(v protoreflect.Value) {
		if b, ok := v.Interface().([]byte); ok && len(b) > 0 {
			parts = append(parts, b)
		}
	}
	_, err = s.decode(p, &decodeNotes{visit: func(m protoreflect.Message) error {
		add(protoreflect.ValueOfBytes(m.GetUnknown()))
		for f, v := range m.Range {
			switch {
			case f.IsMap():
				for _, value := range v.Map().Range {
					add(value)
				}
			case f.IsList():
				for i := range v.List().Len() {
					add(v.List().Get(i))
				}
			default:
				add(v)
			}
		}
		return nil
	}})
	return parts, err
}
