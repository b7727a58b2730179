package output

import (
	"encoding/json"
	"strings"
	"testing"
	"text/template"
)

func TestTemplatesGiveWhatTheStandardLibraryGives(t *testing.T) {
	row := map[string]any{
		"lag": json.Number("9007199254740993"), "rate": json.Number("1.5"), "name": "orders",
		"replicas": []any{json.Number("1"), json.Number("2")}, "headers": map[string]any{"String": "a key"},
	}
	for _, text := range []string{
		`{{.name}} {{.lag}} {{.lag.Int64}} {{.rate.Float64 | printf "%.2f"}} {{.lag.String | len}}`,
		`{{if gt .lag.Int64 100}}{{.rate.String}}{{end}}{{if lt .lag.Int64 0}}{{else}}{{.lag.Int64}}{{end}}`,
		`{{range $i, $r := .replicas}}{{.Int64}}{{$r.Int64}}{{$.lag.Float64}}{{end}}`,
		`{{with $n := .lag.Int64}}{{$n}}{{end}} {{(index .replicas 1).Int64}} {{(and .lag.Int64 .).rate.String}}`,
		`{{define "n"}}{{.Int64}}{{end}}{{define "none"}}{{end}}{{template "n" .lag}}{{template "none"}}`,
		`{{.headers.String}}`, `{{.headers.Int64}}`, `{{.rate.Int64}}`, `{{.name.String}}`, `{{.nothing.Int64}}`,
	} {
		var got, want strings.Builder
		wantErr := template.Must(template.New("").Option("missingkey=error").Parse(text)).Execute(&want, row)
		ours, err := parseTemplate(text)
		if err != nil {
			t.Fatal(err)
		}
		if err := ours.Execute(&got, row); got.String() != want.String() || (err == nil) != (wantErr == nil) {
			t.Errorf("%s: got %q, %v; want %q, %v", text, &got, err, &want, wantErr)
		}
	}
}
