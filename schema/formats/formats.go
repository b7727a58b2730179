// Package formats is the one place that knows all schema formats.
package formats

import (
	"fmt"

	"github.com/karstlog/karst/schema"
)

// Parse parses a schema of any format. It checks the size; each format checks the depth.
func Parse(src schema.Source) (schema.Schema, error) {
	if err := schema.CheckSize(src.Text); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("unknown schema type %q", src.Type)
}

// Reads returns why reader cannot read data written with writer, also if their formats differ.
// BACKWARD is Reads(new, old), and FORWARD is Reads(old, new).
func Reads(reader, writer schema.Schema, p schema.Policy) ([]schema.Refusal, error) {
	if reader.Type() != writer.Type() {
		message := fmt.Sprintf("the reader is %s and the writer is %s; only NONE allows another format",
			reader.Type(), writer.Type())
		return []schema.Refusal{{Rule: "SCHEMA_TYPE_CHANGED", Path: "/", Message: message}}, nil
	}
	return reader.Reads(writer, p)
}
