// Package proto implements the Protobuf schema format. It parses a schema's text or descriptor,
// prints it, checks compatibility, and converts records to and from JSON.
//
// A descriptor is first printed and then parsed like any text, so both ways to submit a schema pass
// the same checks. They have the same key if their messages have the same indexes.
//
// A record identifies its message by index, numbered as in Java: first the message blocks of the
// stored text, then the implicit messages of maps and groups. A descriptor is stored with a block
// for each map entry, and with an empty placeholder block for a group. Normalizing turns the
// entries back into map<>. Python's serializer counts map entries and JavaScript's skips them,
// although both send the same descriptor and so get the same id.
package proto

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/karstlog/karst/internal/schema"
)

type (
	fileProto      = descriptorpb.FileDescriptorProto
	messageProto   = descriptorpb.DescriptorProto
	fieldProto     = descriptorpb.FieldDescriptorProto
	enumProto      = descriptorpb.EnumDescriptorProto
	enumValueProto = descriptorpb.EnumValueDescriptorProto
)

// parsed is a linked schema. Its descriptors are immutable.
type parsed struct {
	text  string
	file  *fileProto   // in the order of protoc
	files []*fileProto // the schema and all its imports, each file after its own imports
	// root holds the messages that records refer to, in index order. They are the messages of file,
	// unless file only re-exports one public import; serializers then index the imported file's
	// messages.
	root       *fileProto
	protocRoot *fileProto // root in the order of protoc
	origins    origins
	submitted  submittedForm
	messages   func() map[string]message // the messages of all files, by full name
	types      func() (*dynamicpb.Types, error)
	defaults   func() defaultedFields
}

// message is a message's descriptor with its full name and its file.
type message struct {
	*messageProto
	name string // the full name, without a leading dot
	file *fileProto
}

// Parse reads the text of a .proto file, or a FileDescriptorProto in base64. An import is one of
// the source's Imports or a built-in file, and never anything else.
func Parse(source schema.Source) (_ schema.Schema, err error) {
	defer recoverPanic(&err)
	if strings.TrimSpace(source.Text) == "" {
		return nil, errors.New("the schema is empty")
	}
	l := newLoader(source.Imports)
	file, text, err := l.load(rootFileName, source.Text)
	if err != nil {
		return nil, err
	}
	s := &parsed{text: text, file: file, files: l.files, root: file, origins: l.origins, submitted: l.submitted}
	for len(s.root.MessageType) == 0 && len(s.root.PublicDependency) == 1 {
		name := s.root.Dependency[s.root.PublicDependency[0]]
		s.root = s.files[slices.IndexFunc(s.files, func(f *fileProto) bool { return f.GetName() == name })]
	}
	s.protocRoot, s.root = s.root, s.origins.inIndexOrder(s.root, false)
	s.messages, s.types = sync.OnceValue(s.index), sync.OnceValues(s.buildTypes)
	s.defaults = sync.OnceValue(s.findDefaults)
	return s, nil
}

// recoverPanic turns a panic into an error. The libraries assume that protoc has checked a schema:
// a message that is called google.protobuf.Timestamp but has other fields makes them panic.
func recoverPanic(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("the Protobuf library cannot handle this schema: %v", r)
	}
}

func (s *parsed) Type() schema.Type { return schema.Protobuf }

func (s *parsed) Text(form schema.TextForm) string {
	switch form {
	case schema.TextFormNormalized:
		return printFile(s.origins.inStoredOrder(s.file, true), style{normalized: true})
	case schema.TextFormSerialized:
		// C++ runtimes reject a descriptor with an option that they cannot resolve.
		file := proto.CloneOf(s.origins.inIndexOrder(s.file, false))
		eachOptions(file.ProtoReflect(), func(options protoreflect.Message) {
			options.Clear(options.Descriptor().Fields().ByNumber(uninterpretedOption))
		})
		b, _ := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(file) // it was linked
		return base64.StdEncoding.EncodeToString(b)
	}
	return s.text
}

func (s *parsed) index() map[string]message {
	all := map[string]message{}
	for _, file := range s.files {
		eachMessage(file, func(m message) { all[m.name] = m })
	}
	return all
}

// eachMessage visits the messages of a file, each before those that it contains.
func eachMessage(file *fileProto, visit func(message)) {
	var walk func(scope string, list []*messageProto)
	walk = func(scope string, list []*messageProto) {
		for _, m := range list {
			name := join(scope, m.GetName())
			visit(message{m, name, file})
			walk(name, m.NestedType)
		}
	}
	walk(file.GetPackage(), file.MessageType)
}

// eachScope visits the top level of a file, as a message that shares its lists, and then the
// messages.
func eachScope(file *fileProto, visit func(message)) {
	top := &messageProto{NestedType: file.MessageType, EnumType: file.EnumType, Extension: file.Extension}
	visit(message{top, file.GetPackage(), file})
	eachMessage(file, visit)
}

// sortBy sorts a list by a rank, and keeps the order within each rank.
func sortBy[T any, R cmp.Ordered](list []T, rank func(T) R) {
	slices.SortStableFunc(list, func(a, b T) int { return cmp.Compare(rank(a), rank(b)) })
}

// eachOptions visits the options of a descriptor and of all its parts.
func eachOptions(descriptor protoreflect.Message, visit func(protoreflect.Message)) {
	descriptor.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Name() == "options" {
			visit(v.Message())
		} else if f.IsList() && f.Message() != nil {
			for i := range v.List().Len() {
				eachOptions(v.List().Get(i).Message(), visit)
			}
		}
		return true
	})
}

func isMapEntry(m *messageProto) bool { return m.GetOptions().GetMapEntry() }

// inOneof reports whether a field is in an explicit oneof, rather than the synthetic oneof of a
// proto3 "optional" field.
func inOneof(f *fieldProto) bool { return f.OneofIndex != nil && !f.GetProto3Optional() }

func isProto2(file *fileProto) bool { return cmp.Or(file.GetSyntax(), "proto2") == "proto2" }

func join(scope, name string) string {
	if scope == "" {
		return name
	}
	return scope + "." + name
}
