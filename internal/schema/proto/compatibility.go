package proto

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/karstlog/karst/internal/schema"
)

// comparison finds the incompatibilities between a reader and a writer schema. Messages match by
// name and fields by number. The rules have the same names as in Confluent's registry.
type comparison struct {
	reader, writer map[string]message
	queue          [][2]message // pairs of the reader's and the writer's message, still to compare
	queued         map[[2]*messageProto]bool
	found          []schema.Incompatibility
	warnings       []string
}

// field is a field's descriptor with its message.
type field struct {
	*fieldProto
	in message
}

func (s *parsed) CheckCanRead(old schema.Schema, _ schema.CompatibilityPolicy) ([]schema.Incompatibility, error) {
	c, err := s.compare(old)
	if err != nil {
		return nil, err
	}
	return c.found, nil
}

// Warnings reports the fields that have become required in a way that the compatibility check
// accepts.
func (s *parsed) Warnings(earlier schema.Schema) []string {
	c, err := s.compare(earlier)
	if err != nil {
		return nil // CheckCanRead reports the error
	}
	return c.warnings
}

func (s *parsed) compare(old schema.Schema) (*comparison, error) {
	writer, ok := old.(*parsed)
	if !ok {
		return nil, fmt.Errorf("a Protobuf schema cannot be compared with one of type %s", old.Type())
	}
	c := &comparison{reader: s.messages(), writer: writer.messages(), queued: map[[2]*messageProto]bool{}}
	if r, w := s.root.GetPackage(), writer.root.GetPackage(); r != w {
		c.reject("PACKAGE_CHANGED", "package",
			"the reader's package is %q and the writer's is %q; do not change the package name", r, w)
	}
	c.enqueuePair(message{&messageProto{NestedType: s.root.MessageType}, s.root.GetPackage(), s.protocRoot},
		message{&messageProto{NestedType: writer.root.MessageType}, writer.root.GetPackage(), writer.protocRoot})
	for steps := 0; len(c.queue) > 0 && len(c.found) < schema.MaxIncompatibilities; c.queue = c.queue[1:] {
		r, w := c.queue[0][0], c.queue[0][1]
		if steps += 1 + len(r.Field) + len(w.Field) + len(r.NestedType) + len(w.NestedType); steps > schema.MaxCompatibilityCheckSteps {
			return nil, schema.ErrTooComplex
		}
		c.compareNested(r, w)
		c.compareFields(r, w)
	}
	return c, nil
}

// enqueuePair queues two messages for comparison, unless they have been queued before.
func (c *comparison) enqueuePair(r, w message) {
	if pair := [2]*messageProto{r.messageProto, w.messageProto}; !c.queued[pair] {
		c.queued[pair], c.queue = true, append(c.queue, [2]message{r, w})
	}
}

func (c *comparison) reject(rule, path, format string, args ...any) {
	if len(c.found) < schema.MaxIncompatibilities {
		c.found = append(c.found, schema.Incompatibility{Rule: rule, Path: path, Message: fmt.Sprintf(format, args...)})
	}
}

func (c *comparison) compareNested(r, w message) {
	for _, m := range w.NestedType {
		if isMapEntry(m) {
			continue // it is compared with its field
		}
		name := join(w.name, m.GetName())
		if found := c.reader[join(r.name, m.GetName())]; found.file == r.file {
			c.enqueuePair(found, c.writer[name])
		} else {
			c.reject("MESSAGE_REMOVED", name,
				"the writer's message %s is missing from the reader schema; both schemas must define it", m.GetName())
		}
	}
}

func (c *comparison) compareFields(r, w message) {
	readers, writers := r.byNumber(), w.byNumber()
	oneofs := map[string]bool{}
	for _, f := range r.Field {
		rf := field{f, r}
		oneofs[rf.oneof()] = true
		if wf, ok := writers[f.GetNumber()]; ok {
			c.compareField(rf, wf)
		} else if rf.label() == "required" {
			c.reject("REQUIRED_FIELD_ADDED", rf.path(),
				"the reader requires %s, which is missing from the writer schema; make it optional", rf)
		}
	}
	for _, f := range w.Field {
		wf := field{f, w}
		rf, ok := readers[f.GetNumber()]
		if !ok && wf.label() == "required" {
			c.reject("REQUIRED_FIELD_REMOVED", wf.path(), "the required %s is missing from the reader schema; both "+
				"schemas must define it", wf)
		}
		if name := wf.oneof(); name != "" && oneofs[name] && (!ok || rf.oneof() != name) {
			c.reject("ONEOF_FIELD_REMOVED", wf.path(),
				"the writer has %s in oneof %s, and the reader does not; the field must be in that oneof in both schemas",
				wf, name)
		}
	}
	c.checkMovesIntoOneofs(r, writers)
}

// checkMovesIntoOneofs rejects a oneof with two fields that the writer can set together, because
// the reader would keep only the last.
func (c *comparison) checkMovesIntoOneofs(r message, writers map[int32]field) {
	first := map[string]field{} // the writer's version of the first field of each reader oneof
	for _, f := range r.Field {
		rf := field{f, r}
		wf, ok := writers[f.GetNumber()]
		if !ok || !inOneof(f) {
			continue
		}
		other, ok := first[rf.oneof()]
		if !ok {
			first[rf.oneof()] = wf
		} else if wf.oneof() == "" || other.oneof() == "" {
			rule := "FIELD_MOVED_TO_EXISTING_ONEOF"
			if wf.oneof() == other.oneof() {
				rule = "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
			}
			c.reject(rule, join(r.name, rf.oneof()), "the writer can set both %s and %s, but the reader has them in "+
				"the same oneof; use new field numbers for the oneof", other, wf)
		}
	}
}

func (c *comparison) compareField(r, w field) {
	rt, wt := r.typeIn(c.reader), w.typeIn(c.writer)
	if rt.class != wt.class {
		rule := "FIELD_KIND_CHANGED"
		if rt.kind == wt.kind && rt.kind == "scalar" {
			rule = "FIELD_SCALAR_KIND_CHANGED"
		} else if rt.kind == wt.kind {
			rule = "FIELD_NAMED_TYPE_CHANGED"
		}
		c.reject(rule, r.path(), "%s is %s for the reader and %s for the writer; use a new field number to change the type",
			r, rt.name, wt.name)
		return
	}
	if rt.message.messageProto != nil {
		c.enqueuePair(rt.message, wt.message)
	}
	if rl, wl := r.label(), w.label(); rt.kind == "scalar" && rt.class != "bytes" && rl != "" && wl != "" && rl != wl {
		c.reject("FIELD_NUMERIC_LABEL_CHANGED", r.path(),
			"%s is %s for the reader and %s for the writer; use a new field number to change the label", r, rl, wl)
	} else if rl == "required" && wl != rl && len(c.warnings) < schema.MaxIncompatibilities {
		c.warnings = append(c.warnings,
			r.path()+" is required only for the reader, so records without it cannot be read; keep it optional")
	}
}

// fieldType is what a comparison needs to know about a type.
type fieldType struct {
	name    string  // for error messages
	kind    string  // scalar, message, group or map
	class   string  // types of the same class can read each other's data
	message message // of a message, a group or a map's value
}

func (f field) typeIn(all map[string]message) fieldType {
	entry := all[strings.TrimPrefix(f.GetTypeName(), ".")]
	if !isMapEntry(entry.messageProto) || len(entry.Field) != 2 {
		return f.elementType(all)
	}
	key, value := field{entry.Field[0], entry}.elementType(all), field{entry.Field[1], entry}.elementType(all)
	return fieldType{"map<" + key.name + ", " + value.name + ">", "map", key.class + "," + value.class, value.message}
}

func (f field) elementType(all map[string]message) fieldType {
	name := cmp.Or(strings.TrimPrefix(f.GetTypeName(), "."), scalarName(f.fieldProto))
	switch scalar := scalarName(f.fieldProto); scalar {
	case "message", "group":
		if f.delimited() {
			scalar, name = "group", "group "+name
		}
		m := all[strings.TrimPrefix(f.GetTypeName(), ".")]
		return fieldType{name, scalar, scalar + " " + strings.TrimPrefix(m.name, m.file.GetPackage()+"."), m}
	case "int32", "int64", "uint32", "uint64", "bool", "enum":
		return fieldType{name: name, kind: "scalar", class: "varint"}
	case "sint32", "sint64":
		return fieldType{name: name, kind: "scalar", class: "zigzag"}
	case "sfixed32", "sfixed64":
		return fieldType{name: name, kind: "scalar", class: scalar[1:]}
	case "string":
		return fieldType{name: name, kind: "scalar", class: "bytes"}
	}
	return fieldType{name: name, kind: "scalar", class: name}
}

// delimited reports whether a message is encoded as a group. Editions specify that with a feature.
func (f field) delimited() bool {
	encoding := cmp.Or(f.GetOptions().GetFeatures().GetMessageEncoding(),
		f.in.file.GetOptions().GetFeatures().GetMessageEncoding())
	return isGroupField(f.fieldProto) ||
		encoding == descriptorpb.FeatureSet_DELIMITED && !isMapEntry(f.in.messageProto)
}

func (f field) label() string {
	if f.GetOptions().GetFeatures().GetFieldPresence() == descriptorpb.FeatureSet_LEGACY_REQUIRED {
		return "required"
	}
	return label(f.in.file, f.fieldProto)
}

func (f field) oneof() string {
	if !inOneof(f.fieldProto) {
		return ""
	}
	return f.in.OneofDecl[f.GetOneofIndex()].GetName()
}

func (f field) path() string { return f.in.name + "." + f.GetName() }

func (f field) String() string { return fmt.Sprintf("field %s = %d", f.GetName(), f.GetNumber()) }

func (m message) byNumber() map[int32]field {
	fields := make(map[int32]field, len(m.Field))
	for _, f := range m.Field {
		fields[f.GetNumber()] = field{f, m}
	}
	return fields
}
