// Package avro implements the Avro schema format. It parses and prints schemas as the Java library
// does, checks compatibility by the rules of schema resolution, and converts records to and from
// JSON.
//
// Records are converted directly between bytes and JSON text, not through twmb/avro, which the
// tests use as a reference. That library builds Go values, which can take hundreds of bytes for one
// byte of untrusted input. It also writes maps in random order, which would send equal keys to
// different partitions.
package avro

import (
	"fmt"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// kind is the value of an Avro schema's "type" attribute.
type kind string

const (
	kindNull    kind = "null"
	kindBoolean kind = "boolean"
	kindInt     kind = "int"
	kindLong    kind = "long"
	kindFloat   kind = "float"
	kindDouble  kind = "double"
	kindBytes   kind = "bytes"
	kindString  kind = "string"
	kindRecord  kind = "record"
	kindEnum    kind = "enum"
	kindFixed   kind = "fixed"
	kindArray   kind = "array"
	kindMap     kind = "map"
	kindUnion   kind = "union"
)

func (k kind) isPrimitive() bool {
	switch k {
	case kindNull, kindBoolean, kindInt, kindLong, kindFloat, kindDouble, kindBytes, kindString:
		return true
	}
	return false
}

// name is the full name of a named Avro type.
type name struct{ space, short string }

func (n name) String() string {
	if n.space == "" {
		return n.short
	}
	return n.space + "." + n.short
}

// node is an Avro type. All uses of a named type share one node.
type node struct {
	kind  kind             // "" for a name that is used but not yet defined
	props []jsontree.Value // attributes that are not reserved, including logicalType

	name     name // of a record, an enum or a fixed
	aliases  []name
	doc      *jsontree.Value
	imported bool // defined by a referenced schema
	isError  bool // a record that was written as "error"

	fields         []field
	symbols        []string
	defaultValue   *jsontree.Value // an enum's default
	branches       []*node
	index          map[string]int           // of fields, symbols or branches, by name
	branchesByKind [jsontree.Object + 1]int // number of union branches for each kind of JSON value
	item           *node                    // of an array or a map
	size           int                      // of a fixed

	logical          string
	precision, scale int // precision is 0 unless this is a valid decimal
}

type field struct {
	name         string
	typ          *node
	doc          *jsontree.Value
	defaultValue *jsontree.Value // the default
	order        string          // "" for ascending
	aliases      []string
	props        []jsontree.Value
}

func (n *node) isNamed() bool { return n.name.short != "" }

// branchName is the name of a type as a branch of a union.
func (n *node) branchName() string {
	if n.isNamed() {
		return n.name.String()
	}
	return string(n.kind)
}

// jsonKind returns the kind of JSON value that represents the type, which must not be a union.
func (n *node) jsonKind() jsontree.Kind {
	switch n.kind {
	case kindNull:
		return jsontree.Null
	case kindBoolean:
		return jsontree.Bool
	case kindInt, kindLong, kindFloat, kindDouble:
		return jsontree.Number
	case kindArray:
		return jsontree.Array
	case kindRecord, kindMap:
		return jsontree.Object
	}
	return jsontree.String
}

// String describes the type for an error message.
func (n *node) String() string {
	switch {
	case n.isNamed():
		return string(n.kind) + " " + jsontree.TruncateForError(n.branchName())
	case n.kind != kindUnion:
		return string(n.kind)
	}
	list := ""
	for i, b := range n.branches {
		if i == 8 {
			return "union [" + list + ", ...]"
		} else if i > 0 {
			list += ", "
		}
		list += jsontree.TruncateForError(b.branchName())
	}
	return "union [" + list + "]"
}

type parsed struct {
	root  *node
	names map[name]*node
}

// Parse parses an Avro schema. Its references may define the named types that it uses.
func Parse(src schema.Source) (schema.Schema, error) {
	p := parser{names: map[name]*node{}, imported: true}
	for _, im := range src.Imports {
		if _, err := p.document(im.Text); err != nil {
			return nil, fmt.Errorf("reference %q: %w", im.Name, err)
		}
	}
	p.imported, p.isNew, p.lax = false, src.IsNew, src.Lax
	p.previous, _ = src.Previous.(*parsed)
	root, err := p.document(src.Text)
	if err != nil {
		return nil, err
	}
	if err := p.finish(); err != nil {
		return nil, err
	}
	s := &parsed{root: root, names: p.names}
	// A type that is used before its definition is printed at that use, which can increase the
	// nesting depth.
	if src.IsNew && len(p.forwardRefs) > 0 {
		if _, err := jsontree.Parse([]byte(s.Text(schema.TextFormStored)), schema.MaxDepth); err != nil {
			return nil, fmt.Errorf("the schema uses types before it defines them; with each definition moved to its "+
				"first use, %w", err)
		}
	}
	return s, nil
}

func (*parsed) Type() schema.Type { return schema.Avro }

func (s *parsed) Text(form schema.TextForm) string {
	switch form {
	case schema.TextFormNormalized:
		return s.print(printer{style: jsontree.StyleSorted})
	case schema.TextFormLossy:
		return s.print(printer{rewrite: rewriteLossy})
	}
	return s.print(printer{expand: form == schema.TextFormResolved})
}

// Key includes docs, defaults, aliases and properties, but ignores their order. So it is not Avro's
// Parsing Canonical Form, under which a changed default would not make a new version.
func (s *parsed) Key(normalize bool) string {
	if normalize {
		return s.print(printer{style: jsontree.StyleCanonical, rewrite: rewriteNormalize})
	}
	return s.print(printer{style: jsontree.StyleCanonical, rewrite: rewriteJava})
}

func (s *parsed) RecordName([]int) string { return s.root.name.String() }
