// Package jsontree represents JSON as a tree that preserves the order of members and the original
// text of numbers, both of which encoding/json's maps and floats lose. Schemas and records both
// need that.
package jsontree

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/util/textfile"
)

// Kind is the type of a value, by its name in JSON Schema.
type Kind uint8

// The kinds.
const (
	Null Kind = iota
	Bool
	Number
	String
	Array
	Object
)

func (k Kind) String() string {
	return [...]string{"null", "boolean", "number", "string", "array", "object"}[k]
}

const (
	// MaxRecordDepth limits the nesting of a record, which a recursive schema does not limit.
	MaxRecordDepth = 2000
	// maxNumberBytes limits the length of a number, which keeps arithmetic on it fast.
	maxNumberBytes = 2000
)

// Value is one JSON value.
type Value struct {
	Kind  Kind
	Name  string  // the key, if this is an object member
	Text  string  // a string's content, or the literal of null, a boolean or a number
	Items []Value // an array's items or an object's members; no name occurs twice
}

// Get returns the member of an object with a name, or nil.
func (v *Value) Get(name string) *Value {
	if v.Kind == Object {
		for i := range v.Items {
			if v.Items[i].Name == name {
				return &v.Items[i]
			}
		}
	}
	return nil
}

// GetString returns the member with a name if it is a string.
func (v *Value) GetString(name string) (string, bool) {
	if m := v.Get(name); m != nil && m.Kind == String {
		return m.Text, true
	}
	return "", false
}

// Strings returns the items of an array of strings.
func (v *Value) Strings() ([]string, bool) {
	list := make([]string, len(v.Items))
	for i, item := range v.Items {
		if item.Kind != String {
			return nil, false
		}
		list[i] = item.Text
	}
	return list, v.Kind == Array
}

// Parse parses one JSON value. If an object has duplicate keys, the last value wins.
func Parse(text []byte, maxDepth int) (*Value, error) { return new(parser).parse(text, maxDepth) }

// ParseStrict parses a record, and rejects duplicate keys with different values, one of which Parse
// would drop.
func ParseStrict(text []byte) (*Value, error) {
	return (&parser{strict: true}).parse(text, MaxRecordDepth)
}

func (p *parser) parse(text []byte, maxDepth int) (*Value, error) {
	p.in, p.text = textfile.NewJSONParser(text), string(text)
	defer p.in.Close()
	v := p.value(maxDepth)
	if p.tooDeep || p.in.ExpectEnd() != nil {
		return nil, CheckSyntax(text, maxDepth)
	}
	return &v, p.err
}

// CheckSyntax returns an error if text is not valid JSON. It does not build a tree.
func CheckSyntax(text []byte, maxDepth int) error {
	if !utf8.Valid(text) {
		return errors.New("not valid JSON: the text is not UTF-8")
	}
	if textfile.ExceedsJSONDepth(text, maxDepth) {
		return fmt.Errorf("the JSON is nested deeper than %d levels", maxDepth)
	}
	if !json.Valid(text) {
		return syntaxError(text)
	}
	return nil
}

func syntaxError(text []byte) error {
	err := json.Unmarshal(text, new(json.RawMessage))
	before := ""
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		before = string(text[:syntax.Offset])
	}
	column := utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	if line := strings.Count(before, "\n") + 1; line > 1 {
		return fmt.Errorf("not valid JSON at line %d, column %d: %w", line, column, err)
	}
	return fmt.Errorf("not valid JSON at column %d: %w", column, err)
}

// parser builds the tree of a text.
type parser struct {
	in      *textfile.JSONParser
	text    string  // a copy of the input, which the tree's strings share
	stack   []Value // the items of the open arrays and objects
	tooDeep bool
	err     error

	jackson bool // see ParseAsJackson
	strict  bool // see ParseStrict
}

// value reads a value with at most the given number of nesting levels.
func (p *parser) value(levels int) Value {
	switch p.in.PeekKind() {
	case '{':
		return Value{Kind: Object, Items: p.withoutDuplicateKeys(p.items(levels))}
	case '[':
		return Value{Kind: Array, Items: p.items(levels)}
	}
	literal := p.in.ReadValue()
	switch literal[0] {
	case '"':
		return Value{Kind: String, Text: p.unquote(literal)}
	case 'n':
		return Value{Kind: Null, Text: "null"}
	case 't', 'f':
		return Value{Kind: Bool, Text: p.literalString(literal)}
	}
	if len(literal) > maxNumberBytes {
		p.err = fmt.Errorf("a number has more than %d digits", maxNumberBytes)
	}
	if p.jackson {
		return jacksonNumber(p.literalString(literal))
	}
	return Value{Kind: Number, Text: p.literalString(literal)}
}

func (p *parser) items(levels int) []Value {
	start := len(p.stack)
	p.tooDeep = p.tooDeep || levels == 0
	for quoted := range p.in.Items() {
		if p.tooDeep {
			break
		}
		name := ""
		if quoted != nil {
			name = p.unquote(quoted)
		}
		v := p.value(levels - 1)
		v.Name = name
		p.stack = append(p.stack, v)
	}
	items := slices.Clone(p.stack[start:])
	p.stack = p.stack[:start]
	return items
}

// literalString converts the literal that was just read to a string, without allocating.
func (p *parser) literalString(literal []byte) string {
	end := len(p.in.ConsumedText())
	return p.text[end-len(literal) : end]
}

// unquote returns the content of the string that was just read.
func (p *parser) unquote(literal []byte) string {
	content := p.literalString(literal)[1 : len(literal)-1]
	if bytes.IndexByte(literal, '\\') < 0 {
		return content
	} else if p.jackson {
		return jacksonString(content)
	}
	return string(textfile.UnquoteJSON(literal))
}

func (p *parser) withoutDuplicateKeys(members []Value) []Value {
	if len(members) < 2 {
		return members
	}
	at, kept := map[string]int{}, members[:0]
	for _, m := range members {
		if i, ok := at[m.Name]; ok {
			if p.strict && p.err == nil && !slices.Equal(kept[i].Append(nil, StyleCanonical), m.Append(nil, StyleCanonical)) {
				p.err = fmt.Errorf("an object has the duplicate key %s", QuoteForError(m.Name))
			}
			kept[i] = m
			continue
		}
		at[m.Name] = len(kept)
		kept = append(kept, m)
	}
	return kept
}
