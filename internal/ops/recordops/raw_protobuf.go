package recordops

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// ProtobufSchema is a schema that the user has chosen for unframed keys or values: those that have
// neither a schema id prefix nor a schema header.
type ProtobufSchema struct {
	ID     int32 // 0 if the schema is not registered
	Schema schema.Schema
}

// LatestProtobufSchema returns the latest version of a subject, which must be a Protobuf schema.
func LatestProtobufSchema(ctx context.Context, registry *schemaops.Client, subject string) (ProtobufSchema, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	parsed, err := registry.ParsedVersion(ctx, subject, state.LatestVersion)
	if err != nil {
		return ProtobufSchema{}, err
	}
	if t := parsed.Schema.Type(); t != schema.Protobuf {
		return ProtobufSchema{}, operr.Invalidf("the schema type of %s is %s, not PROTOBUF", subject, t)
	}
	return ProtobufSchema{parsed.Version.ID, parsed.Schema}, nil
}

// MessageNames returns the full names of the schema's messages.
func (p ProtobufSchema) MessageNames() []string {
	return p.Schema.(schema.MultiMessageSchema).Messages()
}

// CodecForMessage selects the message of the keys or values, as schema.MultiMessageSchema does.
func (p ProtobufSchema) CodecForMessage(name string) (*RawProtobufCodec, error) {
	s, path, err := p.Schema.(schema.MultiMessageSchema).Message(name)
	if err != nil {
		return nil, operr.Invalidf("%s", err)
	}
	by := schemaTarget{id: p.ID, schema: s, message: s.RecordName(path), unframed: true}
	return &RawProtobufCodec{by, path}, nil
}

// RawProtobufCodec decodes and encodes keys or values as one Protobuf message.
type RawProtobufCodec struct {
	by   schemaTarget
	path []int
}

func (c *Codec) unframed(p recordPart) *RawProtobufCodec {
	switch {
	case c == nil:
		return nil
	case p == keyPart:
		return c.UnframedKey
	}
	return c.Unframed
}

// decode skips a tombstone, and a field that names its own schema. A topic can mix framed and
// unframed values, because a frame starts with a zero byte and a Protobuf message never does.
func (u *RawProtobufCodec) decode(f *KeyOrValue) {
	if u == nil || f.Raw == nil || f.JSON != nil || f.Err != nil {
		return
	}
	f.payload = schema.Payload{MessagePath: u.path, Bytes: f.Raw}
	doc, err := u.by.schema.Decode(f.payload)
	if err != nil {
		f.Err = fmt.Errorf("not a valid %s message: %w", u.by.message, err)
		return
	}
	f.JSON, f.by = doc, u.by
}
