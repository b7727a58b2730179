package proto

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"google.golang.org/protobuf/proto"

	"github.com/karstlog/karst/internal/schema"
)

// origin is the way in which a text declares a message. A record identifies its message by index,
// and Java's deserializer counts only the message blocks of the stored text. Indexes therefore
// follow the order of these values, whereas protoc puts an implicit message at the position of its
// field.
type origin int

const (
	messageBlock origin = iota
	mapField
	groupField
)

// origins maps the full names of the messages of a schema and its imports to their origin. It omits
// message blocks.
type origins map[string]origin

// groupPlaceholderSuffix ends the name of the empty message block that reserves the index of a
// group. A printed descriptor needs such a placeholder where other messages follow the group,
// because the client that sent the descriptor counts the group.
const groupPlaceholderSuffix = "_GroupPosition"

// add records the implicit messages of a file, and moves each group to the position of its
// placeholder.
func (o origins) add(text parser.Result) {
	file := text.FileDescriptorProto()
	file.MessageType = o.addScope(text, file.GetPackage(), file.MessageType)
	eachMessage(file, func(m message) { m.NestedType = o.addScope(text, m.name, m.NestedType) })
}

func (o origins) addScope(text parser.Result, scope string, list []*messageProto) []*messageProto {
	places := map[string]int{}
	for i, m := range list {
		if group, ok := strings.CutSuffix(m.GetName(), groupPlaceholderSuffix); ok && proto.Equal(m, &messageProto{Name: m.Name}) {
			places[group] = i
		}
	}
	placed := slices.Clone(list)
	for i, m := range list {
		switch text.MessageNode(m).(type) {
		case *ast.SyntheticMapEntryNode:
			o[join(scope, m.GetName())] = mapField
		case *ast.SyntheticGroupMessageNode:
			if place, ok := places[m.GetName()]; ok {
				placed[place], placed[i] = m, nil
			} else {
				o[join(scope, m.GetName())] = groupField
			}
		}
	}
	return slices.DeleteFunc(placed, func(m *messageProto) bool { return m == nil })
}

// inIndexOrder returns a file with its messages ordered by their indexes. A normalized text uses
// map<K, V> for every map, so with normalize a map entry that was a message block also comes after
// the other messages.
func (o origins) inIndexOrder(file *fileProto, normalize bool) *fileProto {
	if len(o) == 0 && !normalize {
		return file
	}
	file = proto.CloneOf(file)
	eachScope(file, func(scope message) {
		sortBy(scope.NestedType, func(m *messageProto) origin {
			if normalize && isMapEntry(m) {
				return mapField
			}
			return o[join(scope.name, m.GetName())]
		})
	})
	return file
}

// RecordName falls back to the numbering of other clients only if the path identifies no message in
// Java's numbering. Regardless of the text stored under their id, Python's serializer numbers
// messages as protoc does, and JavaScript's skips all map entries. Java clients cannot read a
// record that needs such a fallback.
func (s *parsed) RecordName(path []int) string {
	if name := nameAt(s.root, path, true); name != "" {
		return name
	}
	return cmp.Or(nameAt(s.protocRoot, path, true), nameAt(s.protocRoot, path, false))
}

func nameAt(file *fileProto, path []int, countEntries bool) string {
	if len(path) == 0 {
		path = []int{0}
	}
	name, list := file.GetPackage(), file.MessageType
	for _, i := range path {
		if !countEntries {
			list = slices.DeleteFunc(slices.Clone(list), isMapEntry)
		}
		if i < 0 || i >= len(list) || isMapEntry(list[i]) {
			return ""
		}
		name, list = join(name, list[i].GetName()), list[i].NestedType
	}
	return name
}

// IndexMismatches implements schema.MessageIndexChecker.
func (s *parsed) IndexMismatches() (notes []string) {
	for _, client := range []struct {
		name, does   string
		countEntries bool
	}{{"Python", "write", true}, {"JavaScript", "write and read", false}} {
		name := firstIndexMismatch(s.root.MessageType, s.protocRoot.MessageType, client.countEntries)
		if name != "" {
			notes = append(notes, fmt.Sprintf("with this schema id, Confluent's %s client may %s records of the "+
				"nested message %.200s as the wrong message type; if a nested message is used as a record type, "+
				"declare it before any map fields and groups",
				client.name, client.does, name))
		}
	}
	return notes
}

// firstIndexMismatch returns the name of the first message for which a client computes a different
// index.
func firstIndexMismatch(positioned, counted []*messageProto, countEntries bool) string {
	if !countEntries {
		counted = slices.DeleteFunc(slices.Clone(counted), isMapEntry)
	}
	for i, m := range positioned {
		if isMapEntry(m) {
			continue
		}
		if i >= len(counted) || counted[i].GetName() != m.GetName() {
			return m.GetName()
		}
		if inner := firstIndexMismatch(m.NestedType, counted[i].NestedType, countEntries); inner != "" {
			return join(m.GetName(), inner)
		}
	}
	return ""
}

// pathOf finds a message by its name, with or without the package. "" is the first message.
func (s *parsed) pathOf(name string) ([]int, error) {
	if len(s.root.MessageType) == 0 {
		return nil, errors.New("the schema does not define any messages")
	}
	name = strings.TrimPrefix(cmp.Or(name, s.root.MessageType[0].GetName()), ".")
	for _, candidate := range []string{strings.TrimPrefix(name, s.root.GetPackage()+"."), name} {
		if path := findPath(s.root.MessageType, candidate); path != nil {
			return path, nil
		}
	}
	return nil, fmt.Errorf("the schema has no message %q; %s", name, formatAvailableMessages(messageNames(s.root)))
}

// Messages implements schema.MultiMessageSchema. It omits the messages of built-in imports.
func (s *parsed) Messages() []string {
	names := messageNames(s.root)
	for _, file := range s.files {
		if file != s.protocRoot && !isBuiltin(file.GetName()) {
			names = append(names, messageNames(file)...)
		}
	}
	return names
}

func messageNames(file *fileProto) (names []string) {
	eachMessage(file, func(m message) {
		if !isMapEntry(m.messageProto) {
			names = append(names, m.name)
		}
	})
	return names
}

func formatAvailableMessages(names []string) string {
	return "available messages: " + strings.Join(names[:min(len(names), 20)], ", ")
}

// Message implements schema.MultiMessageSchema. It does not default to the first of several
// messages, because bytes often decode as the wrong message without an error.
func (s *parsed) Message(name string) (schema.Schema, []int, error) {
	if all := s.Messages(); name == "" && len(s.root.MessageType) != 1 && len(all) > 0 {
		return nil, nil, fmt.Errorf("the schema has several messages, so you must specify one; %s", formatAvailableMessages(all))
	}
	path, err := s.pathOf(name)
	if err != nil && name != "" {
		if s, err = s.rootedAt(name); err == nil {
			path, err = s.pathOf(name)
		}
	}
	if err == nil {
		_, _, err = s.messageAt(path)
	}
	return s, path, err
}

// rootedAt returns the schema with the imported file that defines a message as its root. A full name
// takes precedence over a name without its package.
func (s *parsed) rootedAt(name string) (*parsed, error) {
	name = strings.TrimPrefix(name, ".")
	var files []*fileProto
	if m, ok := s.messages()[name]; ok {
		files = append(files, m.file)
	} else {
		files = slices.DeleteFunc(slices.Clone(s.files), func(f *fileProto) bool {
			return isBuiltin(f.GetName()) || findPath(f.MessageType, name) == nil
		})
	}
	switch len(files) {
	case 0:
		return nil, fmt.Errorf("the schema has no message %q; %s", name, formatAvailableMessages(s.Messages()))
	case 1:
		rooted := *s
		rooted.root, rooted.protocRoot = files[0], files[0]
		return &rooted, nil
	}
	return nil, fmt.Errorf("several packages have a message %q; specify its full name, such as %s", name,
		join(files[0].GetPackage(), name))
}

func findPath(list []*messageProto, name string) (path []int) {
	for part := range strings.SplitSeq(name, ".") {
		i := slices.IndexFunc(list, func(m *messageProto) bool { return m.GetName() == part && !isMapEntry(m) })
		if i < 0 {
			return nil
		}
		path, list = append(path, i), list[i].NestedType
	}
	return path
}
