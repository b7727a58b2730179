package textfile

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

func ignore(string, ...any) {}

func utf16(order unicode.Endianness, s string) string {
	out, _ := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(s)
	return out
}

func readTable(text string) (rows [][]string, err error) {
	layout := TableLayout{HeaderlessMinCells: 3, Column: func(h string) string {
		return map[string]string{"key": "key", "value": "value"}[strings.ToLower(h)]
	}}
	table, err := NewTableReader(NewUTF8Reader(iotest.OneByteReader(strings.NewReader(text))), layout, ignore)
	for err == nil {
		var r Row
		if r, err = table.Next(); err == nil {
			rows = append(rows, r.Cells)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return rows, err
}

const cleanTable = "key,value\na,ü😀\nb,\n"

var tableVariants = map[string]string{
	"clean":         cleanTable,
	"semicolons":    strings.ReplaceAll(cleanTable, ",", ";"),
	"tabs":          strings.ReplaceAll(cleanTable, ",", "\t"),
	"bars":          strings.ReplaceAll(cleanTable, ",", " | "),
	"spaces":        strings.ReplaceAll(cleanTable, ",", ", "),
	"CRLF":          strings.ReplaceAll(cleanTable, "\n", "\r\n"),
	"CR":            strings.ReplaceAll(cleanTable, "\n", "\r"),
	"last comma":    strings.ReplaceAll(cleanTable, "\n", ",\n"),
	"empty rows":    "\n,,\n" + strings.ReplaceAll(cleanTable, "\n", "\n,,\n  \n"),
	"BOM":           "\ufeff" + cleanTable,
	"UTF-16LE":      utf16(unicode.LittleEndian, cleanTable),
	"UTF-16BE":      utf16(unicode.BigEndian, cleanTable),
	"capitals":      strings.Replace(cleanTable, "key,value", `"Key","VALUE"`, 1),
	"title":         "Orders of May,\n\n" + cleanTable,
	"Excel's sep=;": "sep=;\n" + strings.ReplaceAll(cleanTable, ",", ";"),
}

func TestTableVariantsParseLikePlainCSV(t *testing.T) {
	for name, text := range tableVariants {
		if rows, err := readTable(text); err != nil || fmt.Sprintf("%q", rows) != `[["a" "ü😀"] ["b" ""]]` {
			t.Errorf("%s: %q, %v", name, rows, err)
		}
	}
}

func TestAmbiguousTablesAreRejectedOrReadLiterally(t *testing.T) {
	for text, want := range map[string]string{
		"key,value,0\n":            `[["key" "value" "0"]] <nil>`,
		"key,value\n a, b\n":       `[[" a" " b"]] <nil>`,
		"a,b\nkey,value\n":         "above the header row (line 2)",
		"Title\na,b,c\n":           `the first line is "Title"`,
		"Title\n\nkey;value\na,b":  "line 4: expected 2 cells separated by ';'",
		"key,value\na,b,c\n":       "line 2: expected 2 cells",
		"key,value\na,\"b\nc,d\n":  "line 2: unbalanced quotes",
		"k\x00e\x00y\x00":          "save it as UTF-8",
		strings.Repeat("x", 1<<20): "longer than",
	} {
		rows, err := readTable(text)
		if got := fmt.Sprintf("%q %v", rows, err); !strings.Contains(got, want) {
			t.Errorf("%.40q: %s; want %s", text, got, want)
		}
	}
}

// FuzzTable reads any text, and checks that any text survives as a cell under every separator.
func FuzzTable(f *testing.F) {
	for _, text := range tableVariants {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = readTable(text)
		if !utf8.ValidString(text) || strings.Contains(text, "\r") {
			return
		}
		for _, sep := range separators {
			var b bytes.Buffer
			w := csv.NewWriter(&b)
			w.Comma = sep
			_ = w.WriteAll([][]string{{"key", "value"}, {"k", text}})
			if rows, err := readTable(utf16(unicode.LittleEndian, b.String())); err != nil || len(rows) != 1 || !slices.Equal(rows[0], []string{"k", text}) {
				t.Fatalf("%q: %q, %v", b.String(), rows, err)
			}
		}
	})
}

func readObjects(text string) (got string) {
	for o := NewJSONObjectReader(strings.NewReader(text), 4096); ; {
		raw, err := o.Next()
		if err == nil {
			err = VisitJSONFields(raw, func(name string, v json.RawMessage) error {
				got += fmt.Sprintf("%d:%s=%s ", o.Line(), name, v)
				return nil
			})
		}
		if err != nil {
			return got + err.Error()
		}
	}
}

var objectStreams = map[string]string{
	"{\"a\":1}\r\n\r\n{\"A\":[ 2]}":             "1:a=1 3:a=[ 2] EOF",
	" [\n{\n\"a\":1},\n{\"a\":2}]\n[]{\"a\":3}": "2:a=1 4:a=2 5:a=3 EOF",
	`[{"a":1}`:                            "1:a=1 line 1: ",
	"{\"a\":1}\n{\"a\":\n":                "1:a=1 line 2: unexpected end of JSON input",
	"{\"a\":1}\n}":                        "1:a=1 line 2: not valid JSON",
	"[{\"a\":1},\n{a}]":                   "1:a=1 line 2: not valid JSON: invalid character 'a'",
	"{\"a\":1},\n\n":                      "1:a=1 line 1: not valid JSON",
	"[{\"a\":1},\n]":                      "1:a=1 line 1: not valid JSON",
	"null":                                "line 1: expected a JSON object",
	`{"a":1,"A":2}`:                       "1:a=1 duplicate field a",
	"{\"a\":\"\xfc\"}":                    "the text is not UTF-8",
	`{"a":"` + strings.Repeat("x", 1<<14): "line 1: an object is larger",
}

func TestObjectStreams(t *testing.T) {
	for text, want := range objectStreams {
		if got := readObjects(text); !strings.HasPrefix(got, want) {
			t.Errorf("%.40q: %s; want %s", text, got, want)
		}
	}
}

type sample struct {
	Items []struct {
		Name  string `json:"name" yaml:"name" required:"true"`
		Count int16  `json:"count" yaml:"count"`
	} `json:"items" yaml:"items"`
	Labels map[string]string `json:"labels" yaml:"labels"`
}

var yamlDocuments = map[string]string{
	"---\nItems: [{NAME: a, count: 010}]\n---\n---\nitems: [{name: b}]": "[{[{a 10}] map[]} {[{b 0}] map[]}] <nil>",
	"items: [&a {name: a, count: 2}, {<<: *a, name: b}]":                "[{[{a 2} {b 2}] map[]}] <nil>",
	"items:\n- name: a\n  size: 3":                                      "line 3: unknown field size; valid fields are name, count",
	"items: [{name: a, count: 1.200}]":                                  "count: expected a whole number, found 1.200",
	"items: [{name: a, count: 70000}]":                                  "count: expected a smaller number",
	"items: {name: a}":                                                  "items: expected a list",
	"items: []\nItems: []":                                              "line 2: items is specified more than once",
	"items:\n\t- name: a":                                               "indent with spaces",
	"labels: &a {<<: *a}":                                               "line 1: merge-key: cyclic merge alias",
}

var jsonDocuments = map[string]string{
	`{"Items":[{"name":"a","count":2,"note":1}]}`: `ignored unknown field "note"; valid fields are name, count{[{a 2}] map[]} <nil>`,
	"{\"items\":[\n{\"count\":\"2\"}]}":           "line 2: count: expected a whole number, found the string \"2\"\nline 2: name is missing",
	`{"items":[null]}`:                            "an item of items: expected a mapping, found null",
	`{"items":[],"items":[]}`:                     "items is specified more than once",
	"{}\n{}":                                      "line 2: not valid JSON",
	strings.Repeat("[", 20000):                    "line 1: not valid JSON",
}

func readJSON(text string) (got string) {
	var v sample
	err := DecodeJSONDocument([]byte(text), 1, &v, func(format string, args ...any) { got += fmt.Sprintf(format, args...) })
	return got + fmt.Sprint(v, err)
}

func TestDecodeYAMLAndJSONDocuments(t *testing.T) {
	for text, want := range yamlDocuments {
		if got := fmt.Sprint(DecodeYAMLDocuments[sample]([]byte(text))); !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
	for text, want := range jsonDocuments {
		if got := readJSON(text); !strings.Contains(got, want) {
			t.Errorf("%.40q: %s; want %s", text, got, want)
		}
	}
}

// FuzzDocuments checks that no input causes a panic, and that no error message mentions Go types.
func FuzzDocuments(f *testing.F) {
	for _, seeds := range []map[string]string{yamlDocuments, jsonDocuments, objectStreams} {
		for text := range seeds {
			f.Add(text[:min(len(text), 200)])
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = DecodeYAMLDocuments[sample]([]byte(text))
		_ = VisitJSONFields([]byte(text), func(string, json.RawMessage) error { return nil })
		if got := readJSON(text) + readObjects(text); strings.Contains(got, "cannot unmarshal") && !strings.Contains(text, "unmarshal") {
			t.Fatal(got)
		}
	})
}
