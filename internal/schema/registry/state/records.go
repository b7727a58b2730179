package state

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
)

// Record is a record of the registry's topic. A nil Value is a tombstone.
type Record struct {
	Key, Value []byte
	// Principal is charged for the record's space. It is stored in the header PrincipalHeader,
	// which other registries ignore.
	Principal string
}

// PrincipalHeader is the name of the header for Record.Principal.
const PrincipalHeader = "karst.principal"

// The key types. records.md describes the value of each.
const (
	keySchema        = "SCHEMA"
	keyConfig        = "CONFIG"
	keyMode          = "MODE"
	keyDeleteSubject = "DELETE_SUBJECT"
	keyClearSubject  = "CLEAR_SUBJECT"
	keyContext       = "CONTEXT"
	keyNoop          = "NOOP"
)

// key is the decoded key of a record in the schemas topic. Other registries encode the same key
// with different bytes.
type key struct {
	Type    string `json:"keytype"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
	Context string `json:"context"`
}

// bytes encodes a key as Confluent's registry does. Compaction compares these bytes.
func (k key) bytes() []byte { return k.appendTo(nil) }

func (k key) appendTo(b []byte) []byte {
	b = append(append(b, `{"keytype":"`...), k.Type...)
	b = append(b, '"')
	if k.Subject != "" {
		b = appendQuoted(append(b, `,"subject":`...), k.Subject)
	}
	switch k.Type {
	case keySchema:
		return append(strconv.AppendInt(append(b, `,"version":`...), int64(k.Version), 10), `,"magic":1}`...)
	case keyContext:
		b = appendQuoted(append(b, `,"tenant":"default","context":`...), k.Context)
	}
	return append(b, `,"magic":0}`...)
}

// isEncodedAs reports whether b is exactly what key.bytes returns.
func (k key) isEncodedAs(b []byte) bool { return bytes.Equal(b, k.appendTo(make([]byte, 0, 256))) }

// readKey decodes a key. Nearly all keys identify a version and use Karst's encoding, so it tries
// that form first.
func readKey(b []byte) (key, error) {
	rest := bytes.TrimPrefix(b, []byte(`{"keytype":"SCHEMA","subject":`))
	quoted, rest, _ := bytes.Cut(rest, []byte(`,"version":`))
	subject, ok := unquote(quoted)
	version, err := strconv.ParseInt(string(bytes.TrimSuffix(rest, []byte(`,"magic":1}`))), 10, 32)
	if guess := (key{Type: keySchema, Subject: subject, Version: int32(version)}); ok && err == nil &&
		guess.isEncodedAs(b) {
		return guess, nil
	}
	var k key
	err = json.Unmarshal(b, &k)
	return k, err
}

// appendQuoted escapes as Jackson does, which differs from encoding/json.
func appendQuoted(b []byte, text string) []byte {
	b = append(b, '"')
	for _, r := range text {
		switch short := strings.IndexRune("\"\\\b\t\n\f\r", r); {
		case short >= 0:
			b = append(b, '\\', `"\btnfr`[short])
		case r < ' ':
			b = fmt.Appendf(b, `\u%04X`, r)
		case r > 0xffff:
			high, low := utf16.EncodeRune(r)
			b = fmt.Appendf(b, `\u%04X\u%04X`, high, low)
		default:
			b = append(b, string(r)...)
		}
	}
	return append(b, '"')
}

type schemaValue struct {
	Subject string `json:"subject"`
	Version int32  `json:"version"`
	ID      int32  `json:"id"`
	Schema
	Deleted bool `json:"deleted"`
}

// readSchemaValue decodes a value. Most of it is the schema's text, which encoding/json scans three
// times. So if the value ends like those that Karst and Confluent write, a fast path reads the text
// in one pass.
func readSchemaValue(value []byte) (schemaValue, error) {
	var v schemaValue
	head, rest, _ := bytes.Cut(value, []byte(`,"schema":`))
	if quoted, ok := bytes.CutSuffix(rest, []byte(`,"deleted":false}`)); ok {
		if text, ok := unquote(quoted); ok && json.Unmarshal(append(slices.Clip(head), `,"":0}`...), &v) == nil {
			v.Text, v.Deleted = text, false
			return v, nil
		}
	}
	v = schemaValue{}
	err := json.Unmarshal(value, &v)
	return v, err
}

// unquote returns the content of a JSON string, if b is exactly one valid string.
func unquote(b []byte) (string, bool) {
	text, err := jsontext.AppendUnquote(make([]byte, 0, 4<<10), b) // on the stack, if it fits
	return string(text), err == nil
}

// subjectValue is the value of CONFIG, MODE and DELETE_SUBJECT. Each has its own fields.
type subjectValue struct {
	Subject string `json:"subject,omitempty"`
	Config
	Mode    Mode  `json:"mode,omitempty"`
	Version int32 `json:"version,omitempty"`

	charge charge // of a stored CONFIG or MODE
}

type contextValue struct {
	Tenant  string `json:"tenant"`
	Context string `json:"context"`
}

// noopValue keeps the highest ids when compaction removes the versions that had them.
type noopValue struct {
	HighestIDs map[string]int32 `json:"highestIds"`
}

// Record returns the record that adds this version to a State. It performs no checks.
func (v Version) Record() Record { return v.record("") }

func (v Version) record(principal string) Record {
	k := key{Type: keySchema, Subject: v.Subject, Version: v.Version}
	return Record{k.bytes(), EncodeJSON(schemaValue{v.Subject, v.Version, v.ID, v.Schema, v.Deleted}), principal}
}

func subjectRecord(keyType string, v subjectValue, principal string) Record {
	return Record{key{Type: keyType, Subject: v.Subject}.bytes(), EncodeJSON(v), principal}
}

// EncodeJSON encodes a record's value or a response of the API. It does not escape <, > and &.
func EncodeJSON[T any](v T) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		panic(fmt.Sprintf("encode %T: %v", v, err)) // callers pass only plain data
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n"))
}
