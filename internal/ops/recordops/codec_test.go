package recordops

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The ids 1 to 3 are the examples. The GUID of each schema is its id, padded with zeros.
const (
	idString = 4 + iota
	idOptional
	idDown // the registry has no leader
)

// testCodec has the schemas as ids, and as versions of t-key and t-value.
func testCodec() (c *Codec, calls *int) {
	all := append(recordtest.SchemaExamples(),
		recordtest.SchemaExample{Schema: `"string"`}, recordtest.SchemaExample{Schema: `["null","long"]`})
	calls = new(int)
	return NewCodec(schemaops.NewWithTransport(func(
		_ context.Context, q kctlmsg.SchemaRegistryRequest,
	) (kctlmsg.SchemaRegistryResponse, error) {
		*calls++
		id := 0
		for _, form := range []string{
			"/schemas/ids/%d", "/schemas/guids/%2x", "/subjects/t-key/versions/%d", "/subjects/t-value/versions/%d",
		} {
			_, _ = fmt.Sscanf(strings.Replace(q.URI, "latest", "1", 1), form, &id) // at most one fits
		}
		if id == idDown {
			return kctlmsg.SchemaRegistryResponse{Status: 500, Body: []byte(`{"error_code":50003,"message":"no leader"}`)}, nil
		}
		if id < 1 || id > len(all) {
			return kctlmsg.SchemaRegistryResponse{Status: 404, Body: []byte(`{"error_code":40403,"message":"not found"}`)}, nil
		}
		body, err := json.Marshal(map[string]any{"id": id, "schemaType": all[id-1].Type, "schema": all[id-1].Schema})
		return kctlmsg.SchemaRegistryResponse{Status: 200, Body: body}, err
	})), calls
}

func encoder(t *testing.T, c *Codec, choice SchemaChoice) *Encoder {
	t.Helper()
	e, err := c.Encoder(t.Context(), "t", choice)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func encoded(t *testing.T, c *Codec, choice SchemaChoice, key, value string) *kgo.Record {
	t.Helper()
	r := &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte(value), Timestamp: time.UnixMilli(1)}
	if err := encoder(t, c, choice).Encode(r); err != nil {
		t.Fatal(err)
	}
	return r
}

func long(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

// A decoded line is written back as the same record, and a decoded null is not a tombstone.
func TestDecodedJSONLinesRoundTrip(t *testing.T) {
	c, _ := testCodec()
	check := func(r *kgo.Record, want string) {
		t.Helper()
		r.Topic, r.Timestamp = "t", time.UnixMilli(1)
		line := AppendDecodedJSON(nil, c.DecodeLazily(t.Context(), r))
		if !json.Valid(line) || !bytes.Contains(line, []byte(want)) {
			t.Errorf("%s lacks %s", line, want)
		}
		again, err := encoder(t, c, SchemaChoice{}).ParseJSON(t.Context(), line)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if d := recordtest.DiffRecords(r, again); d != "" {
			t.Errorf("%s: %s", line, d)
		}
	}
	for i, x := range recordtest.SchemaExamples() {
		r := encoded(t, c, SchemaChoice{Key: "4", Value: fmt.Sprint("id:", i+1), Message: x.Message}, "k", x.JSON)
		want := fmt.Sprintf(`"value":%s,"value_schema_id":%d`, x.JSON, i+1)
		check(r, `"key":"k","key_schema_id":4,"headers":[],`+want)

		prefix := 5 + 2*min(1, len(x.Message)) // with Protobuf's path
		byGUID := append(append([]byte{1, byte(i + 1)}, make([]byte, 15)...), r.Value[5:prefix]...)
		for _, header := range [][]byte{r.Value[:prefix], byGUID} {
			headers := []kgo.RecordHeader{{Key: schema.ValueSchemaIDHeader, Value: header}}
			check(&kgo.Record{Value: r.Value[prefix:], Headers: headers}, want)
		}
	}
	check(encoded(t, c, SchemaChoice{Value: "5"}, "k", "null"), `"value":null,"value_schema_id":5`)
	check(&kgo.Record{}, `"value":null}`)
	check(&kgo.Record{Value: []byte("\x00\x00\x00\x00\x63abcd")}, `"value_error":"schema id 99: not found`)
	check(&kgo.Record{Value: []byte("\x00\x00\x00\x00\x01\xff")},
		`"value":{"b64":"AAAAAAH/"},"value_error":"schema id 1: `)
	for _, data := range recordtest.EdgeCaseBytes {
		check(&kgo.Record{Key: data, Value: data}, "")
	}
}

func TestEncodingWithANewSchemaDropsTheSchemaHeader(t *testing.T) {
	c, _ := testCodec()
	line := `{"value":7,"value_schema_id":4,"headers":[["__value_schema_id",{"b64":"AAAAAAQ="}],["a","b"]]}`
	r, err := encoder(t, c, SchemaChoice{Value: "5"}).ParseJSON(t.Context(), []byte(line))
	if err != nil || len(r.Headers) != 1 || string(c.DecodeLazily(t.Context(), r).Value().JSON) != "7" {
		t.Errorf("%+v, %v", r, err)
	}
	r, err = encoder(t, c, SchemaChoice{Value: "5"}).ParseJSON(t.Context(), []byte(`{"value":null}`))
	if err != nil || r.Value != nil {
		t.Errorf("a tombstone became %+v, %v", r, err)
	}
}

func TestEncoderErrorsReportTheCause(t *testing.T) {
	c, _ := testCodec()
	for _, x := range []struct {
		choice     SchemaChoice
		line, want string
	}{
		{SchemaChoice{Value: "latest"}, `{"value":{"id":"x","status":"","total":"1"}}`, `value: field "id"`},
		{SchemaChoice{Key: "1"}, `{"key":{"id":1}}`, `status`},
		{SchemaChoice{Value: "2", Message: "Nope"}, `{"value":{}}`, `Nope`},
		{SchemaChoice{Value: "1", Message: "Order"}, `{}`, `only to Protobuf`},
		{SchemaChoice{Message: "Order"}, `{}`, `without a schema`},
		{SchemaChoice{Value: "id:latest"}, `{}`, SchemaChoiceGrammar},
		{SchemaChoice{Value: "0"}, `{}`, SchemaChoiceGrammar},
		{SchemaChoice{Value: "id:4294967297"}, `{}`, SchemaChoiceGrammar},
		{SchemaChoice{}, `{"value":1,"value_schema_id":"x"}`, `value_schema_id`},
	} {
		e, err := c.Encoder(t.Context(), "t", x.choice)
		if err == nil {
			_, err = e.ParseJSON(t.Context(), []byte(x.line))
		}
		if err == nil || !strings.Contains(err.Error(), x.want) || kindOf(err) != operr.KindInvalid {
			t.Errorf("%+v, %s: %v, want %s", x.choice, x.line, err, x.want)
		}
	}
}

func kindOf(err error) operr.Kind {
	f, ok := errors.AsType[*operr.Error](err)
	if !ok {
		return 0
	}
	return max(f.Kind, kindOf(f.Err))
}

func TestNumbersAreNotMistakenForSchemaIDs(t *testing.T) {
	c, calls := testCodec()
	for i := range int64(2000) {
		for _, n := range []int64{i, -i, 1<<24 + 1 + i, 1_700_000_000_000 + i<<24} {
			if got, ok := c.DecodeLazily(t.Context(), &kgo.Record{Key: long(n)}).Key().AsInt64(); !ok || got != n {
				t.Fatalf("%d is shown as %d, %v", n, got, ok)
			}
		}
	}
	if *calls > maxGuesses+2 {
		t.Errorf("%d questions to the registry", *calls)
	}
	c, _ = testCodec()
	r := encoded(t, c, SchemaChoice{Key: "4"}, "ab", "")
	if len(r.Key) != 8 || string(c.DecodeLazily(t.Context(), r).Key().DisplayValue()) != `"ab"` {
		t.Errorf("the Avro key % x is not decoded", r.Key)
	}
	if _, ok := c.DecodeLazily(t.Context(), &kgo.Record{Key: []byte("order-17")}).Key().AsInt64(); ok {
		t.Error("8 letters are a number")
	}
}

func TestSearchReportsUndecodableRecords(t *testing.T) {
	c, calls := testCodec()
	f := Filter{Key: NewKeyQuery("ab")}
	wants := f.Matcher(t.Context(), c)
	for range 100 {
		if wants(&kgo.Record{Key: []byte{0, 0, 0, 0, idDown, 4, 'a', 'b'}}) {
			t.Fatal("it matches")
		}
	}
	if uncertainty := f.MissedMatchesWarning(); !strings.Contains(uncertainty, "100 records could not be decoded: schema id 6: no leader") ||
		*calls != 1 {
		t.Errorf("%q after %d questions", uncertainty, *calls)
	}
}
