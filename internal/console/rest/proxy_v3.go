package rest

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/internal/util/timeutil"
)

func (c *call) listClusters() error {
	resp, err := c.fetchMetadata([]kmsg.MetadataRequestTopic{})
	if err != nil {
		return err
	}
	cluster := map[string]any{"kind": "KafkaCluster", "cluster_id": resp.ClusterID}
	return c.replyJSON(map[string]any{"kind": "KafkaClusterList", "data": []any{cluster}})
}

// maxRecordsPerWrite is the most records of a stream that are produced together. It thus also bounds the
// response lines that are buffered.
const maxRecordsPerWrite = 256

// dataV3 is a key or a value.
type dataV3 struct {
	Type, Subject, Strategy, Schema string
	SchemaID, SchemaVersion         int32
	Data                            jsonData

	err error // why the key or value is invalid
}

// readData reads a key or a value. It returns nil for null.
func (c *call) readData(p *textfile.JSONParser) *dataV3 {
	if p.PeekKind() == 'n' {
		return nil
	}
	d := &dataV3{}
	d.err = d.read(c, p)
	return d
}

func (d *dataV3) read(c *call, p *textfile.JSONParser) error {
	var id, version *int32
	targets := map[string]any{
		"type": &d.Type, "data": &d.Data, "subject": &d.Subject, "subject_name_strategy": &d.Strategy,
		"schema": &d.Schema, "schema_id": &id, "schema_version": &version,
	}
	err := c.readMembers(p, func(name string) any { return targets[name] })
	d.SchemaID, d.SchemaVersion = *cmp.Or(id, new(int32)), *cmp.Or(version, new(int32))
	namesSchema := cmp.Or(d.Subject, d.Strategy, d.Schema) != "" || d.SchemaID|d.SchemaVersion != 0
	switch f := format(strings.ToLower(d.Type)); {
	case err != nil || !c.confluent:
		return err
	case id != nil && *id == 0 || version != nil && *version == 0:
		return errors.New("schema_id and schema_version must be at least 1; omit them to use the latest version")
	case namesSchema && f.known() && f.schemaType() == "":
		return fmt.Errorf("type %s does not accept a schema or a subject", d.Type)
	case d.Schema != "" && d.SchemaID|d.SchemaVersion != 0 || d.SchemaID != 0 && d.SchemaVersion != 0:
		return errors.New("specify only one of schema, schema_id and schema_version")
	case d.Subject != "" && d.Strategy != "":
		return errors.New("specify either subject or subject_name_strategy, not both")
	}
	return nil
}

// resultV3 is the response line for a record that was written.
type resultV3 struct {
	ErrorCode   int        `json:"error_code"`
	ClusterID   string     `json:"cluster_id"`
	TopicName   string     `json:"topic_name"`
	PartitionID int32      `json:"partition_id"`
	Offset      int64      `json:"offset"`
	Timestamp   string     `json:"timestamp"`
	Key         *writtenV3 `json:"key,omitempty"`
	Value       *writtenV3 `json:"value,omitempty"`

	created time.Time
}

type writtenV3 struct {
	Type          string `json:"type"`
	Subject       string `json:"subject,omitempty"`
	SchemaID      int32  `json:"schema_id,omitempty"`
	SchemaVersion int32  `json:"schema_version,omitempty"`
	Size          int    `json:"size"`
}

// streamV3 is one streaming produce request of the v3 API, whose body may be endless.
type streamV3 struct {
	c          *call
	topic      *metadata.Topic
	cluster    string
	registry   *schemaops.Client
	body       *body
	bodyReader *bufio.Reader // reads the request body; empty between calls of next
	ahead      []byte        // bytes that were read, but belong to later objects

	anyWritten, anyTemporary bool // whether a record was written, or had a temporary error
}

// produceV3 responds to each record while the request is still open. Records that have arrived
// together are written together; it never waits for more.
func (c *call) produceV3() (err error) {
	s := streamV3{c: c, cluster: c.s.o.Image().ClusterID().String(), registry: c.registry()}
	if asked := c.r.PathValue("cluster"); asked != s.cluster {
		return apiErrorf(http.StatusNotFound, "unknown cluster id %s; this cluster's id is %s", asked, s.cluster)
	}
	if s.topic, err = c.writableTopic(); err != nil {
		return err
	}
	if s.body, err = c.openBody(); err != nil {
		return err
	}
	defer s.body.reservation.Release()
	size := ioBufferBytes
	if contentLength := c.r.ContentLength; contentLength >= 0 {
		size = int(min(contentLength, ioBufferBytes))
	}
	s.bodyReader = bufio.NewReaderSize(s.body, size)
	_ = http.NewResponseController(c.w).EnableFullDuplex() // if this fails, reads fail after the first line
	for {
		s.awaitQuota()
		object, fatalErr := s.next()
		if errors.Is(fatalErr, io.EOF) && c.statusSent {
			return nil
		} else if errors.Is(fatalErr, io.EOF) {
			return invalid("the request body contains no records")
		}
		var lines []byte
		if fatalErr = cmp.Or(fatalErr, s.admit()); fatalErr != nil {
			lines = s.failure(fatalErr)
			c.w.Header().Set("Connection", "close") // the rest of the body stays unread
		} else {
			lines = s.write(object)
		}
		s.body.reservation.Release()
		if !c.statusSent {
			c.sendStatus(s.status(fatalErr != nil))
		}
		if err := c.send(lines); err != nil || fatalErr != nil {
			return err
		}
	}
}

// status returns the stream's HTTP status. It is 200, as with the REST Proxy, unless the request
// ends with its first response lines, has written nothing, and should be retried.
func (s *streamV3) status(aborted bool) int {
	if s.anyTemporary && !s.anyWritten && (aborted || s.exhausted()) {
		return http.StatusServiceUnavailable
	}
	return http.StatusOK
}

func (s *streamV3) exhausted() bool { return s.body.ended && len(bytes.TrimSpace(s.ahead)) == 0 }

func (s *streamV3) failure(err error) []byte {
	s.anyTemporary = s.anyTemporary || classify(err).temporary()
	s.c.countError(err)
	return failureV3(err)
}

func failureV3(err error) []byte { return jsonLine(classify(err).proxy()) }

// next returns the next JSON object of the body. It creates a new decoder each time, because a
// long-lived one would keep a buffer as large as the largest object.
func (s *streamV3) next() (object []byte, err error) {
	ahead := bytes.NewReader(s.ahead)
	decoder := textfile.NewJSONDecoder(io.MultiReader(ahead, s.bodyReader))
	s.body.start()
	object, err = decoder.ReadValue()
	last, _ := s.bodyReader.Peek(s.bodyReader.Buffered()) // it is in memory
	s.ahead = slices.Concat(decoder.UnreadBuffer(), s.ahead[len(s.ahead)-ahead.Len():], last)
	s.bodyReader.Reset(s.body)
	if rejected, ok := errors.AsType[*apiError](err); ok {
		err = rejected // without the text in which jsontext wraps a read error
	} else if bad, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err = invalid("the body cannot be read: %v", bad.Err)
	}
	return object, cmp.Or(s.body.finish(), err)
}

// awaitQuota makes a stream that is over its quota wait, as a Kafka connection does.
func (s *streamV3) awaitQuota() {
	if s.exhausted() {
		return
	}
	for delay := s.c.throttleTimeLeft(kmsg.Produce); delay > 0 && timeutil.Sleep(s.c.ctx.Done(), min(delay, time.Second)); {
		delay = s.c.throttleTimeLeft(kmsg.Produce)
	}
}

// admit returns an error if the stream must end: its permission or its topic is gone, or the
// broker is stopping.
func (s *streamV3) admit() error {
	if err := cmp.Or(s.c.s.stopping.Err(), s.c.ctx.Err(), s.c.require(s.topic.Name, acl.Write)); err != nil {
		return err
	}
	now, err := s.c.currentTopic(s.topic)
	s.topic = cmp.Or(now, s.topic)
	return err
}

// write produces the record of a JSON object, and further records that have already arrived, up to
// maxRecordsPerWrite in all. It returns a response line for each record. It stops after a record that cannot
// be encoded.
func (s *streamV3) write(object []byte) (lines []byte) {
	w, err := newWrite(s.c, s.topic)
	if err != nil {
		return s.failure(err)
	}
	w.independent = true
	var results []*resultV3
	var rejected []byte
	for record := range s.bufferedRecords(object) {
		result, err := s.add(w, record)
		if err != nil {
			rejected = s.failure(err)
			break
		}
		if results = append(results, result); len(results) == maxRecordsPerWrite || w.bytes >= maxChunkBytes {
			break
		}
	}
	err = w.send()
	w.close()
	for i, result := range results {
		if err != nil {
			lines = append(lines, s.failure(err)...)
		} else {
			lines = append(lines, s.responseLine(result, w.records[i])...)
		}
	}
	return append(lines, rejected...)
}

func (s *streamV3) responseLine(result *resultV3, record recordRef) []byte {
	offset, rejected := record.outcome()
	if rejected != nil {
		return s.failure(rejected)
	}
	s.anyWritten = true
	if record.chunk.appendTime >= 0 {
		result.created = time.UnixMilli(record.chunk.appendTime)
	}
	result.PartitionID, result.Offset = record.partition, offset
	result.Timestamp = result.created.UTC().Format("2006-01-02T15:04:05.000Z")
	return jsonLine(result)
}

// recordV3 is a parsed record whose key and value are still to be encoded.
type recordV3 struct {
	record     kgo.Record
	key, value *dataV3
	err        error // why the record is invalid
}

// read parses the next record.
func (s *streamV3) read(p *textfile.JSONParser) *recordV3 {
	r := &recordV3{record: kgo.Record{Partition: -1}}
	headers := proxyHeaders{c: s.c}
	targets := map[string]any{
		"key": func() { r.key = s.c.readData(p) }, "value": func() { r.value = s.c.readData(p) },
		"partition_id": &r.record.Partition, "timestamp": &r.record.Timestamp, "headers": &headers,
	}
	r.err = s.c.readMembers(p, func(name string) any { return targets[name] })
	r.record.Headers = headers.list
	return r
}

// bufferedRecords yields the record in first, a JSON value that the method next has returned, and
// then the records that are already buffered in s.ahead. It leaves an incomplete or malformed
// object to that method.
func (s *streamV3) bufferedRecords(first []byte) iter.Seq[*recordV3] {
	return func(yield func(*recordV3) bool) {
		p := textfile.NewJSONParser(first)
		r := s.read(p)
		r.err = cmp.Or(p.ExpectEnd(), r.err)
		p.Close()
		ahead := s.ahead
		p = textfile.NewJSONParser(ahead)
		defer p.Close()
		for yield(r) && p.PeekKind() == '{' {
			r = s.read(p)
			if p.Failed() {
				return
			}
			s.ahead = ahead[len(p.ConsumedText()):]
		}
	}
}

// add encodes a record and adds it to the write.
func (s *streamV3) add(w *write, given *recordV3) (result *resultV3, err error) {
	if given.err != nil {
		return nil, invalid("the record cannot be read: %v", given.err)
	}
	r := &given.record
	result = &resultV3{ErrorCode: http.StatusOK, ClusterID: s.cluster, TopicName: s.topic.Name}
	if r.Key, result.Key, err = s.encode(given.key, "key"); err != nil {
		return nil, operr.Wrap("key", err)
	}
	if r.Value, result.Value, err = s.encode(given.value, "value"); err != nil {
		return nil, operr.Wrap("value", err)
	}
	err = w.add(r)
	result.created = r.Timestamp
	return result, err
}

// encode returns the bytes of the key or the value, and their description.
func (s *streamV3) encode(d *dataV3, part string) ([]byte, *writtenV3, error) {
	if d == nil {
		return nil, nil, nil
	} else if d.err != nil {
		return nil, nil, invalid("%v", d.err)
	}
	f := format(strings.ToLower(d.Type))
	if f != "" && !f.known() {
		return nil, nil, invalid("type must be BINARY, STRING, JSON, AVRO, JSONSCHEMA or PROTOBUF, not %q", d.Type)
	}
	data, err := f.bytes(d.Data)
	if err != nil {
		return nil, nil, invalid("%v", err)
	} else if part == "key" {
		data, err = s.c.normalizeJSONKey(f, data)
	}
	switch {
	case err != nil:
		return nil, nil, err
	case data == nil && f == "":
		return nil, nil, nil
	case data == nil || f != "" && f.schemaType() == "":
		return data, &writtenV3{Type: strings.ToUpper(d.Type), Size: len(data)}, nil
	}
	own := s.topic.Name + "-" + part
	v, err := s.schemaOf(d, cmp.Or(d.Subject, own), f.schemaType())
	if err == nil && d.Subject != "" {
		err = s.registry.CheckIDResolvesToSchema(s.c.ctx, v, own)
	}
	if err != nil {
		return nil, nil, err
	}
	r, choice := &kgo.Record{}, recordops.SchemaChoice{Standard: true, ProxyKey: true, Context: schemaops.ContextOf(v.Subject)}
	encoded, chosen := &r.Value, &choice.Value
	if part == "key" && s.c.confluent {
		encoded, chosen = &r.Key, &choice.Key
	}
	*encoded, *chosen = data, byID(v.ID)
	encoder, err := s.c.encoder(s.registry, s.topic, choice)
	if err == nil && f != "" && s.c.confluent {
		err = encoder.CheckSchemaType(f.schemaType())
	}
	if err == nil {
		err = errors.Unwrap(encoder.Encode(r)) // the caller names the part
	}
	name := strings.Replace(string(v.Type), string(schema.JSON), "JSONSCHEMA", 1)
	return *encoded, &writtenV3{name, v.Subject, v.ID, v.Version, len(*encoded)}, err
}

func (s *streamV3) schemaOf(d *dataV3, subject string, kind schema.Type) (v state.Version, err error) {
	id := d.SchemaID
	switch {
	case d.Strategy != "" && d.Strategy != "TOPIC_NAME":
		return v, invalid("only TOPIC_NAME is supported for subject_name_strategy; specify subject instead")
	case d.Schema != "":
		if id, err = s.c.register(s.registry, subject, cmp.Or(kind, schema.Avro), d.Schema); err != nil {
			return v, unprocessable(codeBadSchema, err)
		}
	case id == 0:
		return s.registry.Version(s.c.ctx, subject, cmp.Or(d.SchemaVersion, state.LatestVersion), false)
	}
	v, err = s.registry.SchemaByID(s.c.ctx, id, subject)
	if err == nil && s.c.confluent && d.Subject != "" && v.Subject != subject {
		_, err = s.registry.Lookup(s.c.ctx, subject, v.Schema, false) // it fails unless the subject is an alias
	}
	return v, operr.Wrap(fmt.Sprint("schema id ", id), err)
}
