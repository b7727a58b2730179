package recordops

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// SchemaChoiceGrammar lists the ways to choose a schema.
const SchemaChoiceGrammar = "latest, a version, or id:N"

// SchemaChoice selects the schemas with which to encode. Versions are those of the subjects
// TOPIC-key and TOPIC-value. A key or value without a chosen schema is left unchanged, unless the
// codec has an Unframed for it.
type SchemaChoice struct {
	Key, Value string
	Message    string // of a Protobuf value; empty: the first
	KeyMessage string
	Standard   bool // the input uses the format's standard JSON encoding, as in the REST Proxy
	ProxyKey   bool // a key with a JSON Schema gets the bytes that the REST Proxy writes
	// Context, such as ":.name:", is the schema context in which a chosen id is looked up. Without
	// it, an id is resolved as the topic's consumers would resolve it.
	Context string
}

// Encoder turns JSON into records of one topic. It is not safe for concurrent use.
type Encoder struct {
	codec      *Codec
	topic      string
	idContext  string       // see SchemaChoice.Context
	key, value schemaTarget // without a schema where none is chosen
	// namedKeySchema is set if ParseJSON encoded the key of its last line.
	namedKeySchema bool

	// ParseJSON rejects a line with a key and without a value, which would delete that key.
	// KeysOnly allows such lines. DefaultKey means that the caller gives a key to the lines that
	// have none.
	KeysOnly, DefaultKey bool
	// MaxHeaderValues, if set, limits the JSON values in a line's headers. ParseJSON counts them
	// before it decodes them, and its error wraps a *textfile.TooManyValuesError.
	MaxHeaderValues int
}

// Encoder looks up the chosen schemas, so that all records get the same version.
func (c *Codec) Encoder(ctx context.Context, topic string, choice SchemaChoice) (e *Encoder, err error) {
	e = &Encoder{codec: c, topic: topic, idContext: choice.Context}
	if e.key, err = e.lookUpChosenSchema(ctx, keyPart, choice.Key, choice.KeyMessage); err != nil {
		return nil, operr.Wrap("key schema", err)
	}
	if e.value, err = e.lookUpChosenSchema(ctx, valuePart, choice.Value, choice.Message); err != nil {
		return nil, operr.Wrap("value schema", err)
	}
	e.key.standard, e.value.standard = choice.Standard, choice.Standard
	e.key.proxyKey = choice.ProxyKey
	return e, nil
}

func (e *Encoder) lookUpChosenSchema(ctx context.Context, p recordPart, choice, message string) (t schemaTarget, err error) {
	digits, byID := strings.CutPrefix(choice, "id:")
	n, notNumber := strconv.ParseUint(digits, 10, 31)
	switch plain := e.codec.unframed(p); {
	case plain != nil && choice != "":
		return t, operr.Invalidf("cannot be combined with plain Protobuf, which has no schema id")
	case plain != nil:
		return plain.by, nil
	case choice == "" && message == "":
		return t, nil
	case choice == "":
		return t, operr.Invalidf("a Protobuf message type is specified without a schema; also specify the schema (%s)",
			SchemaChoiceGrammar)
	case choice != "latest" && (notNumber != nil || n == 0 && !byID):
		return t, operr.Invalidf("invalid schema %.40q: expected %s", choice, SchemaChoiceGrammar)
	case byID && e.idContext != "":
		parsed, err := e.codec.registry.ParsedSchemaForFrame(ctx, schema.Frame{ID: int32(n)}, e.idContext)
		if err != nil {
			return t, err
		}
		t.id, t.schema = parsed.Version.ID, parsed.Schema
	case byID:
		t, err = e.codec.schemaOfFrame(ctx, schema.Frame{ID: int32(n)}, p, e.topic)
	default:
		parsed, err := e.codec.registry.ParsedVersion(ctx, p.subject(e.topic), cmp.Or(int32(n), state.LatestVersion))
		if err != nil {
			return t, err
		}
		t.id, t.schema = parsed.Version.ID, parsed.Schema
	}
	t.message, t.schema = message, e.withPatterns(t.schema)
	if err == nil && message != "" && t.schema.Type() != schema.Protobuf {
		return t, operr.Invalidf("a message type applies only to Protobuf, but schema id %d is %s", t.id, t.schema.Type())
	}
	return t, err
}

// withPatterns makes a schema enforce the same patterns as the brokers do.
func (e *Encoder) withPatterns(s schema.Schema) schema.Schema {
	if j, ok := s.(schema.JSONSchema); ok && e.codec.registry.EnforcesAllRegexPatterns() {
		return j.WithAllPatterns(&e.codec.patternTime)
	}
	return s
}

// CheckSchemaType returns an error if a chosen schema is of another format.
func (e *Encoder) CheckSchemaType(want schema.Type) error {
	for _, t := range []schemaTarget{e.key, e.value} {
		if t.schema != nil && t.schema.Type() != want {
			return operr.Invalidf("schema id %d is %s, but the request specifies %s", t.id, t.schema.Type(), want)
		}
	}
	return nil
}

// LastKeyWasEncoded reports whether a schema encoded the key of the last record.
func (e *Encoder) LastKeyWasEncoded() bool { return e.key.schema != nil || e.namedKeySchema }

// EncodesValues reports whether a schema is chosen for values.
func (e *Encoder) EncodesValues() bool { return e.value.schema != nil }

// Encode replaces the JSON in a record's key and value where a schema is chosen. Null stays null.
// The error is operr.KindInvalid, and names the field.
func (e *Encoder) Encode(r *kgo.Record) (err error) {
	if e.key.schema != nil && r.Key != nil {
		if r.Key, err = e.encodeWithReservation(e.key.encodeKey, r.Key); err != nil {
			return operr.Wrap("key", err)
		}
		keyPart.dropHeader(r)
	}
	if e.value.schema != nil && r.Value != nil {
		if r.Value, err = e.encodeWithReservation(e.value.encode, r.Value); err != nil {
			return operr.Wrap("value", err)
		}
		valuePart.dropHeader(r)
	}
	return nil
}

// encodeWithReservation calls encode while memory is reserved for it. The registry is not asked
// meanwhile, because it reserves memory too.
func (e *Encoder) encodeWithReservation(encode func([]byte) ([]byte, error), doc []byte) ([]byte, error) {
	if e.codec.Reserve == nil {
		return encode(doc)
	}
	need, err := schema.CheckJSONValueCount(doc)
	if err != nil {
		return nil, operr.Invalidf("%s", err)
	}
	reservation, err := e.codec.Reserve(need)
	if err != nil {
		return nil, err
	}
	defer reservation.Release()
	return encode(doc)
}

// dropHeader removes the header that names the part's schema, which would take precedence over a
// new prefix.
func (p recordPart) dropHeader(r *kgo.Record) {
	r.Headers = slices.DeleteFunc(r.Headers, func(h kgo.RecordHeader) bool { return h.Key == p.header })
}

func (t schemaTarget) encode(doc []byte) (_ []byte, err error) {
	var payload schema.Payload
	if s, ok := t.schema.(schema.StandardJSONEncoder); ok && t.standard {
		payload, err = s.EncodeStandard(doc)
	} else if s, ok := t.schema.(schema.JSONSchema); ok && t.proxyKey {
		payload, err = s.EncodeProxyKey(doc)
	} else {
		payload, err = t.schema.Encode(doc, t.message)
	}
	switch {
	case err != nil:
		return nil, operr.Invalidf("%s", err)
	case t.inHeader || t.unframed:
		return append([]byte{}, payload.Bytes...), nil // empty is not null
	}
	return schema.EncodeFrame(t.id, payload), nil
}

// encodeKey also accepts a string without its quotes, which is how users write a key.
func (t schemaTarget) encodeKey(text []byte) ([]byte, error) {
	encoded, err := t.encode(text)
	if err != nil && !t.proxyKey && bytes.IndexAny(text, `{["`) != 0 && IsText(text) {
		if quoted, err := t.encode(AppendJSONString(nil, text)); err == nil {
			return quoted, nil
		}
	}
	return encoded, err
}

// inputPart holds the fields of an input line that describe its key or its value.
type inputPart struct {
	json    json.RawMessage
	id      *int32 // the part is decoded
	message string
	failed  bool // the data is raw because decoding failed
	// unframed means that the part was decoded with a schema that the line does not name.
	unframed bool
}

func (g *inputPart) set(suffix string, raw json.RawMessage) error {
	switch suffix {
	case "":
		g.json = raw
	case "_error":
		g.failed = true
	case "_unframed":
		if json.Unmarshal(raw, &g.unframed) != nil {
			return errors.New("expected true or false")
		}
	case "_message":
		if json.Unmarshal(raw, &g.message) != nil {
			return errors.New("the name of a Protobuf message must be a JSON string")
		}
	case "_schema_id":
		if json.Unmarshal(raw, &g.id) != nil {
			return errors.New("a schema id must be a 32-bit integer")
		}
	}
	return nil
}

// ParseJSON parses a line of AppendJSON without a schema registry.
func ParseJSON(line []byte) (*kgo.Record, error) {
	return new(Encoder).ParseJSON(context.Background(), line)
}

// ParseJSON reads a line of AppendJSON or AppendDecodedJSON. A key or value is encoded by the
// chosen schema, else by the one that the line names. Partition is -1 if the line names none, and
// Timestamp is zero likewise. Unless the registry fails, the error is operr.KindInvalid. The record
// may share the line's memory.
func (e *Encoder) ParseJSON(ctx context.Context, line []byte) (*kgo.Record, error) {
	e.namedKeySchema = false
	r, key, value, err := e.parseLine(line)
	if err != nil {
		return nil, &operr.Error{Kind: operr.KindInvalid, Err: err}
	}
	if r.Key, err = e.bytesOf(ctx, r, keyPart, key); err != nil {
		return nil, operr.Wrap("key", err)
	}
	if value.json == nil && (r.Key != nil || e.DefaultKey) && !e.KeysOnly {
		return nil, operr.Invalidf(`the value is missing; to write a tombstone, which deletes the key, use "value": null`)
	}
	if r.Value, err = e.bytesOf(ctx, r, valuePart, value); err != nil {
		return nil, operr.Wrap("value", err)
	}
	return r, nil
}

func (e *Encoder) bytesOf(ctx context.Context, r *kgo.Record, p recordPart, g inputPart) (data []byte, err error) {
	t := e.value
	if p == keyPart {
		t = e.key
	}
	if g.unframed && t.schema == nil {
		return nil, operr.Invalidf("cannot convert the data back to Protobuf: it was decoded from a record without " +
			"a schema id; specify --proto-file or --proto-subject, or copy the original bytes with " +
			"`kctl consume --decode=false`")
	}
	// If the line names a schema id, null is a value that the schema has decoded, and not a
	// tombstone.
	if g.json == nil || g.failed || g.id == nil && (t.schema == nil || string(g.json) == "null") {
		if data, err = bytesFromJSON(g.json); err != nil {
			return nil, operr.Invalidf("%s", err)
		}
		return data, nil
	}
	if t.schema != nil && (g.id == nil || !t.unframed) {
		p.dropHeader(r)
	} else if t, err = e.schemaNamedByLine(ctx, r, p, *g.id); err != nil {
		return nil, err
	}
	t.message, e.namedKeySchema = cmp.Or(t.message, g.message), e.namedKeySchema || p == keyPart
	return e.encodeWithReservation(t.encode, g.json)
}

// schemaNamedByLine finds the schema that an input line names. As for a consumer, a schema named in
// a header takes precedence over the id.
func (e *Encoder) schemaNamedByLine(ctx context.Context, r *kgo.Record, p recordPart, id int32) (t schemaTarget, err error) {
	if e.codec == nil {
		return t, operr.Invalidf("the record specifies schema id %d, but no schema registry is available", id)
	}
	frame, header := schema.Frame{ID: id}, p.headerIn(r)
	if len(header) > 0 {
		if frame, err = schema.ParseFrame(header, nil); err != nil {
			return t, operr.Invalidf("%s", err)
		}
	}
	t, err = e.codec.schemaOfFrame(ctx, frame, p, e.topic)
	t.inHeader, t.schema = len(header) > 0, e.withPatterns(t.schema)
	return t, err
}
