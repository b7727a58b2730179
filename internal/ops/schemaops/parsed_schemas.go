package schemaops

import (
	"cmp"
	"context"
	"fmt"
	"reflect"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/formats"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// ParsedSchema is a version with its parsed schema.
type ParsedSchema struct {
	Version state.Version
	schema.Schema
	// Bytes estimates the memory that the parsed schema takes.
	Bytes int
}

// cacheKey names a schema by its id or its GUID. The schema of either never changes.
type cacheKey struct {
	id   int32
	guid [16]byte
	hint string // the subject, because each context has its own ids
}

// WithCacheLimit bounds the memory of the parsed schemas that the client keeps. The newest schema
// is always kept.
func (c *Client) WithCacheLimit(bytes int) *Client {
	c.parsed.SetLimit(bytes)
	return c
}

// ParsedSchemaForFrame returns the schema that a record's frame names, from the cache if it can.
// hint is as for SchemaByID. Failures are not cached.
func (c *Client) ParsedSchemaForFrame(ctx context.Context, f schema.Frame, hint string) (*ParsedSchema, error) {
	key := cacheKey{id: f.ID, hint: hint}
	if f.ByGUID {
		key = cacheKey{guid: f.GUID}
	}
	p, ok := c.parsed.Get(key)
	if ok {
		return p, nil
	}
	var v state.Version
	var err error
	if f.ByGUID {
		v, err = c.SchemaByGUID(ctx, schema.FormatGUID(f.GUID))
	} else {
		v, err = c.SchemaByID(ctx, f.ID, hint)
	}
	if err != nil {
		return nil, err
	}
	if p, err = c.Parse(ctx, v); err == nil {
		c.parsed.Put(key, p, p.Bytes)
	}
	return p, err
}

// ParsedVersion returns a live version of a subject. It asks the registry each time.
func (c *Client) ParsedVersion(ctx context.Context, subject string, version int32) (*ParsedSchema, error) {
	v, err := c.Version(ctx, subject, version, false)
	if err != nil {
		return nil, err
	}
	return c.Parse(ctx, v)
}

// CheckIDResolvesToSchema returns an error unless readers that expect the subject hint get the
// schema of v for its id. A record has only the id, and each context has its own ids.
func (c *Client) CheckIDResolvesToSchema(ctx context.Context, v state.Version, hint string) error {
	read, err := c.SchemaByID(ctx, v.ID, hint)
	if err != nil || ContextOf(read.Subject) == ContextOf(v.Subject) {
		return operr.Wrap(fmt.Sprintf("cannot check that the topic's consumers can resolve schema id %d of %s",
			v.ID, v.Subject), err)
	}
	ours, ourErr := c.source(ctx, v)
	theirs, theirErr := c.source(ctx, read)
	if err := cmp.Or(ourErr, theirErr); err != nil || reflect.DeepEqual(ours, theirs) {
		return err
	}
	return operr.Invalidf("cannot use schema id %d of subject %s: the topic's consumers would resolve that id to a "+
		"different schema, in subject %s; register the schema under subject %s, and use that subject instead",
		v.ID, v.Subject, read.Subject, hint)
}

func (c *Client) source(ctx context.Context, v state.Version) (schema.Source, error) {
	imports, err := schema.ResolveReferences(v.QualifiedReferences(), func(r schema.Reference) (string, []schema.Reference, error) {
		target, err := c.Version(ctx, r.Subject, r.Version, true)
		return target.Text, target.QualifiedReferences(), err
	})
	return schema.Source{Type: v.Type, Text: v.Text, Imports: imports}, err
}

// Parse fetches the references of a version, which need not be registered, and parses it.
func (c *Client) Parse(ctx context.Context, v state.Version) (*ParsedSchema, error) {
	source, err := c.source(ctx, v)
	if err != nil {
		return nil, err
	}
	p := &ParsedSchema{Version: v, Bytes: source.EstimateParsedSize()}
	if p.Schema, err = formats.Parse(source); err != nil {
		return nil, fmt.Errorf("schema %d cannot be parsed: %w", v.ID, err)
	}
	return p, nil
}
