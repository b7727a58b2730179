package textfile

import (
	"bytes"
	"encoding/json"
	"iter"
	"strings"
)

// The functions of this file take JSON apart that json.Valid has checked once. A decoder checks the
// text twice more at each level, and each check takes four times as long as a split. The parts
// share the text's bytes.

const blanks = " \t\r\n"

// Members yields the names, in lower case, and the values of a valid JSON object.
func Members(object []byte) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		key, rest := cutValue(bytes.TrimLeft(object, blanks)[1:])
		for ; len(key) > 0; key, rest = cutValue(rest) {
			var value []byte
			if value, rest = cutValue(rest); !yield(strings.ToLower(string(Unquote(key))), value) {
				return
			}
		}
	}
}

// Elements yields the values of a valid JSON array.
func Elements(array []byte) iter.Seq[json.RawMessage] {
	return func(yield func(json.RawMessage) bool) {
		value, rest := cutValue(bytes.TrimLeft(array, blanks)[1:])
		for len(value) > 0 && yield(value) {
			value, rest = cutValue(rest)
		}
	}
}

// Unquote returns the content of a valid JSON string.
func Unquote(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	var text string
	_ = json.Unmarshal(quoted, &text) // it is valid
	return []byte(text)
}

// Compact returns valid JSON without the blanks between its tokens.
func Compact(text []byte) []byte {
	var compact []byte
	from := 0
	for i := 0; i < len(text); i++ {
		if c := text[i]; c == '"' {
			i = stringEnd(text, i)
		} else if c <= ' ' {
			compact, from = append(compact, text[from:i]...), i+1
		}
	}
	if from == 0 {
		return text
	}
	return append(compact, text[from:]...)
}

// CutObject splits any text after the valid JSON object that it begins with. Without one, the
// object is nil and the rest is all.
func CutObject(text []byte) (object, rest []byte) {
	rest, more := bytes.CutPrefix(bytes.TrimLeft(text, blanks), []byte("{"))
	for more {
		if _, rest = cutValue(rest); rest == nil {
			break
		}
		object = text[:len(text)-len(rest)]
		if more = object[len(object)-1] != '}'; !more && json.Valid(object) {
			return bytes.TrimLeft(object, blanks), rest
		}
	}
	return nil, text
}

// cutValue splits the inside of an object or an array after its first name or value, and the next
// sign. If there is no such sign, both parts are nil.
func cutValue(text []byte) (value, rest []byte) {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			i = stringEnd(text, i)
		case c == '{' || c == '[':
			depth++
		case depth == 0 && (c == ',' || c == ':' || c == '}' || c == ']'):
			return bytes.Trim(text[:i], blanks), text[i+1:]
		case c == '}' || c == ']':
			depth--
		}
	}
	return nil, nil
}

// stringEnd returns the place of the quote that closes the one at start, or one beyond the text.
func stringEnd(text []byte, start int) int {
	i := start + 1
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}
