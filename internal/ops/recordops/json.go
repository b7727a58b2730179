// Package recordops contains the record handling that kctl, the console and the HTTP API share:
//   - AppendJSON and ParseJSON convert records to and from JSON lines.
//   - Codec and Encoder decode and encode keys and values with their schemas.
//   - Filter searches records by key, text or conditions on fields.
//   - KeyQuery.InferPartitions, KeyEraser and ProduceChecker find the partitions that hold a key,
//     whichever partitioner its producers use.
package recordops

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/textfile"
)

// The JSON lines format, which `consume -o jsonl` writes and `produce --input jsonl` reads,
// preserves every byte of a record:
//
//	{"topic":"t","partition":0,"offset":7,"timestamp":"2026-11-29T14:10:55.121Z","epoch":0,
//	 "key":"k","headers":[["a","1"]],"value":{"n":1}}
//
// A key, value or header value is written as null, as a string, or as {"b64":"..."} if it is not
// UTF-8. If its bytes are themselves a JSON object or array on one line, they are embedded
// unchanged. Headers keep their order and duplicates. A timestamp that RFC 3339 cannot express is
// written as a number of milliseconds.

// AppendJSON appends one record without a line end. metaOnly omits the key, value and headers, and
// writes their sizes instead.
func AppendJSON(b []byte, r *kgo.Record, metaOnly bool) []byte {
	b = appendPosition(b, r)
	if metaOnly {
		b = appendSize(append(b, `,"key_size":`...), r.Key)
		b = strconv.AppendInt(append(b, `,"header_count":`...), int64(len(r.Headers)), 10)
		b = appendSize(append(b, `,"value_size":`...), r.Value)
		return append(b, '}')
	}
	b = AppendJSONKeyOrValue(append(b, `,"key":`...), r.Key)
	b = AppendHeaders(append(b, `,"headers":`...), r.Headers)
	b = AppendJSONKeyOrValue(append(b, `,"value":`...), r.Value)
	return append(b, '}')
}

func appendPosition(b []byte, r *kgo.Record) []byte {
	b = append(b, `{"topic":`...)
	b = AppendJSONString(b, []byte(r.Topic))
	b = strconv.AppendInt(append(b, `,"partition":`...), int64(r.Partition), 10)
	b = strconv.AppendInt(append(b, `,"offset":`...), r.Offset, 10)
	b = AppendTimestamp(append(b, `,"timestamp":`...), r.Timestamp)
	return strconv.AppendInt(append(b, `,"epoch":`...), int64(r.LeaderEpoch), 10)
}

func AppendHeaders(b []byte, headers []kgo.RecordHeader) []byte {
	b = append(b, '[')
	for i, h := range headers {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(AppendJSONKeyOrValue(append(appendText(append(b, '['), []byte(h.Key)), ','), h.Value), ']')
	}
	return append(b, ']')
}

func appendSize(b, v []byte) []byte {
	if v == nil {
		return append(b, "null"...)
	}
	return strconv.AppendInt(b, int64(len(v)), 10)
}

func AppendTimestamp(b []byte, t time.Time) []byte {
	if y := t.UTC().Year(); y < 0 || y > 9999 {
		return strconv.AppendInt(b, t.UnixMilli(), 10)
	}
	return append(t.UTC().AppendFormat(append(b, '"'), "2006-01-02T15:04:05.000Z07:00"), '"')
}

// AppendJSONKeyOrValue appends a key or value: null, the bytes themselves if they are embeddable
// JSON, or else text.
func AppendJSONKeyOrValue(b, v []byte) []byte {
	switch {
	case v == nil:
		return append(b, "null"...)
	case isEmbeddableJSON(v):
		return append(b, v...)
	}
	return appendText(b, v)
}

// appendText appends a string, or {"b64":...} for bytes that a JSON string cannot hold.
func appendText(b, v []byte) []byte {
	if utf8.Valid(v) {
		return AppendJSONString(b, v)
	}
	b = base64.StdEncoding.AppendEncode(append(b, `{"b64":"`...), v)
	return append(b, `"}`...)
}

// isEmbeddableJSON reports whether v round-trips as raw JSON: a one-line object or array that does
// not look like {"b64":...}.
func isEmbeddableJSON(v []byte) bool {
	if len(v) < 2 || v[0] != '{' && v[0] != '[' || bytes.ContainsAny(v, "\n\r") || !utf8.Valid(v) || !json.Valid(v) {
		return false
	}
	if last := v[len(v)-1]; last != '}' && last != ']' {
		return false // trailing whitespace would be lost
	}
	_, ours := fromBase64(v)
	return !ours && !textfile.ExceedsJSONDepth(v, maxDepth)
}

// maxDepth keeps a value and its enclosing record below the JSON decoder's nesting limit.
const maxDepth = 4999

// AppendJSONString appends a JSON string, without escapes that only HTML needs.
func AppendJSONString(b, v []byte) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	for _, c := range v {
		switch {
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		case c == '\n':
			b = append(b, '\\', 'n')
		case c == '\r':
			b = append(b, '\\', 'r')
		case c == '\t':
			b = append(b, '\\', 't')
		case c < 0x20 || c == 0x7f:
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		default:
			b = append(b, c)
		}
	}
	return append(b, '"')
}

// parseLine parses a JSON line into a record, except for the key and the value, which may need a
// schema.
func (e *Encoder) parseLine(line []byte) (r *kgo.Record, key, value inputPart, err error) {
	r = &kgo.Record{Partition: -1}
	err = textfile.VisitJSONFields(line, func(name string, raw json.RawMessage) (err error) {
		switch name {
		case "topic", "offset", "epoch": // consume writes them
		case "partition":
			if string(raw) != "null" {
				r.Partition, err = textfile.ParseInteger[int32](strings.Trim(string(raw), `"`))
			}
		case "timestamp":
			r.Timestamp, err = timestampFromJSON(raw)
		case "key", "key_schema_id", "key_message", "key_error", "key_unframed":
			err = key.set(name[len("key"):], raw)
		case "value", "value_schema_id", "value_message", "value_error", "value_unframed":
			err = value.set(name[len("value"):], raw)
		case "headers":
			if e.MaxHeaderValues > 0 {
				err = textfile.CheckJSONValueCount(raw, e.MaxHeaderValues)
			}
			if err == nil {
				err = AddHeadersFromJSON(r, raw)
			}
		default:
			return fmt.Errorf("unknown field %q: expected key, value, headers, partition or timestamp; to send each "+
				"line as the value, use --input lines, or input=lines over HTTP", name)
		}
		return operr.Wrap(name, err)
	})
	return r, key, value, err
}

func AddHeadersFromJSON(r *kgo.Record, list []byte) error {
	var pairs []json.RawMessage
	if json.Unmarshal(list, &pairs) != nil {
		return errors.New(`expected a list of pairs such as [["name","value"]]`)
	}
	for i, raw := range pairs {
		h, err := headerFromJSON(raw)
		if err != nil {
			return fmt.Errorf("header %d: %w", i, err)
		}
		r.Headers = append(r.Headers, h)
	}
	return nil
}

func headerFromJSON(raw json.RawMessage) (kgo.RecordHeader, error) {
	var pair []json.RawMessage
	if err := json.Unmarshal(raw, &pair); err != nil || len(pair) != 2 {
		return kgo.RecordHeader{}, fmt.Errorf(`expected ["key","value"]`)
	}
	key, err := bytesFromJSON(pair[0])
	if err != nil {
		return kgo.RecordHeader{}, err
	}
	value, err := bytesFromJSON(pair[1])
	return kgo.RecordHeader{Key: string(key), Value: value}, err
}

// bytesFromJSON is the inverse of AppendJSONKeyOrValue. Numbers, true and false become their text.
func bytesFromJSON(raw json.RawMessage) ([]byte, error) {
	raw = bytes.TrimSpace(raw)
	if len(raw) == 0 || string(raw) == "null" {
		return nil, nil
	}
	if raw[0] == '"' {
		return textfile.UnquoteJSON(raw), nil // callers have checked the JSON
	}
	if raw[0] == '{' {
		if text, ok := fromBase64(raw); ok {
			v, err := base64.StdEncoding.DecodeString(text)
			if err != nil {
				return nil, fmt.Errorf("b64: %w", err)
			}
			return v, nil
		}
	}
	return raw, nil
}

// fromBase64 recognises {"b64":"..."} with nothing else in it.
func fromBase64(raw []byte) (string, bool) {
	if !bytes.Contains(raw, []byte("b64")) && !bytes.Contains(raw, []byte(`\u00`)) {
		return "", false
	}
	const values = 2 // the object and its string
	var o map[string]json.RawMessage
	var text string
	if raw[0] != '{' || textfile.DecodeJSONWithLimit(raw, values, &o) != nil || json.Unmarshal(o["b64"], &text) != nil {
		return "", false
	}
	return text, true
}

func timestampFromJSON(raw json.RawMessage) (time.Time, error) {
	if len(raw) == 0 || string(raw) == "null" {
		return time.Time{}, nil
	}
	var text string
	if json.Unmarshal(raw, &text) != nil { // a number
		text = string(raw)
	}
	return ParseRecordTimestamp(text)
}
