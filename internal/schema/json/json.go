// Package jsonschema implements the JSON Schema format, for drafts 4, 6, 7, 2019-09 and 2020-12. It
// compiles a schema into a graph of nodes, checks compatibility as Confluent's registry does, and
// validates records.
//
// Validation runs on the graph that the compatibility check needs anyway, not in
// google/jsonschema-go, which the tests use as a reference. That library rejects 19.99 as a
// multiple of 0.01, and under a recursive oneOf its work doubles with each level of a valid record.
// The broker runs the validation on every record.
package jsonschema

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
	"github.com/karstlog/karst/internal/util/javanum"
)

// node is a compiled schema or subschema, with the same representation for all drafts. An absent
// keyword is nil.
type node struct {
	never      bool // the boolean schema false
	hasDefault bool
	resource   *resource
	text       *jsontree.Value

	defaultValue *jsontree.Value // nil if the JSON Schema draft ignores the default
	// Formats and references to a metaschema are not enforced.
	hasFormat, isMetaschema bool

	ref     *node
	dynamic *string // the anchor that may redirect ref, for $dynamicRef and $recursiveRef

	types          []string
	enum, constant *enumValues
	bounds         []bound
	multipleOf     *jsontree.Value
	pattern        *pattern

	allOf, anyOf, oneOf                   []*node
	not, ifSchema, thenSchema, elseSchema *node

	array  *arrayRules
	object *objectRules
}

type arrayRules struct {
	items       *node   // for every item; nil for a tuple
	tuple       []*node // for the first items
	additional  *node   // for the items after the tuple
	contains    *node
	unique      bool
	unevaluated *node
}

type objectRules struct {
	properties  []property
	byName      map[string]*node
	patterns    []patternProperty
	additional  *node
	required    []string
	dependents  []dependent
	names       *node
	unevaluated *node
}

type property struct {
	name   string
	schema *node
}

type patternProperty struct {
	pattern *pattern
	schema  *node
}

// dependent holds what an object must also satisfy if it has a certain property: further required
// names, or a schema.
type dependent struct {
	property
	required []string
}

// enumValues holds the values of an enum, or the single value of a const.
type enumValues struct {
	list []jsontree.Value
	keys []string // the canonical text of each
	has  map[string]bool
}

// bound is a keyword that limits a number or a length.
type bound struct {
	keyword string
	text    string
	limit   jsontree.Decimal
	boundKind
}

type boundKind struct {
	of        jsontree.Kind // the kind of value that is limited; Null for minContains and maxContains
	sign      int           // 1 for an upper bound, -1 for a lower one
	exclusive bool
	rule      string // prefix of the incompatibility's rule name
}

// isAlias reports whether n consists only of a reference to another schema.
func (n *node) isAlias() bool {
	return n.ref != nil && n.types == nil && n.enum == nil && n.constant == nil && n.bounds == nil &&
		n.multipleOf == nil && n.pattern == nil && n.allOf == nil && n.anyOf == nil && n.oneOf == nil &&
		n.not == nil && n.ifSchema == nil && n.array == nil && n.object == nil
}

type parsed struct {
	text  *jsontree.Value
	root  *node
	nodes int // the number of nodes

	patterns      map[string]*pattern
	unenforced    map[string]bool         // descriptions of the other rules that are skipped
	patternBudget *schema.RegexTimeBudget // nil: patterns that need backtracking are skipped
}

// Parse parses a JSON Schema. Without $schema, it uses draft 7. A $ref resolves only within the
// text and its references.
func Parse(src schema.Source) (schema.Schema, error) {
	text, err := jsontree.Parse([]byte(src.Text), schema.MaxDepth)
	if err != nil {
		return nil, err
	}
	c := newCompiler()
	root, err := c.compile(text, src.Imports)
	if err != nil {
		return nil, err
	}
	return &parsed{text: text, root: root, nodes: len(c.nodes), patterns: c.patterns, unenforced: c.unenforced}, nil
}

func (*parsed) Type() schema.Type { return schema.JSON }

func (s *parsed) Text(form schema.TextForm) string {
	return printed(*s.text, form == schema.TextFormNormalized)
}

// Key formats numbers as Confluent's registry stores them, and as Java clients send them.
func (s *parsed) Key(normalize bool) string { return printed(withJavaNumbers(*s.text), normalize) }

func printed(v jsontree.Value, normalize bool) string {
	if normalize {
		return string(v.Append(nil, jsontree.StyleSorted))
	}
	return string(v.Append(nil, jsontree.StyleAsGiven))
}

func withJavaNumbers(v jsontree.Value) jsontree.Value {
	if v.Kind == jsontree.Number {
		v.Text = javanum.FormatBigDecimal(v.Text)
	}
	v.Items = slices.Clone(v.Items)
	for i, item := range v.Items {
		v.Items[i] = withJavaNumbers(item)
	}
	return v
}

func (s *parsed) RecordName([]int) string {
	title, _ := s.text.GetString("title")
	return title
}

func (s *parsed) Encode(text []byte, _ string) (schema.Payload, error) {
	if err := s.Validate(schema.Payload{Bytes: text}); err != nil {
		return schema.Payload{}, err
	}
	b, err := compact(text)
	return schema.Payload{Bytes: b}, err
}

// Decode returns any valid JSON, even if it does not match the schema, because serializers do not
// validate by default.
func (s *parsed) Decode(p schema.Payload) ([]byte, error) {
	if err := jsontree.CheckSyntax(p.Bytes, jsontree.MaxRecordDepth); err != nil {
		return nil, err
	}
	return compact(p.Bytes)
}

func compact(text []byte) ([]byte, error) {
	var b bytes.Buffer
	err := json.Compact(&b, text)
	return b.Bytes(), err
}
