package recordops

import (
	"bytes"
	"encoding/json"
	"iter"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/textfile"
)

// The functions in this file work on the text of valid JSON, without parsing it into values. That
// preserves the order of fields and the digits of numbers, and saves a search the cost of building
// a tree for every record.

// ValidJSON returns data without the surrounding whitespace if it is valid JSON, and otherwise nil.
func ValidJSON(data []byte) []byte {
	data = bytes.Trim(data, " \t\r\n")
	// Plain text usually fails the test of the first byte, which is much cheaper than a failed JSON
	// validation.
	if len(data) == 0 || strings.IndexByte(`{["-0123456789tfn`, data[0]) < 0 || !json.Valid(data) {
		return nil
	}
	return data
}

// JSONMembers yields the fields of an object, or the elements of an array with nil for their names.
// Names keep their quotes. doc must come from ValidJSON or JSONMembers; a scalar has no members.
func JSONMembers(doc []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		p := textfile.NewLenientJSONParser(doc)
		defer p.Close()
		for name := range p.Items() {
			if !yield(name, p.ReadValue()) {
				return
			}
		}
	}
}

// UnquoteJSON returns the content of a JSON string, and any other value as it is.
func UnquoteJSON(value []byte) []byte {
	if value[0] != '"' {
		return value
	}
	return textfile.UnquoteJSON(value)
}

// FieldPathGrammar shows the syntax of a field path.
const FieldPathGrammar = `status, customer.name, items.sku (any element), items.0.sku, "a.b", @key.id or @header.NAME`

const (
	ofKey    = "@key"
	ofHeader = "@header"
	// maxPathDepth limits the descent into nested arrays, because each level parses its contents
	// again.
	maxPathDepth = 64
)

// FieldPath names a field of a record.
type FieldPath struct {
	text  string
	root  string // ofKey, ofHeader, or "" for the value
	steps []string
}

func (p FieldPath) String() string { return p.text }

// FormatFieldPathElement formats one field name as an element of a FieldPath.
func FormatFieldPathElement(name string) string {
	if name == "" || name == ofKey || name == ofHeader || strings.ContainsAny(name, pathEnds+`."[]`) {
		return string(AppendJSONString(nil, []byte(name)))
	}
	return name
}

const pathEnds = " \t\r\n,=!<>~"

// ParseFieldPaths parses paths that are separated by commas or spaces.
func ParseFieldPaths(text string) (paths []FieldPath, err error) {
	for {
		if text = strings.TrimLeft(text, ", "); text == "" {
			return paths, nil
		}
		var p FieldPath
		if p, text, err = cutPath(text); err != nil {
			return nil, err
		}
		paths = append(paths, p)
	}
}

// cutPath parses the path at the beginning of text. It also accepts the form items[0].sku.
func cutPath(text string) (p FieldPath, rest string, err error) {
	rest = text
	for more := true; more; {
		step, quoted, after := cutWord(rest, pathEnds+".[]")
		if step == "" && !quoted {
			return p, "", operr.Invalidf("%.60q does not start with a field; expected a field such as %s", text, FieldPathGrammar)
		}
		if rest == text && !quoted && (step == ofKey || step == ofHeader) {
			p.root = step
		} else {
			p.steps = append(p.steps, step)
		}
		rest = strings.TrimPrefix(after, "]")
		if more = strings.HasPrefix(rest, ".") || strings.HasPrefix(rest, "["); more {
			rest = rest[1:]
		}
	}
	p.text = text[:len(text)-len(rest)]
	return p, rest, nil
}

// cutWord reads a JSON string, or else all up to one of the characters in ends. An unfinished
// string gives no word.
func cutWord(text, ends string) (word string, quoted bool, rest string) {
	if strings.HasPrefix(text, `"`) {
		d := json.NewDecoder(strings.NewReader(text))
		if d.Decode(&word) != nil {
			return "", false, text
		}
		return word, true, text[d.InputOffset():]
	}
	if i := strings.IndexAny(text, ends); i >= 0 {
		return text[:i], false, text[i:]
	}
	return text, false, ""
}

// Select returns the JSON of each value that the path selects in a record.
func (p FieldPath) Select(r *LazyRecord) (values [][]byte) {
	if f := p.field(r); f != nil {
		return f.find(p.steps)
	}
	for _, h := range r.record.Headers {
		if h.Key == strings.Join(p.steps, ".") {
			values = append(values, AppendJSONKeyOrValue(nil, h.Value))
		}
	}
	return values
}

// field returns the key or the value that the path starts at, or nil for a header.
func (p FieldPath) field(r *LazyRecord) *KeyOrValue {
	switch p.root {
	case ofKey:
		return r.Key()
	case ofHeader:
		return nil
	}
	return r.Value()
}

func collectAtPath(found [][]byte, doc []byte, steps []string, depth int) [][]byte {
	if doc == nil || depth == 0 {
		return found
	}
	if len(steps) == 0 {
		return append(found, doc)
	}
	index, i := -1, 0
	if doc[0] == '[' {
		if n, err := strconv.Atoi(steps[0]); err == nil {
			index = n
		}
	}
	for name, value := range JSONMembers(doc) {
		switch {
		case name != nil && string(UnquoteJSON(name)) == steps[0], i == index:
			found = collectAtPath(found, value, steps[1:], depth-1)
		case name == nil && index < 0:
			found = collectAtPath(found, value, steps, depth-1)
		}
		i++
	}
	return found
}
