package proto

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// style holds the options for printing a file.
type style struct {
	normalized bool // sort imports, and use map<K, V> instead of entry messages
	key        bool // print a canonical form, which is only hashed
	rounded    bool // in a key, round option values as Confluent's registry does
	jsonNames  bool // print json_name even if it is the default
}

// printer writes a descriptor as text. A record identifies its message by index, so messages keep
// their order, and a map entry is written as a message unless the style specifies otherwise.
type printer struct {
	style
	file  *fileProto
	maps  map[string]*messageProto // the entries that are written as map<K, V>, by their type name
	out   strings.Builder
	depth int
}

// checkPrintable rejects a client's descriptor if printing it would lose information.
func checkPrintable(file *fileProto) (err error) {
	if proto.Size(file) == len(file.ProtoReflect().GetUnknown()) {
		return errors.New("the schema is base64, but not a FileDescriptorProto")
	}
	if len(file.OptionDependency) > 0 {
		return errors.New(`"import option" is not supported; use a plain import`)
	}
	if len(file.GetPackage()) > maxFullName {
		return fmt.Errorf("the package name is longer than %d bytes", maxFullName)
	}
	var check func(scope int, list []*messageProto)
	check = func(scope int, list []*messageProto) {
		for _, m := range list {
			if scope+len(m.GetName()) > maxFullName {
				err = fmt.Errorf("the full name of message %.40s is longer than %d bytes", m.GetName(), maxFullName)
			}
			for _, f := range m.Field {
				if f.GetOneofIndex() < 0 || f.OneofIndex != nil && int(*f.OneofIndex) >= len(m.OneofDecl) {
					err = fmt.Errorf("field %s is in a oneof that message %s does not define", f.GetName(), m.GetName())
				}
			}
			check(scope+len(m.GetName())+1, m.NestedType)
		}
	}
	check(len(file.GetPackage()), file.MessageType)
	return err
}

func printFile(file *fileProto, s style) string {
	p := &printer{style: s, file: file}
	if s.normalized || s.key {
		p.maps = plainMaps(file, s.normalized)
	}
	if file.GetSyntax() == "editions" {
		p.line("edition = %s;", quote(strings.TrimPrefix(file.GetEdition().String(), "EDITION_")))
	} else {
		p.line("syntax = %s;", quote(cmp.Or(file.GetSyntax(), "proto2")))
	}
	if file.GetPackage() != "" {
		p.line("package %s;", file.GetPackage())
	}
	p.paragraph(p.imports()...)
	p.paragraph(p.optionLines(file.Options)...)
	p.members(file.GetPackage(), &messageProto{NestedType: file.MessageType, Extension: file.Extension})
	for _, e := range file.EnumType {
		p.enum(e)
	}
	for _, s := range file.Service {
		p.service(s)
	}
	return p.out.String()
}

func (p *printer) imports() (lines []string) {
	kinds := map[int32]string{}
	for _, i := range p.file.WeakDependency {
		kinds[i] = "weak "
	}
	for _, i := range p.file.PublicDependency {
		kinds[i] = "public "
	}
	for i, name := range p.file.Dependency {
		lines = append(lines, "import "+kinds[int32(i)]+quote(name)+";")
	}
	if p.normalized {
		slices.Sort(lines)
	} else if p.key {
		sortBy(lines, func(line string) byte { return line[len("import ")] }) // plain, public, weak
	}
	return lines
}

// message prints a message, or a group, under the given head.
func (p *printer) message(head, scope string, m *messageProto) {
	p.block(head, m.Options, func() {
		for _, r := range m.ReservedRange {
			p.line("reserved %s;", formatRange(r.GetStart(), r.GetEnd()-1, int32(protowire.MaxValidNumber)))
		}
		p.reservedNames(m.ReservedName)
		for _, r := range m.ExtensionRange {
			numbers := formatRange(r.GetStart(), r.GetEnd()-1, int32(protowire.MaxValidNumber))
			p.line("extensions %s%s;", numbers, inBrackets(p.options(r.Options)))
		}
		p.members(join(scope, m.GetName()), m)
		for _, e := range m.EnumType {
			p.enum(e)
		}
	})
}

// statement is a field, a oneof or an extension.
type statement struct {
	fields []*fieldProto
	group  int // the index of the first nested message declared as a group, or -1
}

// members prints the fields, extensions and nested messages of m. A group declares both a field and
// a message, so the three lists are merged in such a way that each keeps its order.
func (p *printer) members(name string, m *messageProto) {
	groups := p.groupMessageIndexes(name, m)
	fields := m.Field
	if p.key {
		fields, groups = inKeyOrder(fields), nil
	}
	lists := [][]statement{statements(fields, groups), statements(m.Extension, groups)}
	printUpTo := func(nested int) {
		for i := range lists {
			for ; len(lists[i]) > 0 && lists[i][0].group <= nested; lists[i] = lists[i][1:] {
				p.statement(name, m, lists[i][0].fields, groups)
			}
		}
	}
	isGroup := map[int]bool{}
	for _, i := range groups {
		isGroup[i] = true
	}
	last := len(m.NestedType) - 1 // the last nested message that is not a group
	for isGroup[last] {
		last--
	}
	for i, nested := range m.NestedType {
		printUpTo(i)
		if isGroup[i] && i < last {
			p.line("message %s%s {}", nested.GetName(), groupPlaceholderSuffix)
		} else if !isGroup[i] && p.maps["."+join(name, nested.GetName())] == nil {
			if p.key {
				p.line("at %d", i)
			}
			p.message("message "+nested.GetName(), name, nested)
		}
	}
	printUpTo(len(m.NestedType))
}

// groupMessageIndexes returns the index of the nested message of each field and extension that is a
// group.
func (p *printer) groupMessageIndexes(name string, m *messageProto) map[*fieldProto]int {
	byType, groups := map[string]*fieldProto{}, map[*fieldProto]int{}
	for _, f := range slices.Concat(m.Field, m.Extension) {
		if isGroupField(f) {
			byType[strings.TrimPrefix(strings.TrimPrefix(f.GetTypeName(), "."), name+".")] = f
		}
	}
	for i, nested := range m.NestedType {
		if f := byType[nested.GetName()]; f != nil {
			groups[f] = i
		}
	}
	return groups
}

// statements puts the members of each oneof together, at the position of its first member.
func statements(fields []*fieldProto, groups map[*fieldProto]int) (list []statement) {
	oneofs := map[int32]int{}
	for _, f := range fields {
		at, ok := oneofs[f.GetOneofIndex()]
		if !ok || !inOneof(f) {
			at, list = len(list), append(list, statement{group: -1})
		}
		if inOneof(f) {
			oneofs[f.GetOneofIndex()] = at
		}
		list[at].fields = append(list[at].fields, f)
		if i, ok := groups[f]; ok && list[at].group < 0 {
			list[at].group = i
		}
	}
	return list
}

func (p *printer) statement(name string, m *messageProto, fields []*fieldProto, groups map[*fieldProto]int) {
	body := func() {
		for _, f := range fields {
			head := strings.TrimPrefix(label(p.file, f)+" ", " ")
			tail := fmt.Sprintf(" = %d%s", f.GetNumber(), inBrackets(p.fieldOptions(f)))
			if i, ok := groups[f]; ok {
				p.message(head+"group "+m.NestedType[i].GetName()+tail, name, m.NestedType[i])
			} else if entry := p.maps[f.GetTypeName()]; entry != nil {
				p.line("map<%s, %s> %s%s;", typeName(entry.Field[0]), typeName(entry.Field[1]), f.GetName(), tail)
			} else if p.key && isGroupField(f) {
				p.line("%sgroup %s%s;", head, typeName(f), tail)
			} else {
				p.line("%s%s %s%s;", head, typeName(f), f.GetName(), tail)
			}
		}
	}
	switch first := fields[0]; {
	case first.Extendee != nil:
		p.block("extend "+first.GetExtendee(), nil, body)
	case inOneof(first):
		oneof := m.OneofDecl[first.GetOneofIndex()]
		p.block("oneof "+oneof.GetName(), oneof.Options, body)
	default:
		body()
	}
}

// label returns the label that is written before a field, or "".
func label(file *fileProto, f *fieldProto) string {
	switch {
	case f.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REPEATED:
		return "repeated"
	case f.GetLabel() == descriptorpb.FieldDescriptorProto_LABEL_REQUIRED:
		return "required"
	case f.GetProto3Optional() || isProto2(file) && !inOneof(f):
		return "optional"
	}
	return ""
}

func isGroupField(f *fieldProto) bool {
	return f.GetType() == descriptorpb.FieldDescriptorProto_TYPE_GROUP
}

func typeName(f *fieldProto) string { return cmp.Or(f.GetTypeName(), scalarName(f)) }

func scalarName(f *fieldProto) string {
	return strings.ToLower(strings.TrimPrefix(f.GetType().String(), "TYPE_"))
}

func (p *printer) enum(e *enumProto) {
	p.block("enum "+e.GetName(), e.Options, func() {
		for _, r := range e.ReservedRange {
			p.line("reserved %s;", formatRange(r.GetStart(), r.GetEnd(), math.MaxInt32))
		}
		p.reservedNames(e.ReservedName)
		for _, v := range e.Value {
			p.line("%s = %d%s;", v.GetName(), v.GetNumber(), inBrackets(p.options(v.Options)))
		}
	})
}

func (p *printer) service(s *descriptorpb.ServiceDescriptorProto) {
	stream := map[bool]string{true: "stream "}
	p.block("service "+s.GetName(), s.Options, func() {
		for _, m := range s.Method {
			head := fmt.Sprintf("rpc %s(%s%s) returns (%s%s)", m.GetName(),
				stream[m.GetClientStreaming()], m.GetInputType(), stream[m.GetServerStreaming()], m.GetOutputType())
			if len(p.options(m.Options)) == 0 {
				p.line("%s;", head)
			} else {
				p.block(head, m.Options, func() {})
			}
		}
	})
}

func (p *printer) reservedNames(names []string) {
	for _, name := range names {
		if p.file.GetSyntax() != "editions" {
			name = quote(name)
		}
		p.line("reserved %s;", name)
	}
}

func formatRange(first, last, highest int32) string {
	switch last {
	case first:
		return strconv.Itoa(int(first))
	case highest:
		return fmt.Sprintf("%d to max", first)
	}
	return fmt.Sprintf("%d to %d", first, last)
}

func (p *printer) block(head string, options proto.Message, body func()) {
	if p.depth == 0 {
		p.out.WriteByte('\n')
	}
	p.line("%s {", head)
	p.depth++
	for _, option := range p.optionLines(options) {
		p.line("%s", option)
	}
	body()
	p.depth--
	p.line("}")
}

func (p *printer) paragraph(lines ...string) {
	if len(lines) > 0 {
		p.line("\n%s", strings.Join(lines, "\n"))
	}
}

func (p *printer) line(format string, args ...any) {
	p.out.WriteString(strings.Repeat("  ", p.depth))
	p.out.WriteString(fmt.Sprintf(format, args...))
	p.out.WriteByte('\n')
}
