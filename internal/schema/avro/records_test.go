package avro

import (
	"bytes"
	"math/big"
	"strings"
	"testing"

	twmb "github.com/twmb/avro"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/schema"
)

const (
	price = "{'type':'bytes','logicalType':'decimal','precision':5,'scale':2}"
	exact = "{'type':'bytes','logicalType':'big-decimal'}"
	stamp = "{'type':'long','logicalType':'timestamp-millis'}"
	texts = "{'type':'map','values':'string'}"
)

var allTypesSchema = record("x.All",
	member("id", "'long'"), member("ok", "'boolean'"), member("price", price),
	member("state", "{'type':'enum','name':'State','symbols':['NEW','DONE']}"),
	member("any", "{'type':'array','items':['null','int','double','string','bytes','State',"+texts+",'All']}"),
	member("ratio", "['float','string']"), member("mac", "{'type':'fixed','name':'Mac','size':2}"),
	member("tags", "['null','string',"+texts+"]", "'default':null"))

// The bytes follow the specification's section on the binary encoding.
func TestEncodeDecodeRoundTrip(t *testing.T) {
	wide := "{'type':'fixed','name':'F','size':3,'logicalType':'decimal','precision':6}"
	for _, c := range [][3]string{ // schema, JSON, bytes
		{"'null'", "null", ""},
		{"'long'", "-9223372036854775808", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"},
		{"'int'", "64", "\x80\x01"},
		{"'float'", "0.1", "\xcd\xcc\xcc\x3d"},
		{"'double'", "'-Infinity'", "\x00\x00\x00\x00\x00\x00\xf0\xff"},
		{"'string'", "'<é>\\n'", "\x0a<é>\n"},
		{"'bytes'", "'a\\u00ff\\u0000'", "\x06a\xff\x00"},
		{price, "'1.50'", "\x04\x00\x96"},
		{price, "'-0.01'", "\x02\xff"},
		{price, "'-1.28'", "\x02\x80"},
		{exact, "'1.50'", "\x08\x04\x00\x96\x04"},
		{exact, "'-1E+3'", "\x06\x02\xff\x05"},
		{exact, "'0'", "\x06\x02\x00\x00"},
		{wide, "'-2'", "\xff\xff\xfe"},
		{"{'type':'bytes','logicalType':'decimal'}", "'x'", "\x02x"},
		{"{'type':'array','items':'long'}", "[3,27]", "\x04\x06\x36\x00"},
		{texts, "{'z':'1','a':''}", "\x04\x02z\x021\x02a\x00\x00"},
		{record("R", member("z", "'boolean'"), member("a", "['null','string']")), "{'z':true,'a':'x'}", "\x01\x02\x02x"},
		{"['int','long']", "{'long':1}", "\x02\x02"},
		{"['string'," + price + "]", "{'bytes':'0.01'}", "\x02\x02\x01"},
		{"[" + record("a.R") + "," + record("b.R") + "]", "{'b.R':{}}", "\x02"},
		{"['string'," + texts + "]", "{'k':''}", "\x02\x02\x02k\x00\x00"},
		{"['string'," + texts + "]", "{'map':{'string':''}}", "\x02\x02\x0cstring\x00\x00"},
		{"['string','float']", "{'float':'Infinity'}", "\x02\x00\x00\x80\x7f"},
	} {
		s := parse(t, c[0])
		if p, err := s.Encode([]byte(quoted(c[1])), ""); err != nil || p.Bytes == nil || string(p.Bytes) != c[2] {
			t.Errorf("%s: %s is encoded as %q, want %q: %v", c[0], c[1], p.Bytes, c[2], err)
		}
		if json, err := s.Decode(schema.Payload{Bytes: []byte(c[2])}); err != nil || string(json) != quoted(c[1]) {
			t.Errorf("%s: %q is decoded as %s, want %s: %v", c[0], c[2], json, c[1], err)
		}
	}
}

func TestEncodeAcceptsAlternativeJSONForms(t *testing.T) {
	defaults := record("R", member("p", price, "'default':'\\u0001'"), member("u", "['null','int']", "'default':5"))
	for _, c := range [][3]string{ // schema, JSON, as it is decoded
		{price, "1.5", "'1.50'"},
		{"['null'," + price + "]", "999.99", "'999.99'"},
		{exact, "1.50e-1", "'0.150'"},
		{"'int'", "1.0e2", "100"},
		{stamp, "'1970-01-01T01:00:01.5+01:00'", "1500"},
		{"['null',{'type':'int','logicalType':'date'}]", "'1969-12-31'", "-1"},
		{"[" + stamp + ",'string']", "'1970-01-01T00:00:00Z'", "'1970-01-01T00:00:00Z'"},
		{"['null','string']", "{'string':'x'}", "'x'"},
		{"['null','double','long']", "9007199254740993", "{'long':9007199254740993}"},
		{"['float','int']", "16777217", "{'int':16777217}"},
		{"['int','long']", "1", "{'int':1}"},
		{"['float','long']", "100000000000", "{'long':100000000000}"}, // a float has 99999997952
		{"['double','long']", "9007199254740993000", "{'long':9007199254740993000}"},
		{"['float','double']", "0.1", "{'double':0.1}"},
		{"['float'," + price + "]", "0.1", "0.1"},
		{"['float','double']", "0.5", "{'float':0.5}"},
		{texts, "{'a':'1','a':'1'}", "{'a':'1'}"},
		{"['float','double']", "0.123456789012", "{'double':0.123456789012}"},
		{"['float','double']", "0.10000000000000000001", "{'double':0.1}"},
		{"['null','float']", "16777217", "16777216"},
		{"['int','long']", "4294967296", "{'long':4294967296}"},
		{"[" + record("A", member("a", "'int'")) + "," + record("B", member("b", "'int'")) + "]", "{'b':1}", "{'B':{'b':1}}"},
		{defaults, "{}", "{'p':'0.01','u':5}"},
	} {
		s := parse(t, c[0])
		p, err := s.Encode([]byte(quoted(c[1])), "")
		if json, _ := s.Decode(p); err != nil || string(json) != quoted(c[2]) {
			t.Errorf("%s: %s comes back as %s, want %s: %v", c[0], c[1], json, c[2], err)
		}
	}
}

func TestEncodeErrorIncludesFieldPath(t *testing.T) {
	lines := record("Order", member("lines",
		"{'type':'array','items':['null',"+record("Line", member("qty", "'int'"))+"]}"))
	for _, c := range [][3]string{
		{lines, "{'lines':[null,{'qty':'2'}]}", "field 'lines[1].qty': '2' is not a valid value for type int"},
		{lines, "{'lines':[{'qty':1.5}]}", "1.5 is not a valid value"},
		{lines, "{'lines':[{}]}", "field 'lines[0].qty': the field is missing and has no default"},
		{lines, "{'lines':[],'line':1}", "field 'line': the record Order has no such field"},
		{lines, "{'lines':[1]}", "1 is not a valid value for type union [null, Line]"},
		{lines, "{'lines'", "not valid JSON"},
		{lines, "{'lines':[{'qty':1,'qty':2}]}", "duplicate key 'qty'"},
		{texts, "{'a':'1','b':'','\\u0061':'2'}", "duplicate key 'a'"},
		{"'long'", "9223372036854775808", "is not a valid value"},
		{"'long'", "1e999999999", "is not a valid value"},
		{"'float'", "1e39", "is not a valid value"},
		{"'bytes'", "'€'", "characters from"},
		{price, "'1.505'", "does not fit a decimal with precision 5 and scale 2"},
		{exact, "1e9999999999", "exponent"},
		{price, "1000", "does not fit a decimal"},
		{price, "'1,50'", "must be a number"},
		{stamp, "'1970-01-01T00:00:00.0001Z'", "cannot represent"},
		{"{'type':'enum','name':'E','symbols':['A','B']}", "'a'", "not a symbol of the enum E (A, B)"},
		{"{'type':'fixed','name':'F','size':2}", "'abc'", "has 2 bytes"},
		{record("R", member("r", "'R'", "'default':{}")), "{}", "too complex"},
		{"{'type':'array','items':'null'}", "[" + strings.Repeat("null,", 5000) + "null]", "too many values"},
	} {
		_, err := parse(t, c[0]).Encode([]byte(quoted(c[1])), "")
		wantError(t, c[1], err, c[2])
	}
}

func TestEncodeRejectsAmbiguousUnionValue(t *testing.T) {
	id := member("id", "'string'")
	events := "[" + record("Created", id) + "," + record("Deleted", id) + "]"
	for _, c := range [][3]string{
		{events, "{'id':'1'}", "matches both Created and Deleted"},
		{"[" + texts + "," + record("R", id) + "]", "{'id':'1'}", "matches both map and R"},
		{"['string',{'type':'enum','name':'E','symbols':['A']}]", "'A'", "matches both string and E"},
		{"['string'," + price + "]", "'1.50'", "matches both string and bytes"},
		{"['int'," + stamp + "]", "1", "matches both int and long"},
		{
			"[" + record("A", member("e", events)) + "," + record("B", member("e", texts)) + "]", "{'e':{'id':'1'}}",
			"field 'e': an object matches both",
		},
	} {
		_, err := parse(t, c[0]).Encode([]byte(quoted(c[1])), "")
		wantError(t, c[0], err, c[2])
	}
}

func TestDecimalGivenAsBytesMustFitPrecision(t *testing.T) {
	for _, c := range [][3]string{
		{price, `'\u0001\u0086\u009f'`, ""}, // 999.99
		{price, `'\u00fe\u0079\u0061'`, ""},
		{price, `'\u0001\u0086\u00a0'`, "more than 5 digits"},
		{price, "'100.2'", "more than 5 digits"},
		{exact, `'\u0002\u0001\u0000'`, ""},
		{exact, "'1.50'", "not a valid big-decimal"},
	} {
		_, err := parse(t, c[0]).(schema.StandardJSONEncoder).EncodeStandard([]byte(quoted(c[1])))
		if c[2] != "" {
			wantError(t, c[1], err, c[2])
		} else if err != nil {
			t.Errorf("%s: %v", c[1], err)
		}
	}
}

// The work on a record is proportional to its size, regardless of the lengths that it declares and
// of its schema.
func TestMalformedPayloadIsRejectedWithBoundedWork(t *testing.T) {
	const huge = "\xfe\xff\xff\xff\xff\xff\xff\xff\x7f"
	for _, c := range [][3]string{
		{"'int'", "", "unexpected end of record"},
		{"'int'", "\x02\x02", "ends after 1 of the 2 bytes"},
		{"'int'", "\x80\x80\x80\x80\x10", "is out of range for int"},
		{"'long'", strings.Repeat("\xff", 11), "larger than 64 bits"},
		{"'boolean'", "\x02", "0 or 1"},
		{"'double'", "1234", "requires 8 bytes, but only 4 remain"},
		{record("R", member("s", "'string'")), huge, "field 's': the value requires"},
		{"'bytes'", "\x01", "requires -1 bytes"},
		{"'string'", "\x02\xff", "not valid UTF-8"},
		{price, "\xd2\x0f" + strings.Repeat("9", 1001), "cannot be 1001 bytes"},
		{"['null','int']", "\x04", "no entry with index 2"},
		{"{'type':'array','items':'null'}", huge + "\x00", "too many values"},
		{"{'type':'array','items':'int'}", "\x01\x04\x02\x00", "declares 2 bytes but contains 1"},
		{texts, huge, "unexpected end of record"},
		{exponentialSchema(60, "'null'"), "\x78", "too many values"},
		{record("R", member("r", "'R'")), "", "nested deeper"},
	} {
		s, p := parse(t, c[0]), schema.Payload{Bytes: []byte(c[1])}
		wantError(t, c[0], s.Validate(p), c[2])
		_, err := s.Decode(p)
		wantError(t, c[0], err, c[2])
	}
	blocks := schema.Payload{Bytes: []byte("\x01\x02\x02\x02\x04\x00")}
	if json, err := parse(t, "{'type':'array','items':'int'}").Decode(blocks); string(json) != "[1,2]" {
		t.Errorf("a block with its size, then one without: %s, %v", json, err)
	}
}

const sample = "{'id':1,'ok':true,'price':'1.50','state':'NEW','ratio':0.5,'mac':'ab','tags':{'k':'v'}," +
	"'any':[null,{'int':1},{'string':'x'},{'map':{'k':'v'}}]}"

func TestValidateDoesNotAllocate(t *testing.T) {
	s := parse(t, allTypesSchema)
	p, err := s.Encode([]byte(quoted(sample)), "")
	if allocs := testing.AllocsPerRun(10, func() { err = s.Validate(p) }); allocs > 0 || err != nil {
		t.Fatalf("%v allocations, %v", allocs, err)
	}
}

// drawAll generates a value of allTypesSchema in the form that twmb/avro accepts. A map has at most
// one entry, so that its encoding is deterministic.
func drawAll(t *rapid.T, depth int) map[string]any {
	key := rapid.SampledFrom([]string{"k", "string", "map", "null"})
	someMap := rapid.MapOfN(key, rapid.String(), 0, 1)
	items := []any{nil}
	for range rapid.IntRange(0, 4).Draw(t, "items") {
		branches := []map[string]any{
			{"int": rapid.Int32().Draw(t, "int")},
			{"double": rapid.Float64().Draw(t, "double")},
			{"string": rapid.String().Draw(t, "string")},
			{"bytes": rapid.SliceOf(rapid.Byte()).Draw(t, "bytes")},
			{"x.State": "DONE"},
			{"map": someMap.Draw(t, "map")},
		}
		if i := rapid.IntRange(0, len(branches)).Draw(t, "branch"); i < len(branches) {
			items = append(items, branches[i])
		} else if depth > 0 {
			items = append(items, map[string]any{"x.All": drawAll(t, depth-1)})
		}
	}
	return map[string]any{
		"id": rapid.Int64().Draw(t, "id"), "ok": rapid.Bool().Draw(t, "ok"), "state": "NEW", "any": items,
		"price": big.NewRat(rapid.Int64Range(-99999, 99999).Draw(t, "price"), 100),
		"ratio": map[string]any{"float": rapid.Float32().Draw(t, "ratio")},
		"mac":   rapid.SliceOfN(rapid.Byte(), 2, 2).Draw(t, "mac"), "tags": map[string]any{"map": someMap.Draw(t, "tags")},
	}
}

// An Avro record survives a round trip through JSON byte for byte; a decimal is never rounded.
func TestThirdPartyLibraryRecordsRoundTripExactly(t *testing.T) {
	s, other := parse(t, allTypesSchema), twmb.MustParse(quoted(allTypesSchema))
	rapid.Check(t, func(t *rapid.T) {
		want, err := other.Encode(drawAll(t, 2))
		if err != nil {
			t.Fatal(err)
		}
		json, err := s.Decode(schema.Payload{Bytes: want})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := s.Encode(json, ""); err != nil || !bytes.Equal(got.Bytes, want) {
			t.Fatalf("%s\ngot  %q\nwant %q: %v", json, got.Bytes, want, err)
		}
	})
}

// This test documents why records are not converted with twmb/avro. If it fails, reconsider using
// the library.
func TestThirdPartyLibraryLimitationsStillApply(t *testing.T) {
	encodings, maps := map[string]bool{}, twmb.MustParse(quoted(texts))
	for i := 0; len(encodings) < 2; i++ {
		b, err := maps.Encode(map[string]any{"a": "", "b": ""})
		encodings[string(b)] = true
		if err != nil || i == 10_000 {
			t.Fatalf("it writes one map in one way: %v", err)
		}
	}
	flags := "{'type':'array','items':" + record("R", member("a", "'boolean'")) + "}"
	ours, theirs := parse(t, flags), twmb.MustParse(quoted(flags))
	in := append([]byte{0xd0, 0x0f}, make([]byte, 1001)...) // 1,000 records of one byte
	var err1, err2 error
	here := testing.AllocsPerRun(1, func() { _, err1 = ours.Decode(schema.Payload{Bytes: in}) })
	there := testing.AllocsPerRun(1, func() { _, err2 = theirs.Decode(in, new(any)) })
	if err1 != nil || err2 != nil || here > 50 || there < 1000 {
		t.Errorf("%v allocations here, %v there: %v, %v", here, there, err1, err2)
	}
}

func FuzzDecode(f *testing.F) {
	s := parse(f, allTypesSchema)
	seed, err := s.Encode([]byte(quoted(sample)), "")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed.Bytes)
	f.Add([]byte(quoted(sample)))
	f.Fuzz(func(t *testing.T, in []byte) {
		if p, err := s.Encode(in, ""); err == nil && s.Validate(p) != nil {
			t.Fatalf("what Encode wrote is invalid: %v", s.Validate(p))
		}
		json, err := s.Decode(schema.Payload{Bytes: in})
		if invalid := s.Validate(schema.Payload{Bytes: in}); (err == nil) != (invalid == nil) {
			t.Fatalf("Decode says %v, and Validate %v", err, invalid)
		} else if err != nil {
			return
		}
		if _, err := s.Encode(json, ""); err != nil && !strings.Contains(err.Error(), "decimal") { // it may exceed its precision
			t.Fatalf("%s is not read back: %v", json, err)
		}
	})
}
