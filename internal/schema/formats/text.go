package formats

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/schema/internal/jsontree"
)

// Indent formats a stored schema text for display. The result is still the same schema.
func Indent(text string) string {
	v, err := jsontree.Parse([]byte(text), schema.MaxDepth)
	if err != nil {
		return strings.TrimRight(text, "\n") // Protobuf
	}
	return string(v.AppendIndented(nil, 0))
}

// DetectType returns the format of a schema text, even if the text has errors. It returns "" if the
// text is ambiguous: {"type": "string"} is both Avro and JSON Schema.
func DetectType(text string) schema.Type {
	v, err := jsontree.Parse([]byte(text), schema.MaxDepth)
	if err == nil {
		return detectFromJSON(v)
	}
	for line := range strings.Lines(text) {
		word, _, _ := strings.Cut(strings.ReplaceAll(strings.TrimSpace(line), "=", " "), " ")
		if slices.Contains([]string{"syntax", "edition", "package", "message"}, word) {
			return schema.Protobuf
		}
	}
	switch {
	case strings.Contains(text, `"$schema"`) || strings.Contains(text, `"properties"`):
		return schema.JSON
	case strings.Contains(text, `"fields"`) || strings.Contains(text, `"symbols"`):
		return schema.Avro
	}
	return ""
}

func detectFromJSON(v *jsontree.Value) schema.Type {
	typ, _ := v.GetString("type")
	switch {
	case v.Kind == jsontree.String || v.Kind == jsontree.Array:
		return schema.Avro
	case slices.Contains([]string{"record", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"}, typ):
		return schema.Avro
	case v.Kind == jsontree.Bool || typ == "object" || typ == "integer" || typ == "number":
		return schema.JSON
	}
	for _, keyword := range []string{"$schema", "$id", "$ref", "properties", "enum", "allOf", "anyOf", "oneOf"} {
		if v.Get(keyword) != nil {
			return schema.JSON
		}
	}
	if items := v.Get("items"); items != nil {
		return detectFromJSON(items)
	}
	return ""
}
