// Package formats dispatches to the Avro, Protobuf and JSON Schema implementations by schema type.
// It is the only package that depends on all of them.
package formats

import (
	"fmt"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/avro"
	jsonschema "github.com/karstlog/karst/internal/schema/json"
	"github.com/karstlog/karst/internal/schema/proto"
)

// Parse parses a schema of any format. It checks the size; each format checks the depth.
func Parse(src schema.Source) (schema.Schema, error) {
	if err := schema.CheckSize(src.Text); err != nil {
		return nil, err
	}
	var parse func(schema.Source) (schema.Schema, error)
	switch src.Type {
	case schema.Avro:
		parse = avro.Parse
	case schema.Protobuf:
		parse = proto.Parse
	case schema.JSON:
		parse = jsonschema.Parse
	default:
		return nil, fmt.Errorf("unknown schema type %q", src.Type)
	}
	s, err := parse(src)
	if err != nil || !src.IsNew {
		return s, err
	}
	// Printing can make a text longer, and what is stored must parse again.
	if err := schema.CheckSize(s.Text(schema.TextFormStored)); err != nil {
		return nil, err
	}
	return s, nil
}

// CheckCanRead returns the reasons why reader cannot read data written with writer, even if their
// formats differ. BACKWARD compatibility is CheckCanRead(new, old), and FORWARD is
// CheckCanRead(old, new).
func CheckCanRead(reader, writer schema.Schema, p schema.CompatibilityPolicy) ([]schema.Incompatibility, error) {
	if reader.Type() != writer.Type() {
		message := fmt.Sprintf("the reader schema is %s but the writer schema is %s; changing the schema type "+
			"requires compatibility level NONE",
			reader.Type(), writer.Type())
		return []schema.Incompatibility{{Rule: "SCHEMA_TYPE_CHANGED", Path: "/", Message: message}}, nil
	}
	return reader.CheckCanRead(writer, p)
}
