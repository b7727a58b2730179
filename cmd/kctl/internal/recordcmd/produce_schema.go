package recordcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/textfile"
)

func schemaFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "value-schema", Usage: "encode JSON values with `SCHEMA`: " + recordops.SchemaChoiceGrammar},
		&cli.StringFlag{Name: "key-schema", Usage: "encode JSON keys with `SCHEMA`; string keys do not need quotes"},
		admin.SchemaRegistryFlag(),
	}
}

func schemaChoice(c *cli.Context) (recordops.SchemaChoice, error) {
	plainKey, plainValue := plainProto(c)
	plain := map[string]bool{"key": plainKey, "value": plainValue}
	for _, part := range []string{"key", "value"} {
		for _, other := range []string{part + "-enc", "gen"} {
			if c.IsSet(part+"-schema") && c.IsSet(other) {
				return recordops.SchemaChoice{}, exit.Usagef("specify --%s-schema or --%s, not both", part, other)
			}
			if plain[part] && c.IsSet(other) {
				return recordops.SchemaChoice{}, exit.Usagef("--%s cannot be used with plain Protobuf %ss", other, part)
			}
		}
	}
	return recordops.SchemaChoice{
		Key: c.String("key-schema"), KeyMessage: c.String("key-message"),
		Value: c.String("value-schema"), Message: c.String("message"),
	}, checkProtoFlags(c)
}

// useSchemas looks up the selected schemas, and uses them to encode the input records and the key
// from -k.
func (q *produceOptions) useSchemas(l *admin.Client, c *cli.Context) error {
	registry, err := l.SchemaRegistryClient(c)
	if err != nil {
		return err
	}
	codec, err := newCodec(l.Session, c, registry)
	if err != nil {
		return err
	}
	ctx, cancel := l.WithTimeout(c)
	defer cancel()
	e, err := codec.Encoder(ctx, q.topic, q.schemas)
	if err != nil {
		return err
	}
	q.encoder, q.keyCodec = e, recordops.NewCodec(registry)
	q.keyCodec.UnframedKey = codec.UnframedKey
	e.KeysOnly, e.DefaultKey = c.Bool("tombstone"), c.IsSet("key")
	if err := e.Encode(q.defaults); err != nil {
		return exit.Wrap("-k", err)
	}
	if src, ok := q.src.(*jsonSource); ok { // its lines may name their schemas
		src.parse = func(line []byte) (*kgo.Record, error) { return e.ParseJSON(c.Context, line) }
	} else if q.schemas != (recordops.SchemaChoice{}) || choosesProto(c) {
		q.src = encodingSource(q.src, e, c.Bool("tombstone"), l.Session.WarnFuncFor(inputName(c)))
	}
	return nil
}

// lineNumberer is a source that can report the input line of its last record.
type lineNumberer interface{ Line() int }

func encodingSource(src source, e *recordops.Encoder, tombstones bool, warn textfile.WarnFunc) source {
	_, isLines := src.(*lineSource)
	return sourceFunc(func() (*kgo.Record, error) {
		r, err := src.Next()
		for err == nil && isLines && e.EncodesValues() && len(bytes.TrimSpace(r.Value)) == 0 {
			warn("line %d is empty; empty lines are skipped (to send tombstones, use --input jsonl)",
				src.(lineNumberer).Line())
			r, err = src.Next()
		}
		if err != nil {
			return nil, err
		}
		if tombstones {
			r.Value = nil
		}
		line := r.Value
		if err = e.Encode(r); err != nil && isLines && isTruncatedJSON(line) {
			err = &exit.Error{Err: err, Advice: "put each value on a single line; use `jq -c .` to convert indented " +
				"JSON, or `jq -c '.[]'` to split an array"}
		}
		if at, ok := src.(lineNumberer); ok {
			err = exit.Wrap(fmt.Sprint("line ", at.Line()), err)
		}
		return r, err
	})
}

// isTruncatedJSON reports whether a line is only the beginning of a JSON value.
func isTruncatedJSON(line []byte) bool {
	return errors.Is(json.NewDecoder(bytes.NewReader(line)).Decode(new(json.RawMessage)), io.ErrUnexpectedEOF)
}
