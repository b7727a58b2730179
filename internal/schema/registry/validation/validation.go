// Package validation checks the keys and values of produced records against the schema registry.
// The broker creates a BatchValidator for each batch, which uses the broker's local copy of the
// registry. SampleSchemaUses checks before a migration whether the registry has the schemas that
// existing records use.
package validation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/batch"
)

// payloadBytes is the initial memory reservation for validating payloads. Only JSON is parsed into
// a tree, and only a record with thousands of values needs more.
const payloadBytes = 1 << 20

// schemaMismatch precedes the schema's name in a validation error. The text after that name may
// quote the record; see RedactRecordFromError.
const schemaMismatch = "it does not match schema "

// maxParsedBytes bounds the parsed schemas of one batch, not counting the first key schema and value
// schema. It corresponds to about 8 MiB of text.
const maxParsedBytes = 128 << 20

// Registry is a broker's local copy of the schema registry.
type Registry interface {
	// CachedState returns the local copy without updating it, or nil if it is not loaded. If due is
	// set, the caller must call CatchUp, so that deletions take effect.
	CachedState() (s *state.State, due bool)
	// CatchUp brings the local copy of the registry up to date, and waits for at most a second.
	// miss indicates that a schema was not found. In that case a nil error means that the copy has
	// every write that was acknowledged before the call.
	CatchUp(ctx context.Context, miss bool) error
	// EnforcesAllRegexPatterns reports whether patterns that need backtracking are enforced.
	EnforcesAllRegexPatterns() bool
}

// BatchValidator is the batch.RecordCheck of one batch. It never blocks. If the local copy of the
// registry may be stale, it returns batch.ErrValidationUnavailable, and the caller retries after
// RefreshRegistry.
type BatchValidator struct {
	registry   Registry
	state      *state.State // may be nil
	topic      string
	payload    bool
	key, value keyOrValue
	// parsedSchemas retains the parsed schemas of this batch. Without it, a registry cache that is
	// too small for all of them would parse a schema again whenever the id changes between records.
	parsedSchemas map[version]schema.Schema
	parsedBytes   int
	// reserved is the memory reserved for this attempt. If that was too little, wanted is the
	// amount for the next attempt.
	reserved, wanted int
	extraSchemaBytes int // parsedBytes without the first key schema and value schema
	patternBudget    schema.RegexTimeBudget

	refreshDue bool  // a periodic refresh must come first
	caughtUp   bool  // the copy is up to date, so a missing schema is an error
	failure    error // the error of the catch-up
}

type version struct {
	subject string
	number  int32
}

// keyOrValue holds the state for checking either the keys or the values. It remembers the last
// schema that passed, which is nearly always that of the next record too.
type keyOrValue struct {
	config.SchemaValidation
	name, header string

	hasLast bool
	id      int32
	guid    [16]byte
	message []int         // with a record name strategy, the Protobuf message that passed
	parsed  schema.Schema // nil if only the id is checked
}

// New returns the validator for one batch of a topic.
func New(r Registry, topic string, rules *config.TopicSchemas, now func() time.Time) *BatchValidator {
	c := &BatchValidator{
		registry: r, topic: topic, payload: rules.Payload, patternBudget: schema.RegexTimeBudget{Now: now},
		key:   keyOrValue{SchemaValidation: rules.Key, name: "key", header: schema.KeySchemaIDHeader},
		value: keyOrValue{SchemaValidation: rules.Value, name: "value", header: schema.ValueSchemaIDHeader},
	}
	c.state, c.refreshDue = r.CachedState()
	if c.payload {
		c.reserved = payloadBytes
	}
	return c
}

// RefreshRegistry updates the local copy of the registry after batch.ErrValidationUnavailable. It
// reports whether another attempt may have a different result.
func (c *BatchValidator) RefreshRegistry(ctx context.Context) bool {
	// Release the parsed schemas, so that they take no memory while the caller waits.
	c.parsedSchemas, c.parsedBytes, c.extraSchemaBytes, c.key.hasLast, c.value.hasLast = nil, 0, 0, false, false
	if c.wanted > c.reserved {
		c.reserved = c.wanted
		return true
	}
	if c.caughtUp || c.failure != nil {
		return false
	}
	err := c.registry.CatchUp(ctx, !c.refreshDue)
	if !c.refreshDue { // after a failed periodic refresh, the stale copy is used
		c.caughtUp, c.failure = err == nil, err
	}
	c.state, _ = c.registry.CachedState()
	c.refreshDue = false
	return true
}

// Bytes implements batch.RecordCheck.
func (c *BatchValidator) Bytes() int { return c.reserved }

// checkReservedMemory checks that the reserved memory covers the batch's schemas and a JSON tree.
// If not, it asks for at least twice as much, so that few attempts are needed.
func (c *BatchValidator) checkReservedMemory(treeBytes int) error {
	if need := c.extraSchemaBytes + treeBytes; need > c.reserved {
		c.wanted = max(need, 2*c.reserved)
		return batch.ErrValidationUnavailable
	}
	return nil
}

// Needs implements batch.RecordCheck.
func (c *BatchValidator) Needs() (key, value batch.RequiredContent) {
	return c.needs(&c.key), c.needs(&c.value)
}

func (c *BatchValidator) needs(s *keyOrValue) batch.RequiredContent {
	switch {
	case !s.Validate:
		return batch.RequiresNoContent
	case c.payload || s.Strategy != config.TopicNameStrategy:
		return batch.RequiresFullContent
	}
	return batch.RequiresContentPrefix
}

// Check implements batch.RecordCheck. A null key or value is always accepted.
func (c *BatchValidator) Check(key, value []byte, headers []batch.Header) error {
	if c.key.Validate && key != nil {
		if err := c.check(&c.key, key, headers); err != nil {
			return err
		}
	}
	if c.value.Validate && value != nil {
		return c.check(&c.value, value, headers)
	}
	return nil
}

func (c *BatchValidator) check(s *keyOrValue, data []byte, headers []batch.Header) error {
	header := lastHeader(headers, s.header)
	f, err := schema.ParseFrame(header, data)
	if err == nil {
		err = c.checkFrame(s, f)
	}
	if err == nil || errors.Is(err, batch.ErrValidationUnavailable) {
		return err
	}
	return fmt.Errorf("schema validation rejected the record %s: %w", s.name, err)
}

func (c *BatchValidator) checkFrame(s *keyOrValue, f schema.Frame) error {
	if c.refreshDue {
		return batch.ErrValidationUnavailable
	}
	if f.ByGUID {
		f.ID = -1
	}
	same := s.hasLast && s.id == f.ID && s.guid == f.GUID
	if !same {
		if err := c.findSchema(s, f); err != nil {
			return err
		}
	}
	if s.parsed == nil {
		return nil
	}
	p, err := f.Payload(s.parsed.Type())
	if err != nil {
		return err
	}
	if s.Strategy != config.TopicNameStrategy && (!same || !slices.Equal(p.MessagePath, s.message)) {
		if err := c.checkRecordName(s, f, p.MessagePath); err != nil {
			s.hasLast = false
			return err
		}
		s.message = p.MessagePath
	}
	if !c.payload {
		return nil
	}
	if s.parsed.Type() == schema.JSON {
		tree, _ := schema.CheckJSONValueCount(p.Bytes) // Validate returns the same error without building a tree
		if err := c.checkReservedMemory(tree); err != nil {
			return err
		}
	}
	switch err := s.parsed.Validate(p); {
	case err == nil:
		return nil
	case s.Strategy == config.RecordNameStrategy: // err could reveal the fields of another user's schema
		return fmt.Errorf(schemaMismatch+"%s", nameOf(f))
	default:
		return fmt.Errorf(schemaMismatch+"%s: %w", nameOf(f), err)
	}
}

// findSchema looks up the schema that a frame refers to, and stores it in s. With the record name
// strategies, the subject is derived from the schema and is checked afterwards.
func (c *BatchValidator) findSchema(s *keyOrValue, f schema.Frame) (err error) {
	s.hasLast, s.parsed = false, nil
	var v state.Version
	view := (state.UserView{State: c.state})
	switch {
	case c.state == nil:
		return c.missingSchemaError("the registry is not loaded")
	case s.Strategy == config.TopicNameStrategy:
		subject := c.topic + "-" + s.name
		if v.Subject, v.Version, _ = c.state.FindByFrame(subject, f); v.Version == 0 {
			return c.missingSchemaError("schema %s is not registered under subject %s", nameOf(f), subject)
		}
	case f.ByGUID:
		v, err = view.SchemaByGUID(f.GUID)
	default:
		v, err = view.SchemaByID(f.ID, "")
	}
	if err != nil {
		return c.missingSchemaError("schema %s does not exist in the registry", nameOf(f))
	}
	if c.needs(s) == batch.RequiresFullContent {
		if s.parsed, err = c.parseAndKeep(version{v.Subject, v.Version}, f); err != nil {
			return err
		}
	}
	s.hasLast, s.id, s.guid = true, f.ID, f.GUID
	return nil
}

func (c *BatchValidator) parseAndKeep(v version, f schema.Frame) (schema.Schema, error) {
	if parsed := c.parsedSchemas[v]; parsed != nil {
		return parsed, nil
	}
	if len(c.parsedSchemas) >= 2 && c.parsedBytes > maxParsedBytes {
		return nil, errors.New("the record batch refers to too many large schemas; send smaller batches")
	}
	parsed, bytes, err := c.state.Parse(v.subject, v.number)
	if err != nil {
		return nil, c.missingSchemaError("schema %s cannot be parsed", nameOf(f)) // err may name another user's subject
	}
	if s, ok := parsed.(schema.JSONSchema); ok && c.payload && c.registry.EnforcesAllRegexPatterns() {
		parsed = s.WithAllPatterns(&c.patternBudget)
	}
	if c.parsedSchemas == nil {
		c.parsedSchemas = map[version]schema.Schema{}
	}
	c.parsedSchemas[v], c.parsedBytes = parsed, c.parsedBytes+bytes
	if len(c.parsedSchemas) > 2 {
		c.extraSchemaBytes += bytes
	}
	return parsed, c.checkReservedMemory(0)
}

// checkRecordName checks a schema under a record name strategy. Its error does not include the
// subject, which the producer may not be authorized to see.
func (c *BatchValidator) checkRecordName(s *keyOrValue, f schema.Frame, message []int) error {
	subject := s.parsed.RecordName(message)
	if subject == "" {
		return fmt.Errorf("schema %s has no record name, which the topic's subject name strategy requires", nameOf(f))
	}
	if s.Strategy == config.TopicRecordNameStrategy {
		subject = c.topic + "-" + subject
	}
	if _, version, _ := c.state.FindByFrame(subject, f); version == 0 {
		return c.missingSchemaError("schema %s is not registered under the subject derived from its record name", nameOf(f))
	}
	return nil
}

// missingSchemaError returns the error for a missing schema. It rejects the record only if the
// local copy is known to be up to date, and otherwise returns batch.ErrValidationUnavailable.
func (c *BatchValidator) missingSchemaError(format string, args ...any) error {
	switch {
	case c.caughtUp:
		return fmt.Errorf(format, args...)
	case c.failure != nil:
		return fmt.Errorf("%w: %v", batch.ErrValidationUnavailable, c.failure)
	}
	return batch.ErrValidationUnavailable
}

func nameOf(f schema.Frame) string {
	if f.ByGUID {
		return schema.FormatGUID(f.GUID)
	}
	return strconv.Itoa(int(f.ID))
}

// RedactRecordFromError removes the part of a validation error message that may quote the record.
func RedactRecordFromError(reason string) string {
	before, after, found := strings.Cut(reason, schemaMismatch)
	if !found {
		return reason
	}
	name, _, _ := strings.Cut(after, ": ")
	return before + schemaMismatch + name
}
