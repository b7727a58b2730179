package textfile

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzSplitAgreesWithTheDecoder(f *testing.F) {
	for _, text := range []string{
		`{}`, `[]`, `""`, ` { "a" : [ 1 , { "b" : "]}, \\" } ] , "\u0063" : "\" x" , "" : null }` + "\n",
		`[ "a b" , [ ] , {"a":[2]} , -1e3 ]`, `"a\n\ud83d\ude00"`, `{"a":1} {"b"`, `{"a":"}`, `{"a":1]`, `{"a"}`, `{"\`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var first json.RawMessage
		decoder := json.NewDecoder(bytes.NewReader(text))
		wantRest := text
		if decoder.Decode(&first) == nil && first[0] == '{' {
			wantRest = text[decoder.InputOffset():]
		} else {
			first = nil
		}
		if object, rest := CutObject(text); !bytes.Equal(object, first) || !bytes.Equal(rest, wantRest) {
			t.Errorf("CutObject: %q and %q", object, rest)
		}
		var compact bytes.Buffer
		if !utf8.Valid(text) || json.Compact(&compact, text) != nil {
			return
		}
		var got, want any
		switch compact.Bytes()[0] {
		case '{':
			got, want = members(text)
		case '[':
			var elements []json.RawMessage
			_ = json.Unmarshal(text, &elements) // it is valid
			got, want = slices.AppendSeq([]json.RawMessage{}, Elements(text)), elements
		case '"':
			_ = json.Unmarshal(text, &want) // likewise
			got = string(Unquote(compact.Bytes()))
		}
		if !reflect.DeepEqual(got, want) || !bytes.Equal(Compact(text), compact.Bytes()) {
			t.Errorf("got %q and %s, want %q and %s", got, Compact(text), want, &compact)
		}
	})
}

// members returns the names and values of a valid object, by Members and by a decoder.
func members(object []byte) (got, want []string) {
	for name, value := range Members(object) {
		got = append(got, name, string(value))
	}
	decoder := json.NewDecoder(bytes.NewReader(object))
	for _, _ = decoder.Token(); decoder.More(); { // the brace
		var value json.RawMessage
		name, _ := decoder.Token() // it is valid
		_ = decoder.Decode(&value) // likewise
		want = append(want, strings.ToLower(name.(string)), string(value))
	}
	return got, want
}
