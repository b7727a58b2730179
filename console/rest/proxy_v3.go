package rest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/fault"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/schema"
	"github.com/karstlog/karst/schema/registry/state"
	"github.com/karstlog/karst/security/acl"
)

func listClusters(c *call) error {
	resp, err := askMetadata(c, []kmsg.MetadataRequestTopic{})
	if err != nil {
		return err
	}
	cluster := map[string]any{"kind": "KafkaCluster", "cluster_id": resp.ClusterID}
	return c.replyJSON(map[string]any{"kind": "KafkaClusterList", "data": []any{cluster}})
}

// recordV3 is one object of a request.
type recordV3 struct {
	PartitionID int32 `json:"partition_id"`
	Timestamp   time.Time
	Headers     proxyHeaders
	Key, Value  *dataV3
}

// dataV3 is a key or a value.
type dataV3 struct {
	Type          string
	Data          json.RawMessage
	Subject       string
	Strategy      string `json:"subject_name_strategy"`
	Schema        string
	SchemaID      int32 `json:"schema_id"`
	SchemaVersion int32 `json:"schema_version"`
}

// resultV3 is the line for a record that is written.
type resultV3 struct {
	ErrorCode   int        `json:"error_code"`
	ClusterID   string     `json:"cluster_id"`
	TopicName   string     `json:"topic_name"`
	PartitionID int32      `json:"partition_id"`
	Offset      int64      `json:"offset"`
	Timestamp   string     `json:"timestamp"`
	Key         *writtenV3 `json:"key,omitempty"`
	Value       *writtenV3 `json:"value,omitempty"`
}

type writtenV3 struct {
	Type          string `json:"type"`
	Subject       string `json:"subject,omitempty"`
	SchemaID      int32  `json:"schema_id,omitempty"`
	SchemaVersion int32  `json:"schema_version,omitempty"`
	Size          int    `json:"size"`
}

// streamV3 is one request, which may go on for ever.
type streamV3 struct {
	c        *call
	topic    *metadata.Topic
	cluster  string
	registry *schemaops.Client
	body     *body
	ahead    []byte // read, but of later objects
}

// produceV3 writes one record after the other, and answers each while the request is still open.
func produceV3(c *call) (err error) {
	s := streamV3{c: c, cluster: c.s.o.Image().ClusterID().String(), registry: c.registry()}
	if asked := c.r.PathValue("cluster"); asked != s.cluster {
		return refuse(http.StatusNotFound, "this cluster is %s, not %s", s.cluster, asked)
	}
	if s.topic, err = writableTopic(c); err != nil {
		return err
	}
	if s.body, err = c.openBody(); err != nil {
		return err
	}
	defer s.body.claim.Release()
	_ = http.NewResponseController(c.w).EnableFullDuplex() // if it cannot, reads fail after the first line
	for {
		s.awaitQuota()
		object, lasting := s.next()
		if errors.Is(lasting, io.EOF) && c.answered {
			return nil
		} else if errors.Is(lasting, io.EOF) {
			return invalid("the body has no record")
		}
		var result *resultV3
		if err = cmp.Or(lasting, s.admit()); err != nil {
			lasting = err
			c.w.Header().Set("Connection", "close") // the rest of the body stays unread
		} else {
			result, err = s.write(object)
		}
		line := jsonLine(result)
		if err != nil {
			line = jsonLine(classify(err).proxy())
		}
		if s.body.claim.Release(); !c.answered {
			c.begin(http.StatusOK)
		}
		if err := c.send(line); err != nil || lasting != nil {
			return err
		}
	}
}

// next makes a decoder for each object, because one would keep the buffer of the largest.
func (s *streamV3) next() (object json.RawMessage, err error) {
	ahead := bytes.NewReader(s.ahead)
	decoder := json.NewDecoder(io.MultiReader(ahead, s.body))
	s.body.start()
	err = decoder.Decode(&object)
	s.ahead, _ = io.ReadAll(io.MultiReader(decoder.Buffered(), ahead)) // both are in memory
	if _, refused := errors.AsType[*refusal](err); err != nil && !refused && !errors.Is(err, io.EOF) {
		err = invalid("the body cannot be read: %v", err)
	}
	return object, cmp.Or(s.body.finish(), err)
}

// awaitQuota makes a stream that is over its quota wait, as a Kafka connection does.
func (s *streamV3) awaitQuota() {
	if s.body.ended && len(bytes.TrimSpace(s.ahead)) == 0 {
		return
	}
	for pause := s.c.pause(kmsg.Produce); pause > 0 && tick.Sleep(s.c.ctx.Done(), min(pause, time.Second)); {
		pause = s.c.pause(kmsg.Produce)
	}
}

// admit ends a stream that has outlived its login, its right, its topic or its broker.
func (s *streamV3) admit() error {
	if err := cmp.Or(s.c.s.stopping.Err(), s.c.ctx.Err(), s.c.recheck(s.topic.Name, acl.Write)); err != nil {
		return err
	}
	now, err := s.c.current(s.topic)
	s.topic = cmp.Or(now, s.topic)
	return err
}

func (s *streamV3) write(object []byte) (result *resultV3, err error) {
	given := recordV3{PartitionID: -1}
	if err := parseProxyRecord(object, &given); err != nil || object[0] != '{' {
		return nil, invalid("the record cannot be read: %v", cmp.Or(err, errors.New("it is no object")))
	}
	result = &resultV3{ErrorCode: http.StatusOK, ClusterID: s.cluster, TopicName: s.topic.Name}
	r := &kgo.Record{Partition: given.PartitionID, Timestamp: given.Timestamp, Headers: given.Headers}
	if r.Key, result.Key, err = s.encode(given.Key, "key"); err != nil {
		return nil, fault.About("key", err)
	}
	if r.Value, result.Value, err = s.encode(given.Value, "value"); err != nil {
		return nil, fault.About("value", err)
	}
	w, err := newWrite(s.c, s.topic)
	if err != nil {
		return nil, err
	}
	defer w.close()
	if err = w.add(r); err == nil {
		err = w.send()
	}
	if err != nil {
		return nil, err
	}
	place := w.records[0]
	offset, refused := place.outcome()
	if refused != nil {
		return nil, refused
	}
	if place.chunk.appendTime >= 0 {
		r.Timestamp = time.UnixMilli(place.chunk.appendTime)
	}
	result.PartitionID, result.Offset = place.partition, offset
	result.Timestamp = r.Timestamp.UTC().Format("2006-01-02T15:04:05.000Z")
	return result, nil
}

// encode returns the bytes of the key or the value, and their description.
func (s *streamV3) encode(d *dataV3, part string) ([]byte, *writtenV3, error) {
	if d == nil {
		return nil, nil, nil
	}
	f := format(strings.ToLower(d.Type))
	if f != "" && !f.known() {
		return nil, nil, invalid("type must be BINARY, STRING, JSON, AVRO, JSONSCHEMA or PROTOBUF, not %q", d.Type)
	}
	data, err := f.bytes(d.Data)
	switch {
	case err != nil:
		return nil, nil, invalid("%v", err)
	case data == nil && f == "":
		return nil, nil, nil
	case data == nil || f != "" && f.schemaType() == "":
		return data, &writtenV3{Type: strings.ToUpper(d.Type), Size: len(data)}, nil
	}
	v, err := s.schemaOf(d, cmp.Or(d.Subject, s.topic.Name+"-"+part), f.schemaType())
	if err != nil {
		return nil, nil, err
	}
	r := &kgo.Record{Value: data}
	encoder, err := s.c.encoder(s.registry, s.topic, recordops.Choice{Value: byID(v.ID), Standard: true})
	if err == nil {
		err = errors.Unwrap(encoder.Encode(r)) // it would call a key the value
	}
	name := strings.Replace(string(v.Type), string(schema.JSON), "JSONSCHEMA", 1)
	return r.Value, &writtenV3{name, v.Subject, v.ID, v.Version, len(r.Value)}, err
}

func (s *streamV3) schemaOf(d *dataV3, subject string, kind schema.Type) (v state.Version, err error) {
	id := d.SchemaID
	switch {
	case d.Strategy != "" && d.Strategy != "TOPIC_NAME":
		return v, invalid("subject_name_strategy can only be TOPIC_NAME; give subject instead")
	case d.Schema != "":
		if id, err = register(s.c, s.registry, subject, cmp.Or(kind, schema.Avro), d.Schema); err != nil {
			return v, unprocessable(codeBadSchema, err)
		}
	case id == 0:
		return s.registry.Version(s.c.ctx, subject, cmp.Or(d.SchemaVersion, state.Latest), false)
	}
	v, err = s.registry.ByID(s.c.ctx, id, subject)
	return v, fault.About(fmt.Sprint("schema id ", id), err)
}
