package proto

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
)

// Key is a hash of the printed descriptor, which has no comments, file name or default JSON names.
// It includes the position of each message.
func (s *parsed) Key(normalize bool) string {
	file := s.origins.inIndexOrder(s.file, false)
	if normalize {
		file = sorted(file)
	}
	return keyOf(file, style{normalized: normalize})
}

func keyOf(file *fileProto, s style) string {
	s.key = true
	return fmt.Sprintf("%x", sha256.Sum256([]byte(printFile(file, s))))
}

// inKeyOrder moves oneofs and then groups after the other fields, as Confluent's registry does.
func inKeyOrder(fields []*fieldProto) []*fieldProto {
	fields = slices.Clone(fields)
	sortBy(fields, func(f *fieldProto) int {
		if isGroupField(f) {
			return 2
		} else if inOneof(f) {
			return 1
		}
		return 0
	})
	return fields
}

// canonical rewrites options into a canonical form for a key, whether or not an import defines
// them: (a) = {b: [0x1]} becomes (a).b = 1. Other styles leave the options unchanged.
func (p *printer) canonical(options []string) []string {
	if !p.key || len(options) == 0 {
		return options
	}
	text := "option " + strings.Join(options, ";\noption ") + ";"
	tree, err := parser.Parse("", strings.NewReader(text), ignoringErrors())
	if err != nil {
		return options
	}
	values := map[string][]ast.ValueNode{}
	for _, declaration := range tree.Decls {
		if option, ok := declaration.(*ast.OptionNode); ok {
			var name string
			for _, part := range option.Name.Parts {
				name = join(name, strings.Replace(part.Value(), "(.", "(", 1))
			}
			values[name] = append(values[name], option.Val)
		}
	}
	return p.flattenOptions("", values)
}

// flattenOptions returns "path = value" for each scalar in the fields of a message. List elements
// with several scalars are not flattened. Those with a single scalar are, because Confluent's
// registry turns (a).b.c = 1, (a).b.d = 2 into a list of them.
func (p *printer) flattenOptions(prefix string, fields map[string][]ast.ValueNode) (list []string) {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		var elements []ast.ValueNode
		for _, v := range fields[name] {
			if array, ok := v.(*ast.ArrayLiteralNode); ok {
				elements = append(elements, array.Elements...)
			} else {
				elements = append(elements, v)
			}
		}
		path := join(prefix, name)
		if len(path) > maxWord { // each scalar repeats it
			path = fmt.Sprintf("%x", sha256.Sum256([]byte(path)))
		}
		for i, element := range elements {
			leaves := p.flattenValue(path, element)
			if len(elements) > 1 && len(leaves) > 1 {
				leaves = []string{fmt.Sprintf("%s = %d {%s}", path, i, strings.Join(leaves, ", "))}
			}
			list = append(list, leaves...)
		}
	}
	sortBy(list, leafPath)
	return list
}

func leafPath(leaf string) string { return leaf[:strings.IndexByte(leaf, '=')] }

// mergeLeaves merges resolved and unresolved options. An option that the linker has partly
// resolved, and has also kept in unresolved form, appears only once.
func mergeLeaves(resolved, unresolved []string) []string {
	known := slices.Sorted(slices.Values(unresolved))
	list := append(slices.DeleteFunc(resolved, func(leaf string) bool {
		prefix, empty := strings.CutSuffix(leaf, " = {}")
		i, found := slices.BinarySearch(known, leaf)
		return found || empty && i < len(known) && strings.HasPrefix(known[i], prefix+".")
	}), unresolved...)
	sortBy(list, leafPath)
	return list
}

func (p *printer) flattenValue(path string, node ast.ValueNode) []string {
	value := "{}"
	switch v := node.Value().(type) {
	case []*ast.MessageFieldNode:
		fields := map[string][]ast.ValueNode{}
		for _, f := range v {
			fields[f.Name.Value()] = append(fields[f.Name.Value()], f.Val)
		}
		if leaves := p.flattenOptions(path, fields); len(leaves) > 0 {
			return leaves
		}
	case string:
		value = quote(v)
	case float64:
		if p.rounded {
			v = rounded(v)
		}
		value = strconv.FormatFloat(v, 'f', -1, 64)
	default:
		value = fmt.Sprint(v)
	}
	if path == "default" { // Confluent's registry prints bytes without their quotes
		value = strings.TrimSuffix(strings.TrimPrefix(value, `"`), `"`)
	}
	return []string{path + " = " + value}
}
