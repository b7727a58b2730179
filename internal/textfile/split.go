package textfile

import (
	"bytes"
	"encoding/json"
	"iter"
	"strings"
)

// The functions of this file take JSON apart without decoding it. The parts share the text's bytes.

// Valid is json.Valid, but faster.
func Valid(text []byte) bool {
	return blanksEnd(text, valueEnd(text, blanksEnd(text, 0))) == len(text)
}

// CutObject splits a text after the valid JSON object that it begins with. If there is none, object
// is nil and rest is the whole text.
func CutObject(text []byte) (object, rest []byte) {
	if start := blanksEnd(text, 0); at(text, start) == '{' {
		if end := valueEnd(text, start); end != invalid {
			return text[start:end], text[end:]
		}
	}
	return nil, text
}

// Elements yields the values of a valid JSON array. Of an object, it yields names and values in
// turn.
func Elements(list []byte) iter.Seq[json.RawMessage] {
	return func(yield func(json.RawMessage) bool) {
		for sign := blanksEnd(list, 0); ; {
			start := blanksEnd(list, sign+1)
			end := valueEnd(list, start)
			if end == invalid || !yield(list[start:end:end]) {
				return
			}
			sign = blanksEnd(list, end)
		}
	}
}

// Members yields the names, in lower case, and the values of a valid JSON object.
func Members(object []byte) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		var name []byte
		for element := range Elements(object) {
			if name == nil {
				name = element
			} else if yield(strings.ToLower(string(Unquote(name))), element) {
				name = nil
			} else {
				return
			}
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
			i = max(i, stringEnd(text, i)-1)
		} else if c <= ' ' {
			compact, from = append(compact, text[from:i]...), i+1
		}
	}
	if from == 0 {
		return text
	}
	return append(compact, text[from:]...)
}
