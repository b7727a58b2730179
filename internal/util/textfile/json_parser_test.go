package textfile

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"strings"
	"testing"
	"unicode/utf8"
)

var splitSeeds = []string{
	`{}`, `[]`, `""`, ` { "a" : [ 1 , { "b" : "]}, \\" } ] , "\u0063" : "\" x" , "" : null }` + "\n",
	`[ "a b" , [ ] , {"a":[2]} , -1e3, 0.25E+10, 10, true, false ]`, `"a\n\ud83d\uDE00 ü 0123456789 ¢Ü 0123456789"`,
	`{"a":1} {"b"`, `{"a":"}`, `{"\`, `{"a":1,"a":2}`, `["\u0061",{"b":"c"}]`, `"\ud83d \ude00\ud83d"`,
}

// The test tries every byte value at every position of the seeds, and every truncation.
func TestParserAgreesWithEncodingJSON(t *testing.T) {
	for _, seed := range splitSeeds {
		for i := range len(seed) {
			checkSplit(t, []byte(seed[:i]))
			for c, text := 0, []byte(seed); c < 256; c++ {
				text[i] = byte(c)
				checkSplit(t, text)
			}
		}
	}
	for _, depth := range []int{10_000, 10_001} { // the limit of encoding/json
		checkSplit(t, []byte(strings.Repeat("[", depth)+strings.Repeat("]", depth)))
	}
}

func TestSyntaxErrorIsNotRebuiltAtEveryNestingLevel(t *testing.T) {
	const depth = 1000
	text := []byte(strings.Repeat("[", depth) + "?")
	var read func(p *JSONParser)
	read = func(p *JSONParser) {
		for range p.Items() {
			read(p)
		}
	}
	allocations := func(text []byte) float64 {
		return testing.AllocsPerRun(1, func() {
			p := NewJSONParser(text)
			defer p.Close()
			read(p)
		})
	}
	valid := allocations([]byte(strings.Repeat("[", depth) + strings.Repeat("]", depth)))
	if invalid := allocations(text); invalid > valid+depth/2 {
		t.Errorf("%.0f allocations for an invalid text, and %.0f for a valid one", invalid, valid)
	}
}

func FuzzSplit(f *testing.F) {
	for _, seed := range splitSeeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(checkSplit)
}

func checkSplit(t *testing.T, text []byte) {
	var want bytes.Buffer
	valid := json.Compact(&want, text) == nil && utf8.Valid(text)
	for name, read := range map[string]func(*JSONParser) []byte{
		"Compact": func(p *JSONParser) []byte { _, compact := p.ReadCompactValue(); return compact },
		"Items":   func(p *JSONParser) []byte { return appendItems(nil, p) },
		"skipping": func(p *JSONParser) []byte {
			for range p.Items() {
			}
			return want.Bytes()
		},
		"leaving": func(p *JSONParser) []byte {
			for range p.Items() {
				break
			}
			return want.Bytes()
		},
	} {
		p := NewJSONParser(text)
		got, err := read(p), p.ExpectEnd()
		p.Close()
		if (err == nil) != valid || valid && !bytes.Equal(got, want.Bytes()) {
			t.Fatalf("%s of %.200q: %.200q, %v; want %.200q", name, text, got, err, &want)
		}
	}
	p := NewLenientJSONParser(text)
	defer p.Close()
	if err := p.ExpectEnd(); (err == nil) != json.Valid(text) {
		t.Fatalf("the lenient parser on %.200q: %v", text, err)
	}
	var content string
	if valid && want.Bytes()[0] == '"' && json.Unmarshal(text, &content) == nil {
		if got := UnquoteJSON(want.Bytes()); string(got) != content {
			t.Errorf("Unquote(%q) is %q", &want, got)
		}
	}
}

// appendItems takes the next value apart at every level, and joins it again without whitespace.
func appendItems(b []byte, p *JSONParser) []byte {
	brackets := map[jsontext.Kind]string{'{': "{}", '[': "[]"}[p.PeekKind()]
	if brackets == "" {
		return append(b, p.ReadValue()...)
	}
	b, separator := append(b, brackets[0]), ""
	for name := range p.Items() {
		b, separator = append(b, separator...), ","
		if name != nil {
			b = append(append(b, name...), ':')
		}
		b = appendItems(b, p)
	}
	return append(b, brackets[1])
}

func TestNestingIgnoresBracketsInStrings(t *testing.T) {
	for text, want := range map[string]bool{
		`[[1],[2],{}]`: false, `["[[["]`: false, `["]]]",{"a":[]}]`: true, `[[[`: true,
	} {
		if got := ExceedsJSONDepth([]byte(text), 2); got != want {
			t.Errorf("%s: %t", text, got)
		}
	}
}
