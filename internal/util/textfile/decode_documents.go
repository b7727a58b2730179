package textfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/aliasdata"
)

// DecodeYAMLDocuments decodes every non-empty document of a file. Field names match in any letter
// case, and unknown fields are errors. An anchor remains valid in the file's later documents.
func DecodeYAMLDocuments[T any](text []byte) ([]T, error) {
	if !utf8.Valid(text) {
		return nil, ErrNotUTF8
	}
	anchors, err := aliasdata.New(aliasdata.WithStream(true))
	if err != nil {
		return nil, err
	}
	loader, err := yaml.NewLoader(bytes.NewReader(text), yaml.WithPlugin(anchors))
	if err != nil {
		return nil, err
	}
	var out []T
	for {
		var document yaml.Node
		if err := loader.Load(&document); errors.Is(err, io.EOF) {
			return out, nil
		} else if err != nil {
			return nil, yamlError(err, text)
		}
		root := document.Content[0]
		if isNull(root) {
			continue
		}
		if err := (&typeChecker{tag: "yaml"}).verify(root, reflect.TypeFor[T]()); err != nil {
			return nil, err
		}
		var v T
		if err := root.Decode(&v); err != nil {
			return nil, yamlError(err, nil)
		}
		out = append(out, v)
	}
}

func yamlError(err error, text []byte) error {
	cause := err.Error()
	if bad, ok := errors.AsType[*yaml.LoadError](err); ok {
		cause = bad.Message
		if bad.Mark.Line > 0 {
			cause = fmt.Sprintf("line %d: %s", bad.Mark.Line, cause)
		}
		// The parser notices a missing colon or quote only on a later line.
		if bad.ContextMsg != "" && bad.ContextMark.Line != bad.Mark.Line {
			cause += fmt.Sprintf(" %s that starts on line %d", bad.ContextMsg, bad.ContextMark.Line)
		}
	}
	if bytes.Contains(text, []byte("\n\t")) {
		cause += "; indent with spaces, not tabs"
	}
	return errors.New("not valid YAML: " + cause)
}

// DecodeJSONDocument decodes one document that begins on the given line. A field tagged
// `required:"true"` must be present. An unknown field is only a warning, because Kafka's tools
// ignore it and other programs add their own.
func DecodeJSONDocument[T any](text []byte, line int, v *T, warn WarnFunc) error {
	if !utf8.Valid(text) {
		return ErrNotUTF8
	}
	if bad, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		return fmt.Errorf("line %d: %w", line+bytes.Count(text[:min(int(bad.Offset), len(text))], []byte("\n")), jsonError(bad))
	}
	tree := jsonTree{decoder: json.NewDecoder(bytes.NewReader(text)), text: text, line: line}
	tree.decoder.UseNumber()
	if err := (&typeChecker{tag: "json", warn: warn}).verify(tree.node(), reflect.TypeFor[T]()); err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

// jsonTree converts valid JSON to YAML's nodes, which have line numbers, so that one check serves both formats.
type jsonTree struct {
	decoder *json.Decoder
	text    []byte
	offset  int64
	line    int // the line number at offset
}

func (t *jsonTree) node() *yaml.Node {
	token, _ := t.decoder.Token()
	t.line += bytes.Count(t.text[t.offset:t.decoder.InputOffset()], []byte("\n"))
	t.offset = t.decoder.InputOffset()
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: t.line, Value: fmt.Sprint(token)}
	switch token.(type) {
	case nil:
		n.Tag = "!!null"
	case string:
		n.Tag = "!!str"
	case json.Delim:
		n.Kind = yaml.MappingNode
		if n.Value == "[" {
			n.Kind = yaml.SequenceNode
		}
		for t.decoder.More() {
			n.Content = append(n.Content, t.node())
		}
		_, _ = t.decoder.Token() // the closing bracket
	}
	return n
}
