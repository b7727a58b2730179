package textfile

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
)

// JSONObjectReader reads a stream of JSON objects: one on each line, indented over several lines,
// or inside arrays.
type JSONObjectReader struct {
	in      *countingReader
	decoder *jsontext.Decoder
	last    json.RawMessage
}

// NewJSONObjectReader returns a reader of JSON objects. It rejects an object of more than about
// maxBytes.
func NewJSONObjectReader(r io.Reader, maxBytes int) *JSONObjectReader {
	in := &countingReader{r: r, limit: maxBytes}
	return &JSONObjectReader{in: in, decoder: NewJSONDecoder(in)}
}

// countingReader counts lines, and the bytes read for the current object.
type countingReader struct {
	r                  io.Reader
	lines, used, limit int
	err                error // the last read's error, before jsontext wraps it
}

func (m *countingReader) Read(p []byte) (n int, _ error) {
	if m.used > m.limit {
		m.err = fmt.Errorf("an object is larger than %d bytes", m.limit)
	} else {
		n, m.err = m.r.Read(p)
	}
	m.lines, m.used = m.lines+bytes.Count(p[:n], []byte("\n")), m.used+n
	return n, m.err
}

// Next returns the next object, or io.EOF.
func (o *JSONObjectReader) Next() (json.RawMessage, error) {
	o.in.used = 0
	value, err := o.read()
	o.last = bytes.Clone(value)
	switch {
	case errors.Is(err, io.EOF):
		return nil, io.EOF
	case err != nil && errors.Is(err, o.in.err):
		return nil, fmt.Errorf("line %d: %w", o.Line(), o.in.err)
	case err != nil:
		return nil, fmt.Errorf("line %d: %w", o.Line(), jsonError(err))
	case o.last[0] != '{':
		return nil, fmt.Errorf("line %d: expected a JSON object, found %.40s", o.Line(), o.last)
	}
	return o.last, nil
}

// read returns the next value, and moves into and out of top-level arrays to reach it.
func (o *JSONObjectReader) read() (jsontext.Value, error) {
	for {
		if kind := o.decoder.PeekKind(); kind != ']' && (kind != '[' || o.decoder.StackDepth() > 0) {
			return o.decoder.ReadValue()
		}
		if _, err := o.decoder.ReadToken(); err != nil {
			return nil, err
		}
	}
}

// Line is the line on which the last object began.
func (o *JSONObjectReader) Line() int {
	ahead := o.decoder.UnreadBuffer()
	if o.last == nil { // the invalid object is still unread
		const space = " \t\r\n"
		ahead = bytes.TrimLeft(ahead, space)
		rest, comma := bytes.CutPrefix(ahead, []byte(","))
		if rest = bytes.TrimLeft(rest, space); comma && o.decoder.StackDepth() > 0 && !bytes.HasPrefix(rest, []byte("]")) {
			ahead = rest // the comma is valid
		}
	}
	return 1 + o.in.lines - bytes.Count(ahead, []byte("\n")) - bytes.Count(o.last, []byte("\n"))
}

func jsonError(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("unexpected end of JSON input")
	}
	if bad, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err = bad.Err // without the package name and the byte offset
	}
	return fmt.Errorf("not valid JSON: %w", err)
}

// VisitJSONFields calls visit for each field of one JSON object, with its name in lower case, until
// visit fails. The values share the object's memory. A repeated name is an error, and a syntax
// error takes precedence over the error of visit. It is meant for objects with few fields.
func VisitJSONFields(object []byte, visit func(name string, value json.RawMessage) error) (err error) {
	p := NewJSONParser(object)
	defer p.Close()
	if p.PeekKind() != '{' {
		if errors.Is(p.ExpectEnd(), ErrNotUTF8) {
			return ErrNotUTF8
		}
		return errors.New("expected a JSON object")
	}
	seen := make([]string, 0, 8)
	for quoted := range p.Items() {
		name, value := LowerJSONFieldName(quoted), p.ReadValue()
		if slices.Contains(seen, name) {
			err = fmt.Errorf("duplicate field %s", name)
		} else if !p.Failed() {
			seen, err = append(seen, name), visit(name, value)
		}
		if err != nil {
			break
		}
	}
	switch bad := p.ExpectEnd(); {
	case bad == nil:
		return err
	case errors.Is(bad, ErrNotUTF8):
		return bad
	case p.Failed():
		return jsonError(json.NewDecoder(bytes.NewReader(object)).Decode(new(json.RawMessage)))
	}
	return errors.New("unexpected text after the JSON object")
}
