package rest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/schema"
	jsonschema "github.com/karstlog/karst/internal/schema/json"
	"github.com/karstlog/karst/internal/util/textfile"
)

// format specifies how a key or a value is represented in JSON. The names are those of the REST
// Proxy's v3 API, in lower case.
type format string

const (
	formatJSON   format = "json"
	formatBinary format = "binary"
	formatString format = "string"
)

// schemaType returns "" for a format without schemas.
func (f format) schemaType() schema.Type {
	return map[format]schema.Type{"avro": schema.Avro, "jsonschema": schema.JSON, "protobuf": schema.Protobuf}[f]
}

func (f format) known() bool {
	return f == formatJSON || f == formatBinary || f == formatString || f.schemaType() != ""
}

// jsonData is the JSON of a key or a value. Both forms are read in the same pass, because the
// format may follow the data.
type jsonData struct{ raw, compact []byte }

// bytes decodes a key or value from its valid JSON; the result may share the JSON's memory. For a
// format with a schema it returns the JSON itself, which is still to be encoded.
func (f format) bytes(given jsonData) ([]byte, error) {
	data := given.raw
	switch {
	case data == nil || string(data) == "null":
		return nil, nil
	case f == formatJSON:
		return given.compact, nil
	case f != formatBinary && f != formatString:
		return data, nil
	case data[0] != '"':
		return nil, fmt.Errorf("format %s requires a string", f)
	case f == formatString:
		return textfile.UnquoteJSON(data), nil
	}
	decoded, err := base64.RawStdEncoding.AppendDecode([]byte{}, bytes.TrimRight(textfile.UnquoteJSON(data), "="))
	if err != nil {
		return nil, fmt.Errorf("invalid base64: %w", err)
	}
	return decoded, nil
}

// normalizeJSONKey re-encodes a key of the format JSON to the bytes that Confluent's REST Proxy
// would write.
func (c *call) normalizeJSONKey(f format, key []byte) ([]byte, error) {
	if !c.confluent || f != formatJSON || key == nil {
		return key, nil
	}
	need, err := schema.CheckJSONValueCount(key)
	if err != nil {
		return nil, invalid("%v", err)
	}
	reservation, err := c.reserveEncoding(need)
	if err != nil {
		return nil, err
	}
	defer reservation.Release()
	if key, err = jsonschema.EncodeRESTProxyKey(key); err != nil {
		return nil, invalid("%v", err)
	}
	return key, nil
}

const (
	maxMembers = 100 // of an object other than a key's or value's data
	maxHeaders = 10_000
	// maxHeaderValues counts JSON's values: the list, and each header with its name and its value.
	maxHeaderValues = 1 + 3*maxHeaders
)

var errTooManyHeaders = apiErrorf(http.StatusRequestEntityTooLarge, "a record can have at most %d headers", maxHeaders)

// proxyHeaders are record headers in the JSON of the REST Proxy's v3 API, which calls a header's
// key "name", or of Strimzi's v2 API, which calls it "key".
type proxyHeaders struct {
	c    *call
	list []kgo.RecordHeader
}

// UnmarshalJSON adds to the headers. A record may give the field more than once.
func (h *proxyHeaders) UnmarshalJSON(text []byte) error {
	var all []struct {
		Name, Key string
		Value     json.RawMessage
	}
	err := textfile.DecodeJSONWithLimit(text, maxHeaderValues, &all)
	if _, tooMany := errors.AsType[*textfile.TooManyValuesError](err); tooMany || len(h.list)+len(all) > maxHeaders {
		return errTooManyHeaders
	} else if err != nil || len(text) > maxChunkBytes {
		return errors.New("headers must be a list of objects with a total size of at most 1 MiB")
	}
	for _, one := range all {
		value, err := formatBinary.bytes(jsonData{raw: one.Value})
		if err != nil {
			return fmt.Errorf("header %s: %w", cmp.Or(one.Name, one.Key), err)
		}
		h.list = append(h.list, kgo.RecordHeader{Key: cmp.Or(one.Name, one.Key), Value: value})
	}
	if h.c.confluent && len(all) > 0 {
		return checkHeaderFields(text)
	}
	return nil
}

func checkHeaderFields(list []byte) error {
	p := textfile.NewJSONParser(list)
	defer p.Close()
	for range p.Items() {
		var names []string
		for name := range p.Items() {
			names = append(names, textfile.LowerJSONFieldName(name))
		}
		slices.Sort(names)
		if has := strings.Join(names, " "); !slices.Contains([]string{"key", "name", "key value", "name value"}, has) {
			return fmt.Errorf(`invalid header: expected the fields "name" (or "key") and "value", got [%.100s]`, has)
		}
	}
	return nil
}

// readMembers reads the parser's next value, an object, and stores each member in the target for
// its name. A target is a pointer, or a function that reads the member's value from the parser. The
// caller checks the parser for syntax errors.
//
// A name without a target is rejected. Otherwise a record whose value field is misspelt, or whose
// value is not wrapped, would be written as a tombstone.
func (c *call) readMembers(p *textfile.JSONParser, target func(name string) any) error {
	if p.PeekKind() != '{' {
		return errors.New("the JSON value must be an object")
	}
	seen := make([]string, 0, 8)
	for quoted := range p.Items() {
		name := textfile.LowerJSONFieldName(quoted)
		if c.confluent && name != "headers" && slices.Contains(seen, name) {
			return fmt.Errorf("duplicate field %.100q", name)
		}
		if seen = append(seen, name); len(seen) > maxMembers {
			return fmt.Errorf("an object can have at most %d fields", maxMembers)
		}
		switch into := target(name).(type) {
		case nil:
			return fmt.Errorf(`unknown field %.100q; put the record content in "value" (in v3, in "value.data")`, name)
		case *json.RawMessage:
			*into = p.ReadValue()
		case *jsonData:
			into.raw, into.compact = p.ReadCompactValue()
		case func():
			into()
		default:
			err := json.Unmarshal(p.ReadValue(), into)
			// Replace the JSON decoder's error, whose text names Go types that mean nothing to a
			// client.
			if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
				return fmt.Errorf("invalid type for %s: unexpected %s", name, wrong.Value)
			} else if err != nil {
				return err
			}
		}
	}
	return nil
}
