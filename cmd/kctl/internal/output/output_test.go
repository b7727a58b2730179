package output

import (
	"bytes"
	"strings"
	"testing"
	"text/template"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/humanize"
)

type sampleRow struct {
	name string
	size int64
	note *string
	tags []string
}

func sampleColumns() []Column[sampleRow] {
	return []Column[sampleRow]{
		{Key: "name", Doc: "its name", Value: func(r sampleRow) any { return r.name }},
		{
			Key: "size_bytes", Head: "SIZE", Right: true, Doc: "its size", Value: func(r sampleRow) any { return r.size },
			Text: func(r sampleRow) string { return humanize.Size(r.size) },
		},
		{Key: "note", Doc: "a remark", Value: func(r sampleRow) any { return r.note }},
		{Key: "tags", Wide: true, Doc: "words", Value: func(r sampleRow) any { return r.tags }},
	}
}

func TestRowIsPrintedInEveryFormat(t *testing.T) {
	note := "true <b> \"x\", ü"
	rows := []sampleRow{{"a", 2048, nil, []string{}}, {"längst", 5, &note, []string{"1", "x y"}}}
	for format, want := range map[string]string{
		"table": "NAME       SIZE  NOTE\na       2.0 KiB  -\nlängst      5 B  true <b> \"x\", ü\n",
		"wide": "NAME       SIZE  NOTE             TAGS\na       2.0 KiB  -                []\nlängst      5 B  true <b> \"x\", ü  " +
			"[\"1\",\"x y\"]\n",
		"jsonl": "{\"name\":\"a\",\"size_bytes\":2048,\"note\":null,\"tags\":[]}\n{\"name\":\"längst\",\"size_bytes\":5,\"note\":\"true <b> " +
			"\\\"x\\\", ü\",\"tags\":[\"1\",\"x y\"]}\n",
		"json": "[\n  {\n    \"name\": \"a\",\n    \"size_bytes\": 2048,\n    \"note\": null,\n    \"tags\": []\n  },\n  {\n    \"name\": " +
			"\"längst\",\n    \"size_bytes\": 5,\n" +
			"    \"note\": \"true <b> \\\"x\\\", ü\",\n    \"tags\": [\n      \"1\",\n      \"x y\"\n    ]\n  }\n]\n",
		"yaml": "- name: a\n  size_bytes: 2048\n  note: null\n  tags: []\n- name: längst\n  size_bytes: 5\n  note: true <b> \"x\", ü\n  " +
			"tags:\n    - \"1\"\n    - x y\n",
		"csv":  "name,size_bytes,note,tags\na,2048,,[]\nlängst,5,\"true <b> \"\"x\"\", ü\",\"[\"\"1\"\",\"\"x y\"\"]\"\n",
		"name": "a\nlängst\n",
	} {
		var b bytes.Buffer
		if err := PrintRows(&Printer{W: &b, Format: format}, sampleColumns(), rows); err != nil {
			t.Errorf("%s: %v", format, err)
		}
		if d := cmp.Diff(want, b.String()); d != "" {
			t.Errorf("%s: %s", format, d)
		}
	}
}

func TestTemplatesAndHeaders(t *testing.T) {
	var b bytes.Buffer
	big := sampleRow{name: "a", size: 1<<62 + 1}
	p := &Printer{W: &b, Format: "go", tmpl: template.Must(template.New("").Option("missingkey=error").Parse("{{.name}} {{.size_bytes}}\n"))}
	if err := PrintRows(p, sampleColumns(), []sampleRow{big}); err != nil || b.String() != "a 4611686018427387905\n" {
		t.Errorf("%q, %v", b.String(), err)
	}
	b.Reset()
	p = &Printer{W: &b, Format: "table", noHeaders: true}
	if err := PrintRows(p, sampleColumns(), []sampleRow{big}); err != nil || strings.Contains(b.String(), "NAME") {
		t.Errorf("%q, %v", b.String(), err)
	}
	b.Reset()
	p = &Printer{W: &b, Format: "yaml", Single: true}
	if err := PrintRows(p, sampleColumns(), []sampleRow{big}); err != nil || !strings.HasPrefix(b.String(), "name: a\n") {
		t.Errorf("%q, %v", b.String(), err)
	}
}

func TestColoursMarkStatesAndKeepTheAlignment(t *testing.T) {
	var cols []Column[[]string]
	for i, key := range []string{"name", "rack", "state", "leader"} {
		cols = append(cols, Column[[]string]{Key: key, Right: key == "leader", Value: func(r []string) any { return r[i] }})
	}
	rows := [][]string{{"dead", "", "alive", "1"}, {"b", "", "dead", "none"}, {"c", "", "draining", "2"}}
	var b bytes.Buffer
	s := &ui.Session{OutColours: true}
	p := &Printer{W: &b, Format: "table", width: 22, colourByState: s.ColourByState} // too narrow for the empty column
	if err := PrintRows(p, cols, rows); err != nil {
		t.Fatal(err)
	}
	want := "NAME  STATE     LEADER\n" +
		"dead  alive          1\n" +
		"b     \x1b[31mdead\x1b[0m        \x1b[31mnone\x1b[0m\n" +
		"c     \x1b[33mdraining\x1b[0m       2\n"
	if d := cmp.Diff(want, b.String()); d != "" {
		t.Error(d)
	}
}

func TestYAMLKeepsALongValueOnOneLine(t *testing.T) {
	var b bytes.Buffer
	long := strings.Repeat("word ", 40) + "end"
	if err := writeYAML(&b, []byte(`{"notes":["`+long+`"]}`)); err != nil || b.String() != "notes:\n  - "+long+"\n" {
		t.Errorf("got %q, %v", &b, err)
	}
}
