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

var splitSeeds = []string{
	`{}`, `[]`, `""`, ` { "a" : [ 1 , { "b" : "]}, \\" } ] , "\u0063" : "\" x" , "" : null }` + "\n",
	`[ "a b" , [ ] , {"a":[2]} , -1e3, 0.25E+10, 10, true, false ]`, `"a\n\ud83d\uDE00 ü 0123456789 ¢Ü 0123456789"`,
	`{"a":1} {"b"`, `{"a":"}`, `{"\`,
}

// Every byte in every place of the seeds, and every end.
func TestSplitAgreesWithTheDecoder(t *testing.T) {
	for _, seed := range splitSeeds {
		for i := range len(seed) {
			checkSplit(t, []byte(seed[:i]))
			for c, text := 0, []byte(seed); c < 256; c++ {
				text[i] = byte(c)
				checkSplit(t, text)
			}
		}
	}
	for _, depth := range []int{maxDepth, maxDepth + 1} {
		checkSplit(t, []byte(strings.Repeat("[", depth)+strings.Repeat("]", depth)))
	}
}

func FuzzSplit(f *testing.F) {
	for _, seed := range splitSeeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(checkSplit)
}

func checkSplit(t *testing.T, text []byte) {
	if Valid(text) != json.Valid(text) {
		t.Fatalf("Valid(%.200q) is %t", text, Valid(text))
	}
	var first json.RawMessage
	decoder := json.NewDecoder(bytes.NewReader(text))
	wantRest := text
	if decoder.Decode(&first) == nil && first[0] == '{' {
		wantRest = text[decoder.InputOffset():]
	} else {
		first = nil
	}
	if object, rest := CutObject(text); !bytes.Equal(object, first) || !bytes.Equal(rest, wantRest) {
		t.Errorf("CutObject(%q): %q and %q", text, object, rest)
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
		t.Errorf("%q: got %q and %s, want %q and %s", text, got, Compact(text), want, &compact)
	}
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
