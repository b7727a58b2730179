package avro

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/schema/internal/jsontree"
	"github.com/karstlog/karst/internal/util/javanum"
)

// rewriteLevel selects which of the rewrites of Confluent's registry a printer applies. That
// registry reprints a schema before storing it, while clients keep sending the original. Each level
// includes the rewrites of the lower levels.
type rewriteLevel uint8

const (
	rewriteNone rewriteLevel = iota
	// rewriteJava converts fractions to doubles, and prints an alias without a namespace as a short
	// name.
	rewriteJava
	// rewriteNormalize drops a type's empty doc, turns an error type into a record, and converts a
	// default to its field's type.
	rewriteNormalize
	// rewriteLossy drops empty namespaces, and the defaults that cannot be converted.
	rewriteLossy
)

// fieldDefault returns the default to print, or nil.
func (r rewriteLevel) fieldDefault(f *field) *jsontree.Value {
	if f.defaultValue == nil || r == rewriteNone {
		return f.defaultValue
	}
	v := *f.defaultValue
	if f.hasStringFloatDefault() {
		v = rounded(v, 64)
	} else if r == rewriteLossy && !javaCanConvert(&v, f.typ.firstBranch()) {
		return nil
	}
	if r == rewriteJava {
		return new(asJavaValue(v, &node{}))
	}
	return new(asJavaValue(v, f.typ))
}

func (r rewriteLevel) properties(props []jsontree.Value) []jsontree.Value {
	if r == rewriteNone {
		return props
	}
	return asJavaValue(jsontree.Value{Items: props}, &node{}).Items
}

// hasStringFloatDefault reports whether a float or double field has a string as its default. Java
// converts such a default to a number while it parses the schema.
func (f *field) hasStringFloatDefault() bool {
	return f.defaultValue.Kind == jsontree.String && f.typ.isFloating()
}

func (n *node) isFloating() bool { return n.kind == kindFloat || n.kind == kindDouble }

// firstBranch returns the type to which Java converts a default.
func (n *node) firstBranch() *node {
	if len(n.branches) > 0 {
		return n.branches[0]
	}
	return n
}

func isFraction(v *jsontree.Value) bool {
	return v.Kind == jsontree.Number && strings.ContainsAny(v.Text, ".eE")
}

// javaCanConvert reports whether Java can convert a default. It checks only numbers and strings.
func javaCanConvert(v *jsontree.Value, n *node) bool {
	switch {
	case isFraction(v):
		return n.isFloating()
	case v.Kind == jsontree.Number:
		_, err := strconv.ParseInt(v.Text, 10, 64)
		return err == nil && n.jsonKind() == v.Kind
	}
	return v.Kind != jsontree.String || n.jsonKind() == v.Kind
}

// asJavaValue returns a copy of v as Java represents a value of the type n. An empty node means any
// type.
func asJavaValue(v jsontree.Value, n *node) jsontree.Value {
	switch n = n.firstBranch(); {
	case v.Kind == jsontree.Number && n.kind == kindFloat:
		return rounded(v, 32)
	case v.Kind == jsontree.Number && n.kind == kindDouble, isFraction(&v):
		return rounded(v, 64)
	case n.kind == kindBytes || n.kind == kindFixed:
		v.Text = strings.Map(func(r rune) rune {
			if r > 0xff {
				return '?'
			}
			return r
		}, v.Text)
	}
	v.Items = slices.Clone(v.Items)
	for i, item := range v.Items {
		of := n
		if at, ok := n.index[item.Name]; ok && n.kind == kindRecord {
			of = n.fields[at].typ
		} else if n.item != nil {
			of = n.item
		}
		v.Items[i] = asJavaValue(item, of)
	}
	return v
}

// javaDouble reads a number as Java's Double.valueOf does.
func javaDouble(text string) (float64, bool) {
	f, err := strconv.ParseFloat(strings.TrimRight(strings.TrimSpace(text), "fFdD"), 64)
	return f, err == nil || math.IsInf(f, 0)
}

// rounded returns the nearest float or double, or v if it holds no number.
func rounded(v jsontree.Value, bits int) jsontree.Value {
	f, ok := javaDouble(v.Text)
	if !ok {
		return v
	}
	if bits == 32 {
		f, _ = strconv.ParseFloat(strconv.FormatFloat(f, 'e', -1, 32), 64)
	}
	v.Kind, v.Text = jsontree.Number, javanum.FormatDouble(f)
	if math.IsInf(f, 0) || math.IsNaN(f) {
		v.Kind = jsontree.String
	}
	return v
}
