package recordops

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/memory"
)

// Codec decodes and encodes records with their schemas. It queries the registry only when a record
// names a schema, and is not safe for concurrent use. A nil Codec decodes nothing.
type Codec struct {
	// Reserve, if set, reserves the memory that encoding one key or value takes.
	Reserve func(bytes int) (memory.Reservation, error)
	// Unframed and UnframedKey, if set, are the Protobuf message types of the values and keys that
	// name no schema.
	Unframed, UnframedKey *RawProtobufCodec

	registry *schemaops.Client
	failures map[schemaName]failedLookup
	// guesses counts, by topic, the failed lookups of schema ids that came from 8-byte keys or
	// values. Those may be plain numbers: see maxGuesses.
	guesses map[string]int
	// recent caches the last schemas found, which avoids a call of the registry's client for most
	// records.
	recent [2]cachedSchema

	patternTime schema.RegexTimeBudget
}

// NewCodec returns a codec that uses the given schema registry. It sends no request.
func NewCodec(r *schemaops.Client) *Codec {
	return &Codec{
		registry: r, failures: map[schemaName]failedLookup{}, guesses: map[string]int{},
		patternTime: schema.RegexTimeBudget{Now: time.Now},
	}
}

type schemaName struct {
	id          int32
	guid        [16]byte
	topic, part string // an id may be that of the subject's context
}

type cachedSchema struct {
	name schemaName
	schemaTarget
}

// failedLookup is a failed lookup of a schema. It is kept for a moment, so that a million records
// do not ask the registry a million times.
type failedLookup struct {
	err   error
	until time.Time
}

const (
	lookupTimeout = 8 * time.Second // long enough for a broker failover
	failureTTL    = 10 * time.Second
	maxFailures   = 1000
	// maxGuesses limits the lookups for 8-byte keys and values, which may be numbers that only look
	// like a schema's prefix. Once this many ids were absent, a topic's 8-byte fields count as
	// numbers without a lookup. Times in milliseconds, for example, begin with a zero byte and seem
	// to name another id every few hours.
	maxGuesses = 32
)

// recordPart stands for the key or the value of records, with the name of the header that can name
// its schema.
type recordPart struct{ name, header string }

var keyPart, valuePart = recordPart{"key", schema.KeySchemaIDHeader}, recordPart{"value", schema.ValueSchemaIDHeader}

func (p recordPart) subject(topic string) string { return topic + "-" + p.name }

// headerIn returns the header that names the part's schema, or nil.
func (p recordPart) headerIn(r *kgo.Record) (value []byte) {
	for _, h := range r.Headers {
		if h.Key == p.header {
			value = h.Value
		}
	}
	return value
}

// KeyOrValue is the key or the value of a record.
type KeyOrValue struct {
	Raw  []byte
	JSON []byte // the decoded data; nil without a schema id, or if Err is set
	Err  error  // why decoding failed although the data has a schema id

	by      schemaTarget
	payload schema.Payload // what JSON was decoded from
	doc     []byte
	checked bool // doc is known

	withTimes, withDefaults []byte // caches of comparableJSON
	searchErr               error  // why a search could not see all the data, although JSON is set
}

// Schema describes what decoded the field. Message is empty unless the type is Protobuf.
func (f *KeyOrValue) Schema() (id int32, t schema.Type, message string) {
	return f.by.id, f.by.schema.Type(), f.by.message
}

// AsInt64 returns the 64-bit integer in 8 bytes that are not text and have no schema.
func (f *KeyOrValue) AsInt64() (int64, bool) {
	if f.JSON != nil || f.Err != nil || !isLong(f.Raw) {
		return 0, false
	}
	return int64(binary.BigEndian.Uint64(f.Raw)), true
}

func isLong(data []byte) bool { return len(data) == 8 && !IsText(data) }

// IsText reports whether data is UTF-8 that is not better shown as hex. Tabs, line ends and the
// escapes of coloured logs are text.
func IsText(data []byte) bool {
	return utf8.Valid(data) && !bytes.ContainsFunc(data, func(r rune) bool {
		return r < ' ' && !unicode.IsSpace(r) && r != '\x1b'
	})
}

// DisplayValue returns the field as users see and search it: the decoded JSON, a number's digits,
// or the raw bytes.
func (f *KeyOrValue) DisplayValue() []byte {
	if f.JSON != nil {
		return f.JSON
	}
	if n, ok := f.AsInt64(); ok {
		return strconv.AppendInt(nil, n, 10)
	}
	return f.Raw
}

// find returns the values at a path. Text that is not JSON counts as a string, and has no fields.
func (f *KeyOrValue) find(steps []string) [][]byte {
	if !f.checked {
		f.doc, f.checked = f.JSON, true
		if f.doc == nil {
			f.doc = ValidJSON(f.DisplayValue())
		}
	}
	if f.doc == nil && len(steps) == 0 && f.Raw != nil && IsText(f.Raw) {
		return [][]byte{AppendJSONString(nil, f.Raw)}
	}
	return collectAtPath(nil, f.doc, steps, maxPathDepth)
}

// LazyRecord is a record whose key and value are decoded at their first use.
type LazyRecord struct {
	ctx              context.Context
	codec            *Codec
	record           *kgo.Record
	key, value       KeyOrValue
	hasKey, hasValue bool
}

// DecodeLazily wraps a record for decoding on demand. ctx bounds the view's requests to the
// registry.
func (c *Codec) DecodeLazily(ctx context.Context, r *kgo.Record) *LazyRecord {
	return &LazyRecord{ctx: ctx, codec: c, record: r}
}

// Record returns the record as it is stored.
func (v *LazyRecord) Record() *kgo.Record { return v.record }

// Key returns the record's key, decoded if it has a schema. If decoding fails, the field's Err has
// the reason.
func (v *LazyRecord) Key() *KeyOrValue {
	if !v.hasKey {
		v.key.Raw, v.hasKey = v.record.Key, true
		v.decode(&v.key, keyPart)
		v.codec.unframed(keyPart).decode(&v.key)
	}
	return &v.key
}

// Value returns the record's value, as Key returns its key.
func (v *LazyRecord) Value() *KeyOrValue {
	if !v.hasValue {
		v.value.Raw, v.hasValue = v.record.Value, true
		v.decode(&v.value, valuePart)
		v.codec.unframed(valuePart).decode(&v.value)
	}
	return &v.value
}

// Decoded returns a copy of the record with JSON in place of what has a schema.
func (v *LazyRecord) Decoded() *kgo.Record {
	r := *v.record
	if doc := v.Key().JSON; doc != nil {
		r.Key = doc
	}
	if doc := v.Value().JSON; doc != nil {
		r.Value = doc
	}
	return &r
}

// err returns why the key or the value could not be decoded. It covers only those that have been
// accessed.
func (v *LazyRecord) err() error {
	return cmp.Or(v.value.Err, v.key.Err, v.value.searchErr, v.key.searchErr)
}

func (v *LazyRecord) decode(f *KeyOrValue, p recordPart) {
	if v.codec == nil || f.Raw == nil {
		return
	}
	header := p.headerIn(v.record)
	frame, err := schema.ParseFrame(header, f.Raw)
	if errors.Is(err, schema.ErrNoSchemaID) {
		return
	}
	// An 8-byte field may be a plain 64-bit number: below 2^56 it starts with a zero byte, as a
	// schema prefix does, and below 2^24 it seems to name schema id 0.
	guess := header == nil && len(f.Raw) == 8
	if guess && (frame.ID == 0 || v.codec.guesses[v.record.Topic] >= maxGuesses) {
		return
	}
	failures := len(v.codec.failures)
	if err == nil {
		f.by, err = v.codec.schemaOfFrame(v.ctx, frame, p, v.record.Topic)
	}
	if err == nil {
		err = f.decodeFrame(frame, header != nil)
	}
	if err == nil || !guess || f.by.schema == nil && !isAbsent(err) {
		f.Err = err
	} else if len(v.codec.failures) > failures {
		v.codec.guesses[v.record.Topic]++
	}
}

// isAbsent reports whether a schema does not exist or is hidden from the user, as opposed to a
// temporary failure.
func isAbsent(err error) bool {
	code := schemaops.ErrorCode(err)
	return code != 0 && code != state.CodeNoLeader || errors.Is(err, schemaops.ErrUnsupported)
}

func (c *Codec) schemaOfFrame(ctx context.Context, f schema.Frame, p recordPart, topic string) (schemaTarget, error) {
	name := schemaName{f.ID, f.GUID, topic, p.name}
	for i := range c.recent {
		if c.recent[i].name == name {
			return c.recent[i].schemaTarget, nil
		}
	}
	if known, ok := c.failures[name]; ok && time.Now().Before(known.until) {
		return schemaTarget{}, known.err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	parsed, err := c.registry.ParsedSchemaForFrame(ctx, f, p.subject(topic))
	if err == nil {
		c.recent = [2]cachedSchema{{name, schemaTarget{id: parsed.Version.ID, schema: parsed.Schema}}, c.recent[0]}
		return c.recent[0].schemaTarget, nil
	}
	if f.ByGUID {
		err = fmt.Errorf("schema %s: %w", schema.FormatGUID(f.GUID), err)
	} else {
		err = fmt.Errorf("schema id %d: %w", f.ID, err)
	}
	if len(c.failures) >= maxFailures {
		clear(c.failures)
	}
	c.failures[name] = failedLookup{err, time.Now().Add(failureTTL)}
	return schemaTarget{}, err
}

// schemaTarget is a schema, together with the way in which records refer to it.
type schemaTarget struct {
	id                 int32
	schema             schema.Schema
	message            string
	inHeader           bool // the schema id is in a header, not in a prefix
	unframed           bool // the record has no schema id; see RawProtobufCodec
	standard, proxyKey bool // see SchemaChoice
}

// decodeFrame converts a frame's payload to JSON. It records the Protobuf message, and whether a
// header named the schema.
func (f *KeyOrValue) decodeFrame(frame schema.Frame, inHeader bool) (err error) {
	t := &f.by
	if f.payload, err = frame.Payload(t.schema.Type()); err == nil {
		f.JSON, err = t.schema.Decode(f.payload)
	}
	if err != nil {
		f.JSON = nil
		return fmt.Errorf("schema id %d: %w", t.id, err)
	}
	t.inHeader = inHeader
	if t.schema.Type() == schema.Protobuf {
		t.message = t.schema.RecordName(f.payload.MessagePath)
	}
	return nil
}

// AppendDecodedJSON is AppendJSON with the decoded key and value. Encoder.ParseJSON reads it back.
// It adds value_schema_id and for Protobuf value_message, or value_error beside a value that stays
// raw; and the same for the key. An unframed value has value_unframed instead of a schema id, and can
// be read back only with a chosen schema.
func AppendDecodedJSON(b []byte, v *LazyRecord) []byte {
	b = appendField(appendPosition(b, v.record), keyPart, v.Key())
	b = AppendHeaders(append(b, `,"headers":`...), v.record.Headers)
	return append(appendField(b, valuePart, v.Value()), '}')
}

func appendField(b []byte, p recordPart, f *KeyOrValue) []byte {
	name := func(suffix string) []byte {
		return append(append(append(append(b, `,"`...), p.name...), suffix...), `":`...)
	}
	if f.JSON == nil {
		b = AppendJSONKeyOrValue(name(""), f.Raw)
		if f.Err != nil {
			b = AppendJSONString(name("_error"), bytes.ToValidUTF8([]byte(f.Err.Error()), nil))
		}
		return b
	}
	b = append(name(""), f.JSON...)
	if f.by.unframed {
		b = append(name("_unframed"), "true"...)
	} else {
		b = strconv.AppendInt(name("_schema_id"), int64(f.by.id), 10)
	}
	if f.by.message != "" {
		b = AppendJSONString(name("_message"), []byte(f.by.message))
	}
	return b
}
