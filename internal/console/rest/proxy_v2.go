package rest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/textfile"
)

const typeV2 = "application/vnd.kafka.v2+json"

func unprocessable(code int, err error) error {
	registryFailed := strings.HasPrefix(strconv.Itoa(schemaops.ErrorCode(err)), "5")
	if registryFailed || operr.IsDenied(err) || kindOf(err) == operr.KindTimeout || errors.Is(err, context.Canceled) ||
		errors.Is(err, errNoMemory) {
		return err
	}
	return &apiError{status: http.StatusUnprocessableEntity, code: code, text: err.Error()}
}

func (c *call) listTopicsV2() error {
	names, err := c.topicNames()
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", typeV2)
	return c.replyJSON(names)
}

// requestV2 is the body of a produce call.
type requestV2 struct {
	keySchema, valueSchema     string
	keySchemaID, valueSchemaID int32

	c         *call
	format    format
	partition int32 // of the path, or -1
}

func (c *call) produceV2() error {
	name, prefixed := strings.CutPrefix(mediaType(c.r), "application/vnd.kafka.")
	name, suffixed := strings.CutSuffix(name, ".v2+json")
	q := requestV2{c: c, format: format(strings.Replace(name, "text", string(formatString), 1)), partition: -1}
	if !prefixed || !suffixed || !q.format.known() {
		return apiErrorf(http.StatusUnsupportedMediaType, "Content-Type must be application/vnd.kafka.FORMAT.v2+json, "+
			"where FORMAT is json, binary, text, avro, jsonschema or protobuf")
	}
	t, err := c.writableTopic()
	if err != nil {
		return err
	}
	if text := c.r.PathValue("partition"); text != "" {
		n, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return &apiError{status: http.StatusNotFound, code: codeNoPartition, text: "partition " + text + " does not exist"}
		}
		q.partition = int32(n)
	}
	if err = c.writeBody(t, q.add, q.respond); err != nil && classify(err).temporary() {
		return failureV2(classify(err))
	}
	return err
}

// failureV2 sets the error code of a failed write, from which clients decide whether to retry.
func failureV2(e *apiError) *apiError {
	switch {
	case e.temporary():
		e.status, e.code = http.StatusServiceUnavailable, codeRetry
	case e.status != http.StatusUnauthorized && e.status != http.StatusForbidden:
		e.code = codeNotWritten
	}
	return e
}

// read parses and validates the request's body. It calls readRecords when the parser is at the
// records.
func (q *requestV2) read(text []byte, readRecords func(*textfile.JSONParser)) error {
	p := textfile.NewJSONParser(textfile.ToUTF8(text))
	defer p.Close()
	targets := map[string]any{
		"records": func() { readRecords(p) }, "key_schema": &q.keySchema, "value_schema": &q.valueSchema,
		"key_schema_id": &q.keySchemaID, "value_schema_id": &q.valueSchemaID,
	}
	var unknown []string
	err := q.c.readMembers(p, func(name string) any {
		if targets[name] != nil {
			return targets[name]
		}
		unknown = append(unknown, name)
		return new(json.RawMessage)
	})
	switch err = cmp.Or(p.ExpectEnd(), err); {
	case err != nil || !q.c.confluent:
		return err
	case unknown != nil:
		return fmt.Errorf("unknown field %.100q; valid fields are %v", unknown[0], slices.Sorted(maps.Keys(targets)))
	case q.keySchema != "" && q.keySchemaID != 0 || q.valueSchema != "" && q.valueSchemaID != 0:
		return errors.New("specify either a schema or a schema id, not both")
	case q.format.schemaType() == "" && (cmp.Or(q.keySchema, q.valueSchema) != "" || q.keySchemaID|q.valueSchemaID != 0):
		return errors.New("a schema requires the avro, jsonschema or protobuf format in the Content-Type header")
	}
	return nil
}

// add adds the request's records. Records without a schema are added while the body is parsed. The
// others take a second pass, because their schemas may follow them.
func (q *requestV2) add(w *write, text []byte) error {
	w.independent = true
	var records []byte
	rejected := errNoRecords()
	if err := q.read(text, func(p *textfile.JSONParser) {
		if q.format.schemaType() != "" {
			records = p.ReadValue()
			return
		}
		w.discard() // of duplicate fields, the last one applies
		rejected = q.addRecords(w, p, nil)
	}); err != nil {
		return invalid("the body cannot be read: %v", err)
	}
	encoder, err := q.encoder(w)
	if encoder == nil {
		return cmp.Or(err, rejected)
	}
	p := textfile.NewJSONParser(records)
	defer p.Close()
	return q.addRecords(w, p, encoder)
}

func errNoRecords() error {
	return unprocessable(0, errors.New("records must be a list with at least one record"))
}

func (q *requestV2) addRecords(w *write, p *textfile.JSONParser, encoder *recordops.Encoder) error {
	if p.PeekKind() != '[' {
		return errNoRecords()
	}
	for range p.Items() {
		r, err := q.record(p, encoder)
		if err == nil {
			err = w.add(r)
		}
		if err != nil {
			return operr.Wrap(fmt.Sprintf("records[%d]", len(w.records)), err)
		}
	}
	if len(w.records) == 0 {
		return errNoRecords()
	}
	return nil
}

// encoder registers the schemas that come as text. It returns nil for a format without schemas.
func (q *requestV2) encoder(w *write) (e *recordops.Encoder, err error) {
	kind, registry := q.format.schemaType(), w.c.registry()
	if kind == "" {
		q.keySchemaID, q.valueSchemaID = 0, 0
		return nil, nil
	}
	if q.keySchemaID == 0 && q.keySchema != "" {
		q.keySchemaID, err = w.c.register(registry, w.topic.Name+"-key", kind, q.keySchema)
	}
	if err == nil && q.valueSchemaID == 0 && q.valueSchema != "" {
		q.valueSchemaID, err = w.c.register(registry, w.topic.Name+"-value", kind, q.valueSchema)
	}
	if err == nil {
		choice := recordops.SchemaChoice{
			Key: byID(q.keySchemaID), Value: byID(q.valueSchemaID), Standard: true, ProxyKey: q.c.confluent,
		}
		e, err = w.c.encoder(registry, w.topic, choice)
	}
	if err == nil && q.c.confluent {
		err = e.CheckSchemaType(kind)
	}
	if err != nil {
		return nil, unprocessable(codeBadSchema, err)
	}
	return e, nil
}

func (c *call) register(registry *schemaops.Client, subject string, kind schema.Type, text string) (int32, error) {
	v := state.Version{Subject: subject, Type: kind, Text: text}
	v, err := registry.Register(c.ctx, v, false)
	return v.ID, operr.Wrap("subject "+subject, err)
}

func byID(id int32) string {
	if id == 0 {
		return ""
	}
	return fmt.Sprint("id:", id)
}

func (q *requestV2) record(p *textfile.JSONParser, encoder *recordops.Encoder) (*kgo.Record, error) {
	given := struct {
		Key, Value jsonData
		Partition  int32
		Timestamp  *int64
		Headers    proxyHeaders
	}{Partition: -1, Headers: proxyHeaders{c: q.c}}
	targets := map[string]any{
		"key": &given.Key, "value": &given.Value, "partition": &given.Partition, "timestamp": &given.Timestamp,
		"headers": &given.Headers,
	}
	err := q.c.readMembers(p, func(name string) any { return targets[name] })
	key, badKey := q.format.bytes(given.Key)
	value, badValue := q.format.bytes(given.Value)
	if err := cmp.Or(err, operr.Wrap("key", badKey), operr.Wrap("value", badValue)); err != nil {
		return nil, unprocessable(0, err)
	}
	if key, err = q.c.normalizeJSONKey(q.format, key); err != nil {
		return nil, operr.Wrap("key", err)
	}
	r := &kgo.Record{Key: key, Value: value, Headers: given.Headers.list, Partition: given.Partition}
	if q.partition >= 0 && (r.Partition == -1 || !q.c.confluent) {
		r.Partition = q.partition
	}
	if given.Timestamp != nil {
		r.Timestamp = time.UnixMilli(*given.Timestamp)
	}
	switch {
	case encoder == nil:
	case key != nil && q.keySchemaID == 0:
		return nil, unprocessable(codeNoKeySchema, errors.New("key_schema or key_schema_id is required for records with a key"))
	case value != nil && q.valueSchemaID == 0:
		return nil, unprocessable(codeNoValueSchema, errors.New("value_schema or value_schema_id is required for "+
			"records with a value"))
	default:
		if err := encoder.Encode(r); err != nil {
			return nil, unprocessable(codeNotEncoded, err)
		}
	}
	return r, nil
}

func (q *requestV2) respond(w *write) error {
	id := func(n int32) string { return cmp.Or(strings.TrimPrefix(byID(n), "id:"), "null") }
	tail := `],"key_schema_id":` + id(q.keySchemaID) + `,"value_schema_id":` + id(q.valueSchemaID) + "}"
	w.c.w.Header().Set("Content-Type", typeV2)
	status, head := http.StatusOK, []byte(`{"offsets":[`)
	if e, anyWritten := w.failure(); e != nil && (!anyWritten || e.status == http.StatusForbidden) {
		w.c.countError(e)
		e = failureV2(e)
		status, head = e.status, beforeOffsets(jsonLine(e.proxy()))
	}
	return w.respond(status, string(head), tail, func(b []byte, s recordRef) []byte {
		offset, e := s.outcome()
		if e == nil {
			b = strconv.AppendInt(append(b, `{"partition":`...), int64(s.partition), 10)
			b = strconv.AppendInt(append(b, `,"offset":`...), offset, 10)
			return append(b, `,"error_code":null,"error":null}`...)
		}
		text := e.name() + ": " + e.text
		b = fmt.Appendf(b, `{"partition":null,"offset":null,"error_code":%d,"error":`, failureV2(e).proxyCode())
		return append(recordops.AppendJSONString(b, []byte(text)), '}')
	})
}
