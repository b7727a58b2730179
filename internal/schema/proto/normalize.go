package proto

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
)

// inStoredOrder returns a file in the order of the text that a registration stores.
func (o origins) inStoredOrder(file *fileProto, normalize bool) *fileProto {
	if normalize {
		return sorted(o.inIndexOrder(file, true))
	}
	return o.inIndexOrder(file, false)
}

// sorted returns a copy of a file in which all lists whose order is insignificant are sorted.
func sorted(file *fileProto) *fileProto {
	file = proto.CloneOf(file)
	eachScope(file, func(m message) {
		if !slices.ContainsFunc(slices.Concat(m.Field, m.Extension), isGroupField) { // a group has a message index
			sortFields(m)
		}
		sortBy(m.ReservedRange, (*descriptorpb.DescriptorProto_ReservedRange).GetStart)
		sortBy(m.ExtensionRange, (*descriptorpb.DescriptorProto_ExtensionRange).GetStart)
		slices.Sort(m.ReservedName)
		for _, e := range m.EnumType {
			sortBy(e.Value[1:], (*enumValueProto).GetNumber) // the first is the default
			sortBy(e.ReservedRange, (*descriptorpb.EnumDescriptorProto_EnumReservedRange).GetStart)
			slices.Sort(e.ReservedName)
		}
	})
	return file
}

func sortFields(m message) {
	sortBy(m.Field, (*fieldProto).GetNumber)
	sortBy(m.Extension, (*fieldProto).GetNumber)
	sortBy(m.Extension, (*fieldProto).GetExtendee)
}

// plainMaps returns, by type name, the map entry messages that can be replaced by map<K, V> on the
// only field that uses them. With rename, an entry's name may differ in case from the implied name,
// as in the descriptors that Java builds.
func plainMaps(file *fileProto, rename bool) map[string]*messageProto {
	messages, uses, maps := map[string]*messageProto{}, map[string]int{}, map[string]*messageProto{}
	eachScope(file, func(m message) {
		messages["."+m.name] = m.messageProto
		for _, f := range slices.Concat(m.Field, m.Extension) {
			uses[f.GetTypeName()]++
		}
	})
	eachMessage(file, func(m message) {
		for _, f := range m.Field {
			name := f.GetTypeName()
			if uses[name] != 1 || label(file, f) != "repeated" || !isPlainEntry(messages[name]) {
				continue
			}
			implied := "." + join(m.name, jsonName("_"+f.GetName())+"Entry")
			if name == implied || rename && strings.EqualFold(name, implied) && messages[implied] == nil {
				maps[name], messages[implied] = messages[name], messages[name]
			}
		}
	})
	return maps
}

// isPlainEntry reports whether a message is a map entry that map<K, V> can express completely.
func isPlainEntry(m *messageProto) bool {
	if !isMapEntry(m) || len(m.Field) != 2 || len(m.NestedType)+len(m.EnumType)+len(m.Extension) > 0 {
		return false
	}
	for i, name := range []string{"key", "value"} {
		f := m.Field[i]
		inherited := &descriptorpb.FieldOptions{Features: f.GetOptions().GetFeatures()} // from the map's field
		if f.GetName() != name || int(f.GetNumber()) != i+1 || proto.Size(f.Options) > proto.Size(inherited) ||
			f.GetLabel() != descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL {
			return false
		}
	}
	return !slices.Contains([]string{"float", "double", "bytes", "enum", "message"}, scalarName(m.Field[0]))
}
