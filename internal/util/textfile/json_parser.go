package textfile

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"iter"
	"strings"
	"sync"
	"unicode/utf8"
)

// Both sets of options allow duplicate names, because callers have their own rules for them.
var (
	strict  = []jsontext.Options{jsontext.AllowDuplicateNames(true)}
	lenient = []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}
)

// NewJSONDecoder returns a decoder for a stream of JSON values. It accepts what encoding/json does.
func NewJSONDecoder(r io.Reader) *jsontext.Decoder { return jsontext.NewDecoder(r, lenient...) }

// JSONParser validates a JSON text and splits it into values in one pass. The values share the
// text's memory.
//
// After an error, every value reads as null and every object or array ends. Check ExpectEnd or
// Failed before you act on the values.
type JSONParser struct {
	decoder jsontext.Decoder
	in      bytes.Buffer // jsontext reads a bytes.Buffer in place
	text    []byte
	failed  bool
	// checkUTF8 is set if the parser checks the encoding, because the decoder does not.
	checkUTF8 bool
}

var parsers = sync.Pool{New: func() any { return new(JSONParser) }}

// NewJSONParser returns a parser for JSON in UTF-8. The caller must call Close.
func NewJSONParser(text []byte) *JSONParser {
	// The decoder's UTF-8 check saves a pass, but it also rejects an escaped unpaired surrogate.
	if bytes.Contains(text, []byte(`\u`)) {
		return newParser(text, lenient, true)
	}
	return newParser(text, strict, false)
}

// NewLenientJSONParser is NewJSONParser, but accepts invalid UTF-8 in strings, as encoding/json
// does.
func NewLenientJSONParser(text []byte) *JSONParser { return newParser(text, lenient, false) }

func newParser(text []byte, options []jsontext.Options, checkUTF8 bool) *JSONParser {
	p := parsers.Get().(*JSONParser)
	p.in, p.text, p.failed, p.checkUTF8 = *bytes.NewBuffer(text), text, false, checkUTF8
	p.decoder.Reset(&p.in, options...)
	return p
}

// Close releases the parser for reuse. The values that it has returned remain valid.
func (p *JSONParser) Close() {
	p.in, p.text = bytes.Buffer{}, nil
	p.decoder.Reset(&p.in) // so that the pool does not retain the text
	parsers.Put(p)
}

// Failed reports whether the parser has found an error.
func (p *JSONParser) Failed() bool { return p.failed }

// ConsumedText returns the text up to the end of the last value or token that was read.
func (p *JSONParser) ConsumedText() []byte { return p.text[:p.decoder.InputOffset()] }

// ExpectEnd returns an error unless the text is exactly one JSON value. The error is ErrNotUTF8 or
// a *json.SyntaxError.
func (p *JSONParser) ExpectEnd() error {
	if p.decoder.InputOffset() == 0 {
		p.ReadValue()
	}
	if _, err := p.decoder.ReadToken(); !p.failed && errors.Is(err, io.EOF) {
		return nil
	} else if !utf8.Valid(p.text) {
		return ErrNotUTF8
	}
	return json.Unmarshal(p.text, new(json.RawMessage)) // for the same message as for other JSON
}

// PeekKind returns the kind of the next value without reading it.
func (p *JSONParser) PeekKind() jsontext.Kind {
	kind := p.decoder.PeekKind()
	if p.failed = p.failed || kind == jsontext.KindInvalid; p.failed {
		return jsontext.KindNull
	}
	return kind
}

// ReadValue reads the next value.
func (p *JSONParser) ReadValue() []byte {
	value, err := p.decoder.ReadValue()
	if p.failed = p.failed || err != nil || p.checkUTF8 && !utf8.Valid(value); p.failed {
		return []byte("null")
	}
	return value
}

// token reads the next token, and reports whether the text is still valid.
func (p *JSONParser) token() bool {
	if p.failed { // the decoder would build its error again, in time proportional to the nesting depth
		return false
	}
	start := p.decoder.InputOffset()
	_, err := p.decoder.ReadToken()
	p.failed = err != nil || p.checkUTF8 && !utf8.Valid(p.ConsumedText()[start:])
	return !p.failed
}

// open enters the next value if it is an object or an array.
func (p *JSONParser) open() bool {
	kind := p.PeekKind()
	return (kind == '{' || kind == '[') && p.token()
}

// Items reads the next value if it is an object or an array. It yields the quoted name of each
// member, or nil for each element. The loop's body may then read the item's value; otherwise the
// value is skipped. Leaving the loop skips the remaining items.
func (p *JSONParser) Items() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		named, outside := p.PeekKind() == '{', p.decoder.StackDepth()
		for more := p.open(); more; {
			if kind := p.PeekKind(); kind == '}' || kind == ']' {
				break
			}
			var name []byte
			if named {
				name = p.ReadValue()
			}
			before := p.decoder.InputOffset()
			if more = !p.failed && yield(name); more && p.decoder.InputOffset() == before {
				p.ReadValue()
			}
		}
		for p.decoder.StackDepth() > outside && p.token() {
		}
	}
}

// ReadCompactValue reads the next value. It also returns the value without whitespace between its
// tokens.
func (p *JSONParser) ReadCompactValue() (value, compact []byte) {
	outside := p.decoder.StackDepth()
	if !p.open() {
		value = p.ReadValue()
		return value, value
	}
	end := p.decoder.InputOffset()
	start, from := end-1, end-1 // the text before from has been copied to compact
	for ; p.decoder.StackDepth() > outside; end = p.decoder.InputOffset() {
		if !p.token() {
			return p.ReadValue(), p.ReadValue()
		}
		for i := end; p.text[i] <= ' ' || p.text[i] == ',' || p.text[i] == ':'; i++ { // up to the token
			if p.text[i] <= ' ' {
				compact, from = append(compact, p.text[from:i]...), i+1
			}
		}
	}
	value = p.text[start:end:end]
	if from == start {
		return value, value
	}
	return value, append(compact, p.text[from:end]...)
}

// UnquoteJSON returns the content of a valid JSON string. An unpaired surrogate becomes U+FFFD.
func UnquoteJSON(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, quoted) // an error only reports a replaced character
	return text
}

// LowerJSONFieldName returns a quoted name from Items in lower case.
func LowerJSONFieldName(quoted []byte) string { return strings.ToLower(string(UnquoteJSON(quoted))) }

// ExceedsJSONDepth reports whether a JSON text nests more than limit objects and arrays before its
// first syntax error, if it has one.
func ExceedsJSONDepth(text []byte, limit int) bool {
	if bytes.Count(text, []byte("{"))+bytes.Count(text, []byte("[")) <= limit {
		return false
	}
	p := NewLenientJSONParser(text)
	defer p.Close()
	for p.token() {
		if p.decoder.StackDepth() > limit {
			return true
		}
	}
	return false
}
