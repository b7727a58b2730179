package output

import (
	"strings"
	"testing"
)

func TestTemplatesCanComputeWithNumbers(t *testing.T) {
	row := OrderedObject{
		{"lag", int64(9007199254740993)},
		{"rate", 1.5},
		{"name", "orders"},
		{"replicas", []int{1, 2}},
		{"headers", map[string]string{"String": "a key"}},
	}
	const fails = "an error"
	for text, want := range map[string]string{
		`{{.name}} {{.lag}} {{.lag.Int64}}`:                       "orders 9007199254740993 9007199254740993",
		`{{.rate.Float64 | printf "%.2f"}} {{.lag.String | len}}`: "1.50 16",
		`{{if gt .lag.Int64 100}}{{.rate.String}}{{end}}`:         "1.5",
		`{{range $r := .replicas}}{{.Int64}}{{$r.Int64}}{{end}}`:  "1122",
		`{{(index .replicas 1).Int64}} {{.headers.String}}`:       "2 a key",

		`{{.headers.Int64}}`: fails, `{{.rate.Int64}}`: fails, `{{.name.String}}`: fails, `{{.nothing}}`: fails,
	} {
		tmpl, err := parseTemplate(text)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		err = (&Printer{W: &out, tmpl: tmpl}).template([]OrderedObject{row})
		if (err != nil) != (want == fails) || err == nil && out.String() != want {
			t.Errorf("%s: got %q, %v; want %s", text, &out, err, want)
		}
	}
}
