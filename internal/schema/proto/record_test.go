package proto

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/karstlog/karst/internal/schema"
)

// records were written by protoc --encode.
var records = []struct{ file, hex, json string }{
	{
		"order.proto",
		"12070a016b120208011a002a0163320208043200380142020805488180808080808010520801000000020000005a320a2c" +
			"747970652e676f6f676c65617069732e636f6d2f636f6d2e61636d652e73686f702e4f726465722e4c696e651202080662" +
			"0909000000000000f83f",
		`{"id":"9007199254740993","by_name":{"k":{"n":-1}},"note":"","card":"c","lines":[{"n":2},{"n":0}],` +
			`"state":"DONE","at":"1970-01-01T00:00:05Z","codes":[1,2],` +
			`"extra":{"@type":"type.googleapis.com/com.acme.shop.Order.Line","n":3},"weight":1.5}`,
	},
	{
		"legacy.proto", "130a016114230801242a0408011002380162020102a3060804a406aa060174",
		`{"id":1,"Row":[{"cell":"a"}],"Left":{"on":true},"colors":{"1":"BLUE"},"packed":[1,2],` +
			`"[Legacy.extra]":{"x":4},"[tag]":"t"}`,
	},
	{
		"edition.proto", "0800130801141801180222060a0161120162",
		`{"id":0,"parent":{"id":1,"marks":[],"tags":{}},"marks":[1,2],"tags":{"a":"b"}}`,
	},
}

func payload(t testing.TB, text string) schema.Payload {
	t.Helper()
	b, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	return schema.Payload{MessagePath: []int{0}, Bytes: b}
}

func roundTrip(t *testing.T, s schema.Schema, message, json string) schema.Payload {
	t.Helper()
	p, err := s.Encode([]byte(json), message)
	if err != nil {
		t.Fatal(err)
	}
	if back, err := s.Decode(p); string(back) != json {
		t.Errorf("%s came back as %s, %v", json, back, err)
	}
	return p
}

func TestProtocRecordsRoundTrip(t *testing.T) {
	for _, r := range records {
		s, p := sample(t, r.file), payload(t, r.hex)
		if got, err := s.Decode(p); string(got) != r.json {
			t.Errorf("%s: got %s, %v", r.file, got, err)
		}
		if err := s.Validate(p); err != nil {
			t.Errorf("%s: %v", r.file, err)
		}
		got := roundTrip(t, s, "", r.json).Bytes
		slices.Sort(got)
		if !bytes.Equal(got, slices.Sorted(slices.Values(p.Bytes))) { // fields have no order
			t.Errorf("%s: the JSON gives other bytes", r.file)
		}
	}
}

func TestMessageLookupByNameAndIndex(t *testing.T) {
	s := sample(t, "order.proto")
	for _, name := range []string{"Order.Line", "com.acme.shop.Order.Line", ".com.acme.shop.Order.Line"} {
		if p := roundTrip(t, s, name, `{"n":1}`); fmt.Sprint(p.MessagePath) != "[0 0]" {
			t.Errorf("%s has the path %v", name, p.MessagePath)
		}
	}
	if p := roundTrip(t, s, "Nothing", `{}`); p.Bytes == nil || fmt.Sprint(p.MessagePath) != "[1]" {
		t.Errorf("an empty message is %#v", p)
	}
	if got := s.RecordName([]int{0, 0}); got != "com.acme.shop.Order.Line" {
		t.Errorf("Java's path, which does not count the entry of a map, names %q", got)
	}
	_, err := s.Encode([]byte(`{}`), "Line")
	wantError(t, err, `no message "Line"; available messages: com.acme.shop.Order, com.acme.shop.Order.Line, com.acme.shop.Nothing`)
	wantError(t, s.Validate(schema.Payload{MessagePath: []int{0, 2}}), "no message at index path [0 2]")
	_, err = mustParse(t, proto3).Encode([]byte(`{}`), "")
	wantError(t, err, "does not define any messages")

	forwarding := mustParse(t, `import public "m";`, "m", proto3+"message M { bool a = 1; }")
	roundTrip(t, forwarding, "p.M", `{"a":true}`)
}

func TestRecordWithoutMessagePathDecodesButIsInvalid(t *testing.T) {
	s := mustParse(t, proto3+"message M { string s = 1; int32 n = 2; }")
	for body, want := range map[string]string{
		"":                 `{"s":"","n":0}`,
		"1001":             `{"s":"","n":1}`,
		"0a06626262626262": `{"s":"bbbbbb","n":0}`, // it reads as a path of five indexes
		"1801":             "",
	} {
		frame, _ := schema.ParseFrame(nil, payload(t, "0000000001"+body).Bytes)
		p, err := frame.Payload(schema.Protobuf)
		if got, _ := s.Decode(p); err != nil || string(got) != want {
			t.Errorf("%s: got %s, %v", body, got, err)
		}
		if s.Validate(p) == nil {
			t.Errorf("%s is valid, but Java cannot read it", body)
		}
	}
}

func TestEncodeErrorIncludesFieldPath(t *testing.T) {
	order := sample(t, "order.proto")
	if _, err := order.Encode([]byte(`{"id":9007199254740993,"byName":{},"Remark":"x","state":1}`), ""); err != nil {
		t.Error(err)
	}
	for json, want := range map[string]string{
		`{"note":"größe","lines":[{},{"n":"x"}]}`: `field "lines[1].n": invalid value for sint32`,
		"{\n\"by_name\":{\"k\":\n{\"m\":1}}}":     `field "by_name.k.m": unknown field "m"`,
		`{"id":1e999,"at":"noon"}`:                `field "id": invalid value`,
		`{"at":"noon"}`:                           `field "at": invalid google.protobuf.Timestamp`,
		`{"lines":{}}`:                            `field "lines": syntax error`,
		`{"state":"LOST"}`:                        `field "state": invalid value for enum`,
		`{"card":"c","token":""}`:                 `field "token": error parsing`,
		`{"@unknown":["Order.99"]}`:               `unknown field "@unknown"`,
		`{} {}`:                                   "syntax error",
		`}`:                                       "syntax error",
		``:                                        "syntax error",
	} {
		_, err := order.Encode([]byte(json), "")
		wantError(t, err, want)
	}
	_, err := sample(t, "legacy.proto").Encode([]byte(`{"id":1,"row":[{}]}`), "")
	wantError(t, err, "Legacy.Row.cell: the required field is missing")
}

func TestValidateRejectsMismatchedPayload(t *testing.T) {
	order, legacy := sample(t, "order.proto"), sample(t, "legacy.proto")
	for _, c := range []struct {
		schema    schema.Schema
		hex, want string
		shown     bool
	}{
		{order, "00", "Order: the bytes are not a valid Protobuf field", false},
		{order, "1a0561", "field number 3 is truncated", false},
		{order, "1801", "Order.note: the wire type does not match the field's type, string", false},
		{order, "1a01ff", "Order.note: the string is not valid UTF-8", false},
		{order, "5203010203", "Order.codes: the packed repeated field is truncated", false},
		{order, "32021001", "Order.Line: the schema has no field number 2", true},
		{legacy, "", "Legacy.id: the required field is missing", false},
		{legacy, "38011314", "Legacy.Row.cell: the required field is missing", false},
		{legacy, "38015801", "Legacy.color: Color has no value 1", true},
		{legacy, "3801a80601", "tag: the wire type does not match the field's type, string", false},
	} {
		wantError(t, c.schema.Validate(payload(t, c.hex)), c.want)
		if _, err := c.schema.Decode(payload(t, c.hex)); (err == nil) != c.shown {
			t.Errorf("decoding %s: %v", c.hex, err)
		}
	}
	// An open enum's new value, an unpacked list, and an extension from another file are all valid.
	if err := order.Validate(payload(t, "38055501000000")); err != nil {
		t.Error(err)
	}
	if err := legacy.Validate(payload(t, "3801b80601")); err != nil {
		t.Error(err)
	}
}

func withBytes(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}

func TestDecodeReportsUnknownFields(t *testing.T) {
	s := mustParse(t, proto3+`import "google/protobuf/any.proto"; message M { google.protobuf.Any a = 1; }`)
	foreign := withBytes(withBytes(nil, 1, []byte("x/Other")), 2, []byte{8, 1})
	got, err := s.Decode(schema.Payload{Bytes: withBytes([]byte{0x38, 1}, 1, foreign)})
	if !strings.HasPrefix(string(got), `{"a":{"@type":"x/Other"`) ||
		!strings.HasSuffix(string(got), `},"@unknown":["p.M.7","x/Other"]}`) {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestRecordLimits(t *testing.T) {
	s := mustParse(t, proto3+`import "google/protobuf/any.proto";
		message M { repeated M m = 1; google.protobuf.Any a = 2; }`)
	var nested, packed []byte
	for range 2 * schema.MaxDepth {
		nested = withBytes(nil, 1, nested)
		packed = withBytes(nil, 2, withBytes(withBytes(nil, 1, []byte("x/p.M")), 2, packed))
	}
	wantError(t, s.Validate(schema.Payload{Bytes: nested}), "nested deeper")
	for _, b := range [][]byte{nested, packed} {
		_, err := s.Decode(schema.Payload{Bytes: b})
		wantError(t, err, "nested deeper")
	}
	_, err := s.Encode([]byte(strings.Repeat(`{"m":[`, 2*schema.MaxDepth)), "")
	wantError(t, err, "recursion depth")
	_, err = s.Decode(schema.Payload{Bytes: bytes.Repeat([]byte{10, 0}, maxGrowth/messageBytes)})
	wantError(t, err, "larger than 64 MiB")
}

func TestForgedWellKnownTypeIsAnError(t *testing.T) {
	s := mustParse(t, `syntax = "proto3"; package google.protobuf; message Timestamp { string iso = 5; }`)
	_, err := s.Decode(schema.Payload{})
	wantError(t, err, "cannot handle this schema")
	_, err = s.Encode([]byte(`"1970-01-01T00:00:05Z"`), "")
	wantError(t, err, "cannot handle this schema")
}

func FuzzRecords(f *testing.F) {
	var schemas []schema.Schema
	for i, r := range records {
		schemas = append(schemas, sample(f, r.file))
		f.Add(uint8(i), payload(f, r.hex).Bytes)
		f.Add(uint8(i), []byte(r.json))
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		s := schemas[int(which)%len(schemas)]
		_, encodeErr := s.Encode(b, "")
		json, err := s.Decode(schema.Payload{Bytes: b})
		if text := fmt.Sprint(encodeErr, err); strings.Contains(text, "cannot handle") {
			t.Fatal(text)
		}
		if s.Validate(schema.Payload{Bytes: b}) == nil && err == nil && !bytes.Contains(json, []byte(`"@`)) {
			roundTrip(t, s, "", string(json))
		}
	})
}
