package textfile

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

const maxProblems = 20

// typeChecker checks a document against the Go type it will be decoded into. The decoders' own
// errors name Go types, and they accept repeated fields (JSON) and fractions for integers (YAML).
// Reflection keeps the struct the only list of fields.
type typeChecker struct {
	tag      string   // the struct tag to use: json or yaml
	warn     WarnFunc // for unknown fields; nil makes them errors
	problems []error
	anchors  map[anchorUse]bool // already checked; bounds the work on nested and cyclic aliases
}

type anchorUse struct {
	node *yaml.Node
	as   reflect.Type
}

func (s *typeChecker) verify(root *yaml.Node, t reflect.Type) error {
	s.anchors = map[anchorUse]bool{}
	s.check("the document", root, t)
	return errors.Join(s.problems...)
}

func (s *typeChecker) fail(n *yaml.Node, format string, args ...any) {
	if len(s.problems) < maxProblems {
		s.problems = append(s.problems, fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...)))
	}
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }

func (s *typeChecker) check(name string, n *yaml.Node, t reflect.Type) {
	if n.Kind == yaml.AliasNode {
		if n = n.Alias; s.anchors[anchorUse{n, t}] {
			return
		}
		s.anchors[anchorUse{n, t}] = true
	}
	if t == reflect.TypeFor[yaml.Node]() || s.tag == "yaml" && isNull(n) {
		return
	}
	want := func(ok bool, what string) bool {
		if !ok {
			s.fail(n, "%s: expected %s, found %s", name, what, describeNode(n))
		}
		return ok
	}
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		if want(n.Kind == yaml.MappingNode, "a mapping") {
			s.checkMapping(n, t)
		}
	case reflect.Slice:
		if want(n.Kind == yaml.SequenceNode, "a list") {
			for _, item := range n.Content {
				s.check("an item of "+name, item, t.Elem())
			}
		}
	case reflect.String:
		want(n.Kind == yaml.ScalarNode && (s.tag == "yaml" || n.Tag == "!!str"), "a string")
	case reflect.Int, reflect.Int16, reflect.Int32, reflect.Int64:
		digits := n.Value
		if s.tag == "yaml" {
			digits = strings.ReplaceAll(strings.TrimSuffix(digits, ".0"), "_", "")
		}
		v, err := strconv.ParseInt(digits, 10, t.Bits())
		if want(!errors.Is(err, strconv.ErrRange), "a smaller number") && want(err == nil && n.Tag != "!!str", "a whole number") {
			n.Value, n.Tag = strconv.FormatInt(v, 10), "!!int" // YAML would read 010 as octal
		}
	}
}

func describeNode(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case isNull(n):
		return "null"
	case n.Tag == "!!str":
		return fmt.Sprintf("the string %.40q", n.Value)
	}
	return fmt.Sprintf("%.40s", n.Value)
}

func (s *typeChecker) checkMapping(n *yaml.Node, t reflect.Type) {
	names, fields := s.fieldsOf(t)
	given := map[string]*yaml.Node{}
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := pair[0], pair[1]
		i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, key.Value) })
		if i >= 0 {
			key.Value = names[i]
		}
		switch {
		case key.Kind == yaml.MappingNode || key.Kind == yaml.SequenceNode || isNull(key):
			s.fail(key, "expected a field name, found %s", describeNode(key))
		case given[key.Value] != nil:
			s.fail(key, "%s is specified more than once", key.Value)
		case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			s.check(key.Value, value, reflect.SliceOf(t))
		case key.Tag == "!!merge":
			s.check(key.Value, value, t)
		case t.Kind() == reflect.Map:
			s.check(key.Value, value, t.Elem())
		case i < 0 && s.warn != nil:
			s.warn("ignored unknown field %q; valid fields are %s", key.Value, strings.Join(names, ", "))
		case i < 0:
			s.fail(key, "unknown field %s; valid fields are %s", key.Value, strings.Join(names, ", "))
		case !isNull(value):
			s.check(key.Value, value, fields[i].Type)
		}
		given[key.Value] = value
	}
	for i, f := range fields {
		if v := given[names[i]]; f.Tag.Get("required") == "true" && (v == nil || isNull(v)) {
			s.fail(n, "%s is missing", names[i])
		}
	}
}

// fieldsOf lists the tagged fields of a struct; a map has none.
func (s *typeChecker) fieldsOf(t reflect.Type) (names []string, fields []reflect.StructField) {
	if t.Kind() != reflect.Struct {
		return nil, nil
	}
	for f := range t.Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get(s.tag), ","); name != "" && name != "-" {
			names, fields = append(names, name), append(fields, f)
		}
	}
	return names, fields
}
