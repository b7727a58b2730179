package recordops

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/avro"
	"github.com/karstlog/karst/internal/schema/proto"
)

var searchTime = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

// checkSearches runs each query on the values. A query is "text TEXT", "grep REGEX" or conditions. Its
// result is the indexes of the matches, followed by "?" if the search warns. The inverted search must
// select exactly the other values.
func checkSearches(t *testing.T, c *Codec, values []string, results map[string]string) {
	t.Helper()
	for query, want := range results {
		f := Filter{DecodedOnly: true}
		var err error
		if text, ok := strings.CutPrefix(query, "text "); ok {
			f.Text = NewTextQuery(text)
		} else if expr, ok := strings.CutPrefix(query, "grep "); ok {
			f.Regex = regexp.MustCompile(expr)
		} else if f.Where, err = ParseConditions(query, searchTime); err != nil {
			t.Fatal(err)
		}
		inverted, got := f, ""
		inverted.Invert = true
		for i, value := range values {
			r := &kgo.Record{Topic: "t", Value: []byte(value)}
			found := f.Match(c.DecodeLazily(t.Context(), r))
			if found {
				got += fmt.Sprint(i)
			}
			if inverted.Match(c.DecodeLazily(t.Context(), r)) == found {
				t.Errorf("%s: the search and its inversion agree on value %d", query, i)
			}
		}
		if f.MissedMatchesWarning() != "" {
			got += "?"
		}
		if got != want || (f.MissedMatchesWarning() == "") != (inverted.MissedMatchesWarning() == "") {
			t.Errorf("%s: got %q, want %q; warning: %s", query, got, want, f.MissedMatchesWarning())
		}
	}
}

func TestTimesAreComparedAsTimes(t *testing.T) {
	checkSearches(t, nil, []string{
		`{"at":"2026-01-01T12:00:00Z"}`, `{"at":"2026-01-01T22:00:00.25+09:00"}`, `{"at":"2027-01-01 11:00:00"}`,
		`{"at":null}`, `{}`, "text",
	}, map[string]string{
		`at > "2026-01-01 18:00"`:              "2",
		`at > 2026-01-01T18:00:00+09:00`:       "012",
		`at < 2026-01-01T12:00:00.5Z`:          "0",
		`at > -2h`:                             "2",
		`at <= now and at >= 2026-01-01`:       "012",
		`at = "2026-01-01 13:00 +0100 CET"`:    "0",
		`at = "Thu, 01 Jan 2026 12:00:00 GMT"`: "0",
		`at != @2026-01-01T12:00Z`:             "123",
		`at = 1767268800000`:                   "0",
		`at ~ 2026-01`:                         "01",
		`at = null`:                            "3",
		`at < yesterday`:                       "?",
		`at > 2h`:                              "?",
		`at > 1767268800`:                      "?",
		`at > 20260101`:                        "?",
		`at = "2026-01-01 06:00 CST"`:          "?",
	})
}

func TestASearchWarnsOfValuesThatItCannotCompare(t *testing.T) {
	checkSearches(t, nil, []string{
		`{"at":"2026-01-01","n":5,"ok":true,"seat":"24H","zip":"010","note":"2026-01-01"}`,
		`{"at":1767225600000,"n":"none","ok":false,"seat":"1D","zip":"006","note":"a"}`,
	}, map[string]string{
		`at > 2025-06-01`: "0?", `at = 2026-01-01`: "0?", `at >= 1767225600000`: "01", `n > 1`: "0?", `n = 4`: "",
		`ok = True`: "?", `ok != true`: "1", `seat = 1D`: "1", `zip > 007`: "0", `note = b`: "",
	})
	checkSearches(t, nil, []string{`{"a":1,"b":NaN}`, `{"a":1}`}, map[string]string{`a = 1`: "1?"})
}

// codecFor decodes all values with a schema.
func codecFor(t *testing.T, parse func(schema.Source) (schema.Schema, error), text string) (*Codec, schema.Schema) {
	t.Helper()
	s, err := parse(schema.Source{Text: text})
	if err != nil {
		t.Fatal(err)
	}
	c := NewCodec(nil)
	c.recent[0] = cachedSchema{schemaName{id: 1, topic: "t", part: valuePart.name}, schemaTarget{id: 1, schema: s}}
	return c, s
}

func TestAvroTimesAreComparedAsTimes(t *testing.T) {
	const noon = 1767268800 // 2026-01-01T12:00:00Z
	for _, x := range []struct {
		kind, logical string
		value         int64
		equal, less   string
	}{
		{"int", "date", noon / 86400, "2026-01-01", "2025-12-31T23:59Z"},
		{"long", "timestamp-millis", noon * 1e3, "2026-01-01T21:00+09:00", "2025-06-01"},
		{"long", "timestamp-millis", -1, "1969-12-31T23:59:59.999Z", "1969-01-01"},
		{"long", "timestamp-micros", noon * 1e6, "@1767268800000", "-400d"},
		{"long", "timestamp-nanos", noon*1e9 + 1, "2026-01-01T12:00:00.000000001Z", "2026-01-01T12:00Z"},
		{"long", "local-timestamp-micros", noon * 1e6, `"2026-01-01 12:00"`, "2026-01-01"},
		{"int", "time-millis", 43200e3, "12:00", "9:30"},
		{"long", "time-micros", 43200e6, "12h", "11:59:59.999999"},
	} {
		t.Run(x.logical, func(t *testing.T) {
			c, s := codecFor(t, avro.Parse, fmt.Sprintf(`{"type":"record","name":"R","fields":[{"name":"n","type":"long"},
				{"name":"at","type":["null","string",{"type":%q,"logicalType":%q}]}]}`, x.kind, x.logical))
			p, err := s.Encode(fmt.Appendf(nil, `{"n":1,"at":{%q:%d}}`, x.kind, x.value), "")
			if err != nil {
				t.Fatal(err)
			}
			checkSearches(t, c, []string{"\x00\x00\x00\x00\x01" + string(p.Bytes)}, map[string]string{
				"at = " + x.equal: "0", "at > " + x.equal: "", "at > " + x.less: "0", "at < " + x.less: "",
				fmt.Sprint("at = ", x.value): "0", "at > yesterday": "?", "n < " + x.equal: "?",
			})
		})
	}
}

const feedProto = `syntax = "proto2";
import "google/protobuf/any.proto";
import "google/protobuf/duration.proto";
import "google/protobuf/timestamp.proto";
message Feed {
  enum Kind { BUS = 3; TRAM = 4; }
  optional string id = 1;
  optional bool cancelled = 2 [default = false];
  optional int32 seats = 3 [default = 40];
  optional Kind kind = 4;
  repeated Feed legs = 5;
  optional bytes blob = 6;
  repeated google.protobuf.Any extra = 7;
  optional google.protobuf.Timestamp at = 8;
  optional google.protobuf.Duration delay = 9;
  oneof price { int32 cents = 10; }
  extensions 100 to 199;
}
extend Feed { optional string zone = 100 [default = "A"]; }`

// Python's protobuf 7.37.1 wrote these messages, and reads the defaults that the tests expect.
const (
	// id: "bus-4", blob: "Ticket", at: 2026-01-01T12:00:00Z, delay: 10s
	feedUnset = "0a056275732d3432065469636b6574420608c0c3d9ca064a02080a"
	// id: "b", cancelled: true, seats: 2, kind: TRAM, legs: [{seats: 1}, {}], extra: [Feed{id: "in"}],
	// delay: -1.5s, cents: 0, zone: "B"
	feedSet = "0a01621001180220042a0218012a003a200a18747970652e676f6f676c65617069732e636f6d2f4665656412040a02696e" +
		"4a1608ffffffffffffffffff011080b6ca91feffffffff015000a2060142"
	// id: "c", seats: 3, extra: [Feed{id: "in"}, StringValue{"o-17"}]
	feedWithAny = "0a016318033a200a18747970652e676f6f676c65617069732e636f6d2f4665656412040a02696e3a390a2f747970652e" +
		"676f6f676c65617069732e636f6d2f676f6f676c652e70726f746f6275662e537472696e6756616c756512060a046f2d3137"
)

// checkProtobufSearches is checkSearches for hexadecimal messages, with and without a schema id.
func checkProtobufSearches(t *testing.T, text string, messages []string, results map[string]string) {
	t.Helper()
	c, s := codecFor(t, proto.Parse, text)
	var err error
	if c.Unframed, err = (ProtobufSchema{Schema: s}).CodecForMessage(""); err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"", "000000000100"} {
		var values []string
		for _, m := range messages {
			value, err := hex.DecodeString(prefix + m)
			if err != nil {
				t.Fatal(err)
			}
			values = append(values, string(value))
		}
		checkSearches(t, c, values, results)
	}
}

func TestConditionsSeeProtobufDefaultsAndTimes(t *testing.T) {
	checkProtobufSearches(t, feedProto, []string{feedUnset, feedSet}, map[string]string{
		`cancelled = false`: "0", `cancelled != true`: "0", `seats > 10`: "0", `kind = BUS`: "0", `"[zone]" = A`: "0",
		`legs.seats = 40`: "1", `extra.seats = 40`: "1", `cents = 0`: "1",
		`at > 2026-01-01T18:00:00+09:00`: "0", `at > -2h`: "",
		`delay > 5s`: "0", `delay < 1m`: "01", `delay = 10000ms`: "0", `delay < -1s`: "1", `delay > PT9S`: "0",
		`delay > 5`: "?", `delay > 5sec`: "?",
		`text cancelled`: "1", // a default is not shown
	})
	checkProtobufSearches(t, `edition = "2023"; message M { int32 seats = 3 [default = 40]; }`,
		[]string{"", "1802"}, map[string]string{`seats = 40`: "0"})
	checkProtobufSearches(t, `syntax = "proto3"; message M { optional int32 seats = 3; }`,
		[]string{"", "1800"}, map[string]string{`seats = 0`: "1"})
}

func TestSearchSeesProtobufDataThatJSONOmits(t *testing.T) {
	checkProtobufSearches(t, feedProto, []string{feedUnset, feedWithAny}, map[string]string{
		`text O-17`: "1", `grep o-1\d`: "1", `id = bus-4`: "0",
		`text ticket`: "0?", `extra.value = o-17`: "?", `extra.id = o-17`: "?", `extra ~ o-17`: "?",
	})
	// The tag that follows "bus-4" is the byte of the character 2.
	checkProtobufSearches(t, feedProto, []string{feedUnset}, map[string]string{`text bus-42`: "", `grep bus-42`: ""})
	checkProtobufSearches(t, `syntax = "proto3"; message Old { string id = 1; }`, []string{feedUnset}, map[string]string{
		`text ticket`: "0", `grep Tick`: "0", `id = other`: "", `blob ~ ticket`: "?", `text 1767268800`: "?",
	})
}

// spell writes text as a JSON string, and chooses among the spellings of each character at random.
func spell(rng *rand.Rand, text []rune) string {
	short := map[rune]string{'"': `\"`, '\\': `\\`, '/': `\/`, '\b': `\b`, '\f': `\f`, '\n': `\n`, '\r': `\r`, '\t': `\t`}
	var b strings.Builder
	for _, r := range text {
		switch choice := rng.IntN(3); {
		case choice == 0 && short[r] != "":
			b.WriteString(short[r])
		case choice < 2 && r >= ' ' && r != '"' && r != '\\':
			b.WriteRune(r)
		default:
			for _, unit := range utf16.AppendRune(nil, r) {
				fmt.Fprintf(&b, []string{`\u%04x`, `\u%04X`}[rng.IntN(2)], unit)
			}
		}
	}
	return `"` + b.String() + `"`
}

func TestEveryJSONSpellingMatches(t *testing.T) {
	rng, alphabet := rand.New(rand.NewPCG(1, 2)), []rune("abnuK0 &'/<\"\\\b\f\n\r\t\x00üÉσς日\u2028😀𐐀")
	for range 2000 {
		text := make([]rune, 1+rng.IntN(8))
		for i := range text {
			text[i] = alphabet[rng.IntN(len(alphabet))]
		}
		doc := []byte(`{"f":` + spell(rng, text) + `}`)
		var decoded struct{ F string }
		if err := json.Unmarshal(doc, &decoded); err != nil || decoded.F != string(text) {
			t.Fatalf("%s is not a spelling of %q: %v", doc, string(text), err)
		}
		from := rng.IntN(len(text))
		part := string(text[from : from+1+rng.IntN(len(text)-from)])
		otherCase := strings.Map(unicode.ToUpper, part)
		shown := string(AppendJSONString(nil, []byte(part)))
		r := []*kgo.Record{{Value: doc}, {Key: doc}, {Headers: []kgo.RecordHeader{{Key: "h", Value: doc}}}}[rng.IntN(3)]
		for name, f := range map[string]Filter{
			"text": {Text: NewTextQuery(part)}, "other case": {Text: NewTextQuery(otherCase)},
			"as the console shows it": {Text: NewTextQuery(shown[1 : len(shown)-1])},
			"regex":                   {Regex: regexp.MustCompile(regexp.QuoteMeta(part))},
		} {
			if !f.Matcher(t.Context(), nil)(r) {
				t.Fatalf("%s: %q is not found in %s", name, part, doc)
			}
		}
		if !NewTextQuery(otherCase).Regex.Match(doc) {
			t.Fatalf("%q is not highlighted in %s", otherCase, doc)
		}
	}
}

func TestFoldingASCIIChangesOnlyCapitalLetters(t *testing.T) {
	var data, want []byte
	text := NewTextQuery("a")
	for c := range 256 {
		data = append(data, byte(c))
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		if want = append(want, byte(c)); string(text.fold(data)) != string(want) {
			t.Fatalf("%q is folded to %q", data, text.fold(data))
		}
	}
}

func TestOnlyJSONEscapesAreResolved(t *testing.T) {
	checkSearches(t, nil, []string{
		`{"a":"Smith \u0026 Sons"}`, `{"a":"Smith \\u0026 Sons"}`, `log: {"a":"INV\/78","b":"\ud83d\u0026\u12`, `C:\temp\`,
	}, map[string]string{
		`text smith & sons`: "0", `text inv/78`: "2", `grep &`: "02", `grep \t`: "", `text c:\temp`: "3",
	})
	checkSearches(t, nil, []string{`{"a":{"b":"O\u0027Brien"}}`}, map[string]string{`a ~ o'brien`: "0"})
}

func TestAnInvertedKeySearchSelectsAllOtherRecords(t *testing.T) {
	c, _ := testCodec()
	for _, key := range append([][]byte{{0, 0, 0, 0, idDown, 2, 'a'}}, recordtest.EdgeCaseBytes...) {
		f := Filter{Key: NewKeyQuery("a"), Invert: true}
		if got := f.Matcher(t.Context(), c)(&kgo.Record{Key: key}); got != (string(key) != "a") {
			t.Errorf("the key %q is selected: %v", key, got)
		}
	}
}
