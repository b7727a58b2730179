package formats

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/schema"
)

func parse(t *testing.T, typ schema.Type, text string) schema.Schema {
	t.Helper()
	s, err := Parse(schema.Source{Type: typ, Text: text, IsNew: true})
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s
}

func TestChangingSchemaTypeIsIncompatible(t *testing.T) {
	incompatibilities, err := CheckCanRead(parse(t, schema.JSON, `{}`), parse(t, schema.Avro, `"int"`), schema.PolicyStrict)
	if err != nil || len(incompatibilities) != 1 || incompatibilities[0].Rule != "SCHEMA_TYPE_CHANGED" {
		t.Fatalf("got %v, %v", incompatibilities, err)
	}
}

func TestParseEnforcesLimits(t *testing.T) {
	const n = 300
	for typ, deep := range map[schema.Type]string{
		schema.Avro:     strings.Repeat(`{"type":"array","items":`, n) + `"int"` + strings.Repeat("}", n),
		schema.JSON:     strings.Repeat(`{"items":`, n) + "{}" + strings.Repeat("}", n),
		schema.Protobuf: strings.Repeat("message M {", n) + strings.Repeat("}", n),
	} {
		_, err := Parse(schema.Source{Type: typ, Text: deep})
		if err == nil || !strings.Contains(err.Error(), "deeper than 100") {
			t.Errorf("%s, deep: %v", typ, err)
		}
		long := strings.Repeat(" ", schema.MaxBytes+1)
		if _, err := Parse(schema.Source{Type: typ, Text: long}); !errors.Is(err, schema.ErrTooLarge) {
			t.Errorf("%s, long: %v", typ, err)
		}
	}
}

func TestSchemaIsRejectedIfStoredTextExceedsLimit(t *testing.T) {
	head, tail := `{"type":"fixed","name":"n.F","size":1,"doc":"`, `"}`
	text := head + strings.Repeat("x", schema.MaxBytes-len(head)-len(tail)) + tail
	if _, err := Parse(schema.Source{Type: schema.Avro, Text: text, IsNew: true}); !errors.Is(err, schema.ErrTooLarge) {
		t.Fatalf("got %v", err)
	}
}

// recordedResult is a line of the files with Confluent's compatibility results: a pair of schemas,
// or a row of a grid.
type recordedResult struct {
	Type              schema.Type
	Name, Old, New    string
	Backward, Forward bool
	Schema            string
	Reads             string // per row of its type: 1 if this schema can read it, 0 if not, ? if unspecified
}

func readRecorded(t *testing.T, path string) (rows []recordedResult) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(text) {
		var row recordedResult
		if err := json.Unmarshal(line, &row); err != nil {
			t.Fatal(err)
		}
		rows = append(rows, row)
	}
	return rows
}

// The files contain the results of Confluent's Schema Registry 8.3.1. A "?" is not checked, because
// that registry does not compare a field that moves into or out of a oneof.
func TestCompatibilityMatchesConfluentResults(t *testing.T) {
	results := 0
	check := func(reader, writer schema.Schema, want bool) {
		t.Helper()
		results++
		if incompatibilities, err := CheckCanRead(reader, writer, schema.PolicyStrict); err != nil || (len(incompatibilities) == 0) != want {
			t.Errorf("%s reads %s: want %t, got %v, %v",
				reader.Text(schema.TextFormStored), writer.Text(schema.TextFormStored), want, incompatibilities, err)
		}
	}
	for _, pair := range readRecorded(t, "testdata/schema_pairs.jsonl") {
		older, newer := parse(t, pair.Type, pair.Old), parse(t, pair.Type, pair.New)
		check(newer, older, pair.Backward)
		check(older, newer, pair.Forward)
	}
	rows, grids := readRecorded(t, "testdata/schema_grid.jsonl"), map[schema.Type][]schema.Schema{}
	for _, row := range rows {
		grids[row.Type] = append(grids[row.Type], parse(t, row.Type, row.Schema))
	}
	for _, row := range rows {
		reader := parse(t, row.Type, row.Schema)
		for i, want := range row.Reads {
			if want != '?' {
				check(reader, grids[row.Type][i], want == '1')
			}
		}
	}
	t.Logf("%d verdicts", results)
	if results == 0 {
		t.Fatal("the files hold no verdicts")
	}
}

func TestDetectType(t *testing.T) {
	for text, want := range map[string]schema.Type{
		`"string"`: schema.Avro, `{"type":"array","items":{"type":"record"}}`: schema.Avro,
		`{"type":"record","fields":[],}`: schema.Avro, `{"type":"object"}`: schema.JSON,
		`{"$schema":"x","type":"string"}`: schema.JSON, "// \"fields\"\nsyntax=\"proto3\";": schema.Protobuf,
		`{"type":"string"}`: "", `{"type":"array","items":{"type":"boolean"}}`: "", `{"id":1}`: "",
	} {
		if got := DetectType(text); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestIndent(t *testing.T) {
	const want = "{\n  \"type\": \"record\",\n  \"name\": \"R\",\n  \"fields\": [\n" +
		"    {\"name\":\"a\",\"type\":\"int\"},\n    {\"name\":\"b\",\"type\":[\"null\",\"R\"]}\n  ]\n}"
	if got := Indent(parse(t, schema.Avro, want).Text(schema.TextFormStored)); got != want {
		t.Errorf("got %s", got)
	}
	deep := strings.Repeat("[", 99) + strings.Repeat("0,", 100_000) + "0" + strings.Repeat("]", 99)
	if got := Indent(deep); len(got) > 5<<20 || !json.Valid([]byte(got)) {
		t.Errorf("a deep text grows to %d bytes", len(got))
	}
}

// Two bytes of JSON become a hundred in memory.
func TestRecordValueCountIsLimited(t *testing.T) {
	record := func(value string) []byte { return []byte(`{"a":[` + value + `]}`) }
	many := record(strings.Repeat(`"",`, schema.MaxJSONValues) + `""`)
	oneText := record(`"\"` + strings.Repeat(",", schema.MaxJSONValues) + `"`)
	for kind, text := range map[schema.Type]string{
		schema.Avro:     `{"type":"map","values":{"type":"array","items":"string"}}`,
		schema.Protobuf: `syntax = "proto3"; message M { repeated string a = 1; }`,
		schema.JSON:     `{}`,
	} {
		s, err := Parse(schema.Source{Type: kind, Text: text})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Encode(many, ""); err == nil || !strings.Contains(err.Error(), "more than 524288 values") {
			t.Errorf("%s: %v", kind, err)
		}
		if _, err := s.Encode(oneText, ""); err != nil {
			t.Errorf("%s counts the commas of a string: %v", kind, err)
		}
	}
}

func TestSubNanosecondTimesAreRejected(t *testing.T) {
	for kind, text := range map[schema.Type]string{
		schema.Avro: `{"type":"map","values":{"type":"long","logicalType":"timestamp-nanos"}}`,
		schema.Protobuf: `syntax = "proto3"; import "google/protobuf/timestamp.proto";
			message M { google.protobuf.Timestamp at = 1; }`,
	} {
		s, err := Parse(schema.Source{Type: kind, Text: text})
		if err != nil {
			t.Fatal(err)
		}
		for end, fits := range map[string]bool{"Z": true, "00+01:00": true, "1Z": false, "01": false, "1+01:00": false} {
			if _, err := s.Encode([]byte(`{"at":"2026-01-31T14:00:05.123456789`+end+`"}`), ""); (err == nil) != fits {
				t.Errorf("%s, ending in %s: %v", kind, end, err)
			}
		}
	}
}
