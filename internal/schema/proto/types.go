package proto

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// buildTypes builds the types that encode and decode records. The linker's descriptors would work
// too, but they search all fields of a message on each access.
func (s *parsed) buildTypes() (_ *dynamicpb.Types, err error) {
	defer recoverPanic(&err)
	var files protoregistry.Files
	for _, file := range s.files {
		built := descriptorpb.File_google_protobuf_descriptor_proto
		if _, builtin := descriptorFile(); file != builtin {
			built, err = protodesc.NewFile(withoutToleratedErrors(file), &files)
		}
		if err == nil {
			err = files.RegisterFile(built)
		}
		if err != nil {
			return nil, fmt.Errorf("this schema cannot be used for records: %w", withoutProtoPrefix(err))
		}
	}
	return dynamicpb.NewTypes(&files), nil
}

// withoutToleratedErrors returns a copy of a file without the errors that the registry accepts and
// protoc does not: an enum whose first value is not 0, allow_alias without aliases, and a JSON name
// that is also a field name.
func withoutToleratedErrors(file *fileProto) *fileProto {
	file = proto.CloneOf(file)
	enums := slices.Clone(file.EnumType)
	eachMessage(file, func(m message) {
		enums = append(enums, m.EnumType...)
		names := map[string]bool{}
		for _, f := range m.Field {
			names[f.GetName()] = true
		}
		for _, f := range m.Field {
			if names[f.GetJsonName()] {
				f.JsonName = f.Name
			}
		}
	})
	for _, e := range enums {
		zero := slices.IndexFunc(e.Value, func(v *enumValueProto) bool { return v.GetNumber() == 0 })
		if file.GetSyntax() == "proto3" && zero > 0 {
			e.Value[0], e.Value[zero] = e.Value[zero], e.Value[0]
		} else if file.GetSyntax() == "proto3" && zero < 0 {
			unset := &enumValueProto{Name: new(e.GetName() + "_0"), Number: new(int32(0))}
			e.Value = slices.Insert(e.Value, 0, unset)
		}
		if e.GetOptions().GetAllowAlias() && !hasAlias(e) {
			e.Options.AllowAlias = nil
		}
	}
	return file
}

func hasAlias(e *enumProto) bool {
	numbers := map[int32]bool{}
	for _, v := range e.Value {
		numbers[v.GetNumber()] = true
	}
	return len(numbers) < len(e.Value)
}

// messageAt returns the descriptor of the message at an index path, and all types of the schema.
func (s *parsed) messageAt(path []int) (protoreflect.MessageDescriptor, *dynamicpb.Types, error) {
	name := s.RecordName(path)
	if slices.Contains(path, -1) {
		return nil, nil, errors.New("the Protobuf message indexes are missing after the schema id")
	} else if name == "" {
		return nil, nil, fmt.Errorf("the schema has no message at index path %v", path)
	}
	types, err := s.types()
	if err != nil {
		return nil, nil, err
	}
	t, err := types.FindMessageByName(protoreflect.FullName(name))
	if err != nil {
		return nil, nil, fmt.Errorf("message %s: %w", name, withoutProtoPrefix(err))
	}
	return t.Descriptor(), types, nil
}
