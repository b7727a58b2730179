package rest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/textfile"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// parsedSchemaBytes bounds the schemas that one request keeps.
	parsedSchemaBytes = 256 << 10
	// An encoding up to smallEncodingBytes never waits for memory.
	smallEncodingBytes = 128 << 10
)

// registry returns a client of the schema registry that has the user's permissions.
func (c *call) registry() *schemaops.Client {
	return schemaops.NewWithTransport(func(ctx context.Context, q kctlmsg.SchemaRegistryRequest) (kctlmsg.SchemaRegistryResponse, error) {
		return c.s.o.Schemas(ctx, c.user, q), nil
	}).WithCacheLimit(parsedSchemaBytes)
}

func mediaType(r *http.Request) string {
	name, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // a malformed type counts as none
	return name
}

// encoder returns an encoder that reserves memory for each encoding, which can take a hundred times
// the size of the JSON.
func (c *call) encoder(r *schemaops.Client, t *metadata.Topic, choice recordops.SchemaChoice) (*recordops.Encoder, error) {
	codec := recordops.NewCodec(r)
	codec.Reserve = c.reserveEncoding
	return codec.Encoder(c.ctx, t.Name, choice)
}

func (c *call) reserveEncoding(bytes int) (memory.Reservation, error) {
	if bytes <= smallEncodingBytes {
		return memory.Reservation{}, nil
	}
	return c.reserveMemory(c.s.o.Memory.HTTP.Reading, bytes)
}

// writableTopic returns the request's topic, after the checks that need no body: the permission and
// the quota.
func (c *call) writableTopic() (*metadata.Topic, error) {
	t, err := c.topic(c.r.PathValue("topic"), acl.Write)
	if err != nil {
		return nil, err
	}
	return t, c.checkQuota(kmsg.Produce)
}

// writeBody reads the request's body, calls parse to add its records to a write, sends the records,
// and calls respond to write the response.
func (c *call) writeBody(t *metadata.Topic, parse func(*write, []byte) error, respond func(*write) error) error {
	return c.withBody(func(text []byte) error {
		w, err := newWrite(c, t)
		if err != nil {
			return err
		}
		if err = parse(w, text); err == nil {
			err = w.send()
		}
		w.close()
		if err != nil {
			return err
		}
		return respond(w)
	})
}

// produce writes the body as one value, or its lines or elements as records.
func (c *call) produce() error {
	t, err := c.writableTopic()
	if err != nil {
		return err
	}
	given, err := c.recordOfQuery()
	if err != nil {
		return err
	}
	encoder, err := c.encoder(c.registry(), t, recordops.SchemaChoice{
		Key: c.query.Get("key_schema"), Value: c.query.Get("value_schema"), Message: c.query.Get("message"),
	})
	if err != nil {
		return err
	}
	add, err := c.inputOfQuery()
	if err != nil {
		return err
	}
	return c.writeBody(t, func(w *write, text []byte) error {
		if err := encoder.Encode(given); err != nil {
			return err
		}
		return add(w, text, encoder, given)
	}, (*write).respondWithOffsets)
}

// inputOfQuery returns the function that turns the body into records.
func (c *call) inputOfQuery() (func(*write, []byte, *recordops.Encoder, *kgo.Record) error, error) {
	switch input := c.query.Get("input"); {
	case input == "lines":
		return (*write).addPlainLines, nil
	case input == "array":
		return (*write).addElements, nil
	case c.query.Has("input"):
		return nil, invalid("invalid input parameter: expected lines or array, got %.40q", input)
	case slices.Contains([]string{"application/x-ndjson", "application/ndjson", "application/jsonl"}, mediaType(c.r)):
		return (*write).addLines, nil
	}
	return (*write).addValue, nil
}

func (c *call) recordOfQuery() (*kgo.Record, error) {
	r := &kgo.Record{Partition: -1}
	if c.query.Has("key") {
		r.Key = append([]byte{}, c.query.Get("key")...)
	}
	if c.query.Has("partition") {
		n, err := strconv.ParseUint(c.query.Get("partition"), 10, 31)
		if err != nil {
			return nil, invalid("partition must be a non-negative integer, not %q", c.query.Get("partition"))
		}
		r.Partition = int32(n)
	}
	for _, header := range c.query["header"] {
		name, value, ok := strings.Cut(header, ":")
		if !ok {
			return nil, invalid("header must be NAME:VALUE, not %q", header)
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: append([]byte{}, value...)})
	}
	return r, nil
}

// addLines parses lines of JSON into records, as kctl does. The key and partition from the URL's
// query apply to lines that do not have their own, and the query's headers are added to every
// record.
func (w *write) addLines(text []byte, encoder *recordops.Encoder, given *kgo.Record) error {
	encoder.DefaultKey, encoder.MaxHeaderValues = given.Key != nil, maxHeaderValues
	add := func(r *kgo.Record) error {
		if r.Key == nil {
			r.Key = given.Key
		}
		if r.Partition == -1 {
			r.Partition = given.Partition
		}
		r.Headers = append(r.Headers, given.Headers...)
		return w.add(r)
	}
	// While each line is one whole record, the records are found without an extra pass over the
	// JSON. The loop below takes over at the first line that is not.
	done := 0
	for line := range bytes.Lines(text) {
		r, err := w.parseLine(line, encoder)
		if errors.Is(err, errTooManyHeaders) {
			return operr.Wrap(fmt.Sprint("line ", done+1), err)
		} else if err != nil {
			break
		}
		done, text = done+1, text[len(line):]
		if err := add(r); err != nil {
			return operr.Wrap(fmt.Sprint("line ", done), err)
		}
	}
	rest := io.MultiReader(strings.NewReader(strings.Repeat("\n", done)), bytes.NewReader(textfile.ToUTF8(text)))
	for objects := textfile.NewJSONObjectReader(rest, 2*maxBodyBytes); len(text) > 0; {
		object, err := objects.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return invalid("%v", err)
		}
		r, err := w.parseLine(object, encoder)
		if err == nil {
			err = add(r)
		}
		if err != nil {
			return operr.Wrap(fmt.Sprint("line ", objects.Line()), err)
		}
	}
	return nil
}

func (w *write) parseLine(line []byte, encoder *recordops.Encoder) (*kgo.Record, error) {
	r, err := encoder.ParseJSON(w.c.ctx, line)
	if _, tooMany := errors.AsType[*textfile.TooManyValuesError](err); tooMany {
		return nil, errTooManyHeaders
	}
	return r, err
}

func (w *write) respondWithOffsets() error {
	status, head := http.StatusOK, []byte(`{"offsets":[`)
	if e, _ := w.failure(); e != nil {
		w.c.countError(e)
		status, head = e.status, beforeOffsets(jsonLine(e.v1()))
	}
	return w.respond(status, string(head), "]"+w.c.warningMember()+"}", func(b []byte, s recordRef) []byte {
		b = strconv.AppendInt(append(b, `{"partition":`...), int64(s.partition), 10)
		offset, e := s.outcome()
		if e != nil {
			return append(append(b, ','), bytes.TrimSpace(jsonLine(e.v1()))[1:]...)
		}
		return append(strconv.AppendInt(append(b, `,"offset":`...), offset, 10), '}')
	})
}

// beforeOffsets turns the JSON line of an error into the beginning of a response that lists the
// records.
func beforeOffsets(line []byte) []byte {
	return append(bytes.TrimSuffix(line, []byte("}\n")), `,"offsets":[`...)
}
