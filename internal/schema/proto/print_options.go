package proto

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// uninterpretedOption is the number of the field in which every options message keeps its
// unresolved options.
const uninterpretedOption = 999

func unresolvedOptions(options protoreflect.Message) []*descriptorpb.UninterpretedOption {
	return options.Interface().(interface {
		GetUninterpretedOption() []*descriptorpb.UninterpretedOption
	}).GetUninterpretedOption()
}

func (p *printer) optionLines(options proto.Message) []string {
	lines := p.options(options)
	for i, option := range lines {
		lines[i] = "option " + option + ";"
	}
	return lines
}

func inBrackets(options []string) string {
	if len(options) == 0 {
		return ""
	}
	return " [" + strings.Join(options, ", ") + "]"
}

// fieldOptions returns a field's options, including default and json_name, which are written as
// options but stored in the field itself.
func (p *printer) fieldOptions(f *fieldProto) (list []string) {
	if f.DefaultValue != nil {
		value := f.GetDefaultValue()
		if f.GetType() == descriptorpb.FieldDescriptorProto_TYPE_STRING {
			value = quote(value)
		} else if f.GetType() == descriptorpb.FieldDescriptorProto_TYPE_BYTES {
			value = `"` + value + `"` // a descriptor holds it escaped
		}
		list = p.canonical([]string{"default = " + value})
	}
	if f.JsonName != nil && (p.jsonNames || f.GetJsonName() != jsonName(f.GetName())) && f.Extendee == nil {
		list = append(list, "json_name = "+quote(f.GetJsonName()))
	}
	list = append(list, p.options(f.Options)...)
	if p.key {
		sortBy(list, leafPath)
	}
	return list
}

// jsonName is the JSON name of a field without the option json_name.
func jsonName(name string) string {
	parts := strings.Split(name, "_")
	for i, part := range parts {
		if i > 0 && part != "" {
			parts[i] = strings.ToUpper(part[:1]) + part[1:]
		}
	}
	return strings.Join(parts, "")
}

// options returns each option as "name = value": by number, then the unresolved ones as written.
func (p *printer) options(options proto.Message) (list []string) {
	if options == nil || !options.ProtoReflect().IsValid() {
		return nil
	}
	resolved := p.assignments("", options.ProtoReflect())
	for _, u := range unresolvedOptions(options.ProtoReflect()) {
		list = append(list, p.unresolvedOption(u))
	}
	if p.key {
		return mergeLeaves(p.canonical(resolved), p.canonical(list))
	}
	return append(resolved, list...)
}

func (p *printer) assignments(prefix string, m protoreflect.Message) (list []string) {
	for _, f := range populatedFields(m) {
		name := prefix + p.optionName(f)
		v := m.Get(f)
		switch {
		case name == "uninterpreted_option":
		case name == "features" || prefix != "" && f.Message() != nil && !f.IsList() && !f.IsMap():
			list = append(list, p.assignments(name+".", v.Message())...)
		default:
			for _, element := range valueLiterals(f, v) {
				list = append(list, name+" = "+element)
			}
		}
	}
	return list
}

// optionName returns an option's name. It has a leading dot only where the package hides the name,
// because clients look for options such as confluent.field_meta by their spelling.
func (p *printer) optionName(f protoreflect.FieldDescriptor) string {
	name := string(f.FullName())
	first, _, _ := strings.Cut(name, ".")
	switch {
	case !f.IsExtension():
		return string(f.Name())
	case strings.Contains(p.file.GetPackage()+".", "."+first+"."):
		return "(." + name + ")"
	}
	return "(" + name + ")"
}

func populatedFields(m protoreflect.Message) (fields []protoreflect.FieldDescriptor) {
	for f := range m.Range {
		fields = append(fields, f)
	}
	slices.SortFunc(fields, func(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) })
	return fields
}

// valueLiterals returns the literal of each value of a field. A map's entries get a fixed order.
func valueLiterals(f protoreflect.FieldDescriptor, v protoreflect.Value) (list []string) {
	if f.IsList() {
		for i := range v.List().Len() {
			list = append(list, literal(f, v.List().Get(i)))
		}
		return list
	}
	if !f.IsMap() {
		return []string{literal(f, v)}
	}
	for key, value := range v.Map().Range {
		list = append(list, "{key: "+literal(f.MapKey(), key.Value())+", value: "+literal(f.MapValue(), value)+"}")
	}
	slices.Sort(list)
	return list
}

// literal prints one value of a field. It does not use prototext, whose output varies on purpose.
func literal(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch f.Kind() {
	case protoreflect.StringKind:
		return quote(v.String())
	case protoreflect.BytesKind:
		return quote(string(v.Bytes()))
	case protoreflect.FloatKind:
		return float(v.Float(), 32)
	case protoreflect.DoubleKind:
		return float(v.Float(), 64)
	case protoreflect.EnumKind:
		if value := f.Enum().Values().ByNumber(v.Enum()); value != nil {
			return string(value.Name())
		}
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return messageLiteral(v.Message())
	}
	return v.String()
}

// messageLiteral prints a message. It repeats a field that has several messages, because
// protobuf.js cannot parse a list of them.
func messageLiteral(m protoreflect.Message) string {
	var parts []string
	for _, f := range populatedFields(m) {
		values := valueLiterals(f, m.Get(f))
		if f.IsList() && f.Message() == nil {
			values = []string{"[" + strings.Join(values, ", ") + "]"}
		}
		for _, value := range values {
			parts = append(parts, f.TextName()+": "+value)
		}
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

func (p *printer) unresolvedOption(u *descriptorpb.UninterpretedOption) string {
	var names []string
	for _, part := range u.Name {
		if part.GetIsExtension() {
			names = append(names, "("+part.GetNamePart()+")")
		} else {
			names = append(names, part.GetNamePart())
		}
	}
	value := u.GetIdentifierValue()
	switch {
	case u.PositiveIntValue != nil:
		value = strconv.FormatUint(u.GetPositiveIntValue(), 10)
	case u.NegativeIntValue != nil:
		value = strconv.FormatInt(u.GetNegativeIntValue(), 10)
	case u.DoubleValue != nil:
		value = float(u.GetDoubleValue(), 64)
	case u.AggregateValue != nil:
		value = "{ " + u.GetAggregateValue() + " }"
	case u.IdentifierValue == nil:
		value = quote(string(u.StringValue))
	}
	return strings.Join(names, ".") + " = " + value
}

func float(f float64, bits int) string {
	if math.IsInf(f, 1) {
		return "inf"
	}
	return strings.ToLower(strconv.FormatFloat(f, 'g', -1, bits))
}

// quote writes a string literal with only the escapes that all parsers support.
func quote(s string) string {
	out := []byte{'"'}
	for s != "" {
		r, n := utf8.DecodeRuneInString(s)
		switch {
		case r == '"' || r == '\\':
			out = append(out, '\\', s[0])
		case r == '\n':
			out = append(out, `\n`...)
		case r == utf8.RuneError || unicode.IsControl(r):
			n, out = 1, fmt.Appendf(out, `\%03o`, s[0])
		default:
			out = append(out, s[:n]...)
		}
		s = s[n:]
	}
	return string(out) + `"`
}
