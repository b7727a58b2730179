package jsonschema

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// The kinds of a shape, besides the names of types.
const (
	kindAny   = "any value"
	kindNever = "no value"
	kindEnum  = "enum"
	kindConst = "const"
	kindNot   = "not"
	kindIf    = "if"
	kindAllOf = "allOf"
	kindAnyOf = "anyOf"
	kindOneOf = "oneOf"
)

// shape is the view of a schema that the compatibility check uses, in which each schema has exactly
// one kind. A list of types is an anyOf, and a schema with keywords of several kinds is an allOf.
type shape struct {
	kind     string
	node     *node // the node that has the keywords
	branches []*shape
}

// target follows aliases, and returns the schema that n resolves to.
func (n *node) target() *node {
	for n.isAlias() {
		n = n.ref
	}
	return n
}

// shapes caches the shape of each node, so that a pair of shapes can be recognized by pointer.
type shapes map[*node]*shape

// shapeOf returns the shape of n. An absent schema allows any value.
func (all shapes) shapeOf(n *node) *shape {
	if n != nil {
		n = n.target()
	}
	if all[n] != nil {
		return all[n]
	}
	s := &shape{kind: kindAny, node: n}
	all[n] = s
	if n == nil {
		return s
	}
	switch parts := all.parts(n); {
	case n.never:
		s.kind = kindNever
	case len(parts) == 1:
		*s = *parts[0]
	case len(parts) > 1:
		s.kind, s.branches = kindAllOf, parts
	}
	return s
}

func (all shapes) parts(n *node) (parts []*shape) {
	add := func(present bool, kind string, branches ...*node) {
		if !present {
			return
		}
		part := &shape{kind: kind, node: n}
		for _, branch := range branches {
			part.branches = append(part.branches, all.shapeOf(branch))
		}
		parts = append(parts, part)
	}
	if n.types == nil {
		add(n.array != nil || n.hasBound(jsontree.Array), "array")
		add(n.object != nil || n.hasBound(jsontree.Object), "object")
		add(n.multipleOf != nil || n.hasBound(jsontree.Number), "number")
		add(n.pattern != nil || n.hasBound(jsontree.String), "string")
	}
	for _, name := range n.types {
		add(true, name)
	}
	if n.types != nil && len(n.types) != 1 {
		parts = []*shape{{kind: kindAnyOf, branches: parts}}
	}
	add(n.enum != nil, kindEnum)
	add(n.constant != nil, kindConst)
	add(n.not != nil, kindNot)
	add(n.ifSchema != nil, kindIf)
	add(n.allOf != nil, kindAllOf, n.allOf...)
	add(n.anyOf != nil, kindAnyOf, n.anyOf...)
	add(n.oneOf != nil, kindOneOf, n.oneOf...)
	if n.ref != nil {
		parts = append(parts, all.shapeOf(n.ref))
	}
	return parts
}

func (n *node) hasBound(of jsontree.Kind) bool {
	return slices.ContainsFunc(n.bounds, func(b bound) bool { return b.of == of })
}

func (s *shape) isCombined() bool {
	return s.kind == kindAllOf || s.kind == kindAnyOf || s.kind == kindOneOf
}

// family returns the same name for kinds that are compared keyword by keyword.
func (s *shape) family() string {
	if s.kind == "integer" {
		return "number"
	}
	return s.kind
}

func (s *shape) String() string {
	if !s.isCombined() {
		return s.kind
	}
	var kinds []string
	for _, branch := range s.branches[:min(len(s.branches), 8)] {
		kinds = append(kinds, branch.kind)
	}
	if len(s.branches) > len(kinds) {
		kinds = append(kinds, "...")
	}
	return s.kind + " [" + strings.Join(kinds, ", ") + "]"
}
