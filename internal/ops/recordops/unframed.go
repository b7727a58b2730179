package recordops

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/schemaops"
	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/registry/state"
)

// Protobuf is a schema that the user has chosen for unframed keys or values: those that have
// neither a schema id prefix nor a schema header.
type Protobuf struct {
	ID     int32 // 0 if the schema is not registered
	Schema schema.Schema
}

// LatestProtobuf returns the latest version of a subject, which must be a Protobuf schema.
func LatestProtobuf(ctx context.Context, registry *schemaops.Client, subject string) (Protobuf, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	parsed, err := registry.ParsedVersion(ctx, subject, state.Latest)
	if err != nil {
		return Protobuf{}, err
	}
	if t := parsed.Schema.Type(); t != schema.Protobuf {
		return Protobuf{}, operr.Invalidf("the schema type of %s is %s, not PROTOBUF", subject, t)
	}
	return Protobuf{parsed.Version.ID, parsed.Schema}, nil
}

// Messages returns the full names of the schema's messages.
func (p Protobuf) Messages() []string { return p.Schema.(schema.MultiMessage).Messages() }

// Message selects the message of the keys or values, as schema.MultiMessage does.
func (p Protobuf) Message(name string) (*Unframed, error) {
	s, path, err := p.Schema.(schema.MultiMessage).Message(name)
	if err != nil {
		return nil, operr.Invalidf("%s", err)
	}
	by := schemaTarget{id: p.ID, schema: s, message: s.RecordName(path), unframed: true}
	return &Unframed{by, path}, nil
}

// Unframed decodes and encodes keys or values as one Protobuf message.
type Unframed struct {
	by   schemaTarget
	path []int
}

func (c *Codec) unframed(p recordPart) *Unframed {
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
func (u *Unframed) decode(f *Field) {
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
