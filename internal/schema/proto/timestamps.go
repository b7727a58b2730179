package proto

import (
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// withStandardTimes rewrites the values of a message's Timestamp fields as RFC 3339, the only
// format that protojson accepts. This lets users write them like any other time in the input. A
// text without such a value is returned unchanged.
func withStandardTimes(text []byte, message protoreflect.MessageDescriptor) []byte {
	v, err := jsontree.Parse(text, jsontree.MaxRecordDepth)
	if err != nil || !standardizeTimes(v, message) {
		return text
	}
	return v.Append(nil, jsontree.StyleAsGiven)
}

func standardizeTimes(v *jsontree.Value, message protoreflect.MessageDescriptor) (changed bool) {
	if message == nil {
		return false
	}
	if v.Kind == jsontree.String && message.FullName() == "google.protobuf.Timestamp" {
		t, exact, err := v.Time()
		standard := t.UTC().Format(time.RFC3339Nano)
		if changed = err == nil && exact && v.Text != standard; changed {
			v.Text = standard
		}
		return changed
	}
	for i := range v.Items {
		item := &v.Items[i]
		changed = standardizeTimes(item, messageOfItem(v.Kind, item.Name, message)) || changed
	}
	return changed
}

// messageOfItem returns the type of an item of a list, an entry of a map or a field, or nil if that
// is no message.
func messageOfItem(in jsontree.Kind, name string, outer protoreflect.MessageDescriptor) protoreflect.MessageDescriptor {
	field := outer.Fields().ByJSONName(name)
	switch {
	case in == jsontree.Array:
		return outer
	case outer.IsMapEntry():
		field = outer.Fields().ByName("value")
	case field == nil:
		field = outer.Fields().ByName(protoreflect.Name(name))
	}
	if field == nil {
		return nil
	}
	return field.Message()
}
