package rest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/fault"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/textfile"
	"github.com/karstlog/karst/schema"
	"github.com/karstlog/karst/schema/registry/state"
)

const typeV2 = "application/vnd.kafka.v2+json"

// format says how JSON stands for a key or a value. The names are those of v3, in lower case.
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

// bytes returns what data stands for. With a schema that is the JSON, which is still to be encoded.
func (f format) bytes(data json.RawMessage) ([]byte, error) {
	var text string
	switch {
	case data == nil || string(data) == "null":
		return nil, nil
	case f == formatJSON:
		var compact bytes.Buffer
		err := json.Compact(&compact, data)
		return compact.Bytes(), err
	case f != formatBinary && f != formatString:
		return data, nil
	case json.Unmarshal(data, &text) != nil:
		return nil, fmt.Errorf("the format %s needs a string", f)
	case f == formatString:
		return append([]byte{}, text...), nil
	}
	decoded, err := base64.RawStdEncoding.AppendDecode([]byte{}, []byte(strings.TrimRight(text, "=")))
	if err != nil {
		return nil, fmt.Errorf("not base64: %w", err)
	}
	return decoded, nil
}

// proxyHeaders are the headers of v3, which have a name, and of Strimzi's v2, which have a key.
type proxyHeaders []kgo.RecordHeader

// UnmarshalJSON has a limit, because three bytes of JSON become a header of a hundred.
func (h *proxyHeaders) UnmarshalJSON(text []byte) error {
	var all []struct {
		Name, Key string
		Value     json.RawMessage
	}
	if len(text) > maxChunkBytes || json.Unmarshal(text, &all) != nil {
		return errors.New("headers must be a list of objects, of 1 MiB at most")
	}
	for _, one := range all {
		value, err := formatBinary.bytes(one.Value)
		if err != nil {
			return fmt.Errorf("header %s: %w", cmp.Or(one.Name, one.Key), err)
		}
		*h = append(*h, kgo.RecordHeader{Key: cmp.Or(one.Name, one.Key), Value: value})
	}
	return nil
}

// parseProxyRecord refuses a field that it does not know. A record whose value is misspelt, or not
// wrapped, would be written as a tombstone.
func parseProxyRecord(object []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(object))
	decoder.DisallowUnknownFields()
	return proxyJSONError(object, decoder.Decode(into))
}

// proxyJSONError words the errors of package json for people who do not know Go. It also refuses
// bytes that are not UTF-8, which that package replaces without a word.
func proxyJSONError(text []byte, err error) error {
	if !utf8.Valid(text) {
		return textfile.ErrNotUTF8
	}
	if name, ok := strings.CutPrefix(fmt.Sprint(err), "json: unknown field "); ok {
		return fmt.Errorf("there is no field %.100s; put the content into \"value\", and in v3 into its \"data\"", name)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s cannot be this %s", cmp.Or(strings.ToLower(wrong.Field), "the request"), wrong.Value)
	}
	return err
}

func unprocessable(code int, err error) error {
	if kind := kindOf(err); fault.IsDenied(err) || kind == fault.Timeout || errors.Is(err, errNoMemory) {
		return err
	}
	return &refusal{status: http.StatusUnprocessableEntity, code: code, text: err.Error()}
}

func listTopicsV2(c *call) error {
	names, err := topicNames(c)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", typeV2)
	return c.replyJSON(names)
}

// requestV2 is the body of a produce call.
type requestV2 struct {
	Records       json.RawMessage // read one at a time
	KeySchema     string          `json:"key_schema"`
	ValueSchema   string          `json:"value_schema"`
	KeySchemaID   int32           `json:"key_schema_id"`
	ValueSchemaID int32           `json:"value_schema_id"`

	format    format
	partition int32 // of the path, or -1
}

func produceV2(c *call) error {
	name, prefixed := strings.CutPrefix(mediaType(c.r), "application/vnd.kafka.")
	name, suffixed := strings.CutSuffix(name, ".v2+json")
	q := requestV2{format: format(strings.Replace(name, "text", string(formatString), 1)), partition: -1}
	if !prefixed || !suffixed || !q.format.known() {
		return refuse(http.StatusUnsupportedMediaType, "the Content-Type must be application/vnd.kafka.FORMAT.v2+json, "+
			"with the format json, binary, text, avro, jsonschema or protobuf")
	}
	t, err := writableTopic(c)
	if err != nil {
		return err
	}
	if text := c.r.PathValue("partition"); text != "" {
		n, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return &refusal{status: http.StatusNotFound, code: codeNoPartition, text: "there is no partition " + text}
		}
		q.partition = int32(n)
	}
	return writeBody(c, t, q.add, q.answer)
}

func (q *requestV2) add(w *write, text []byte) error {
	if err := proxyJSONError(text, json.Unmarshal(bytes.TrimPrefix(text, []byte("\ufeff")), q)); err != nil {
		return invalid("the body cannot be read: %v", err)
	}
	encoder, err := q.encoder(w)
	if err != nil {
		return err
	}
	objects := textfile.NewObjects(bytes.NewReader(q.Records), maxBodyBytes)
	for bytes.HasPrefix(q.Records, []byte("[")) {
		object, err := objects.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		var r *kgo.Record
		if err != nil {
			err = unprocessable(0, errors.New("it must be an object"))
		} else if r, err = q.record(object, encoder); err == nil {
			err = w.add(r)
		}
		if err != nil {
			return fault.About(fmt.Sprintf("records[%d]", len(w.records)), err)
		}
	}
	if len(w.records) == 0 {
		return unprocessable(0, errors.New("records must be a list with at least one record"))
	}
	return nil
}

// encoder registers the schemas that come as text. It returns nil for a format without schemas.
func (q *requestV2) encoder(w *write) (e *recordops.Encoder, err error) {
	kind, registry := q.format.schemaType(), w.c.registry()
	if kind == "" {
		q.KeySchemaID, q.ValueSchemaID = 0, 0
		return nil, nil
	}
	if q.KeySchemaID == 0 && q.KeySchema != "" {
		q.KeySchemaID, err = register(w.c, registry, w.topic.Name+"-key", kind, q.KeySchema)
	}
	if err == nil && q.ValueSchemaID == 0 && q.ValueSchema != "" {
		q.ValueSchemaID, err = register(w.c, registry, w.topic.Name+"-value", kind, q.ValueSchema)
	}
	if err == nil {
		choice := recordops.Choice{Key: byID(q.KeySchemaID), Value: byID(q.ValueSchemaID), Standard: true}
		e, err = w.c.encoder(registry, w.topic, choice)
	}
	if err != nil {
		return nil, unprocessable(codeBadSchema, err)
	}
	return e, nil
}

func register(c *call, registry *schemaops.Client, subject string, kind schema.Type, text string) (int32, error) {
	v := state.Version{Subject: subject, Schema: state.Schema{Type: kind, Text: text}}
	v, err := registry.Register(c.ctx, v, false)
	return v.ID, fault.About("subject "+subject, err)
}

func byID(id int32) string {
	if id == 0 {
		return ""
	}
	return fmt.Sprint("id:", id)
}

func (q *requestV2) record(object []byte, encoder *recordops.Encoder) (*kgo.Record, error) {
	given := struct {
		Key, Value json.RawMessage
		Partition  int32
		Timestamp  *int64
		Headers    proxyHeaders
	}{Partition: -1}
	err := parseProxyRecord(object, &given)
	key, badKey := q.format.bytes(given.Key)
	value, badValue := q.format.bytes(given.Value)
	if err := cmp.Or(err, fault.About("key", badKey), fault.About("value", badValue)); err != nil {
		return nil, unprocessable(0, err)
	}
	r := &kgo.Record{Key: key, Value: value, Headers: given.Headers, Partition: given.Partition}
	if q.partition >= 0 {
		r.Partition = q.partition
	}
	if given.Timestamp != nil {
		r.Timestamp = time.UnixMilli(*given.Timestamp)
	}
	switch {
	case encoder == nil:
	case key != nil && q.KeySchemaID == 0:
		return nil, unprocessable(codeNoKeySchema, errors.New("a key needs key_schema or key_schema_id"))
	case value != nil && q.ValueSchemaID == 0:
		return nil, unprocessable(codeNoValueSchema, errors.New("a value needs value_schema or value_schema_id"))
	default:
		if err := encoder.Encode(r); err != nil {
			return nil, unprocessable(codeNotEncoded, err)
		}
	}
	return r, nil
}

func (q *requestV2) answer(w *write) error {
	id := func(n int32) string { return cmp.Or(strings.TrimPrefix(byID(n), "id:"), "null") }
	tail := `],"key_schema_id":` + id(q.KeySchemaID) + `,"value_schema_id":` + id(q.ValueSchemaID) + "}"
	w.c.w.Header().Set("Content-Type", typeV2)
	return w.answer(http.StatusOK, `{"offsets":[`, tail, func(b []byte, s slot) []byte {
		offset, e := s.outcome()
		if e == nil {
			return fmt.Appendf(b, `{"partition":%d,"offset":%d,"error_code":null,"error":null}`, s.partition, offset)
		}
		b = fmt.Appendf(b, `{"partition":null,"offset":null,"error_code":%d,"error":`, codeNotWritten)
		return append(recordops.AppendString(b, []byte(e.name()+": "+e.text)), '}')
	})
}
