package recordcmd

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/recordops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// recordWriter appends one record to b in the selected output format.
type recordWriter func(b []byte, p *kgo.FetchPartition, r *kgo.Record) []byte

// newRecordWriter returns the writer for the format that -f or -o selects.
func newRecordWriter(format, output string, metaOnly bool) (recordWriter, error) {
	if format != "" {
		if output != "" {
			return nil, exit.Usagef("specify -f or -o, not both")
		}
		return formatWriter(format)
	}
	switch output {
	case "", "value", "raw", "table":
		if metaOnly {
			return formatWriter(`%t-%p@%o %d{rfc3339} key=%K value=%V headers=%H`)
		}
		return func(b []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
			return append(append(b, r.Value...), '\n')
		}, nil
	case "jsonl":
		return func(b []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
			return append(recordops.AppendJSON(b, r, metaOnly), '\n')
		}, nil
	case "json":
		return func(b []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
			return appendIndented(b, recordops.AppendJSON(nil, r, metaOnly))
		}, nil
	case "hex":
		return func(b []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte { return appendHexDump(b, r, metaOnly) }, nil
	}
	known := []string{"value", "json", "jsonl", "hex"}
	return nil, exit.Usagef("unknown output format %q; valid formats are %s, or use -f for a custom format%s",
		output, strings.Join(known, ", "), exit.DidYouMean(output, known))
}

// decodedWriter returns the function that formats a decoded record for an output format. It returns
// nil for the formats that need only the decoded key and value.
func decodedWriter(output string) func([]byte, *recordops.LazyRecord) []byte {
	switch output {
	case "jsonl":
		return func(b []byte, v *recordops.LazyRecord) []byte { return append(recordops.AppendDecodedJSON(b, v), '\n') }
	case "json":
		return func(b []byte, v *recordops.LazyRecord) []byte {
			return appendIndented(b, recordops.AppendDecodedJSON(nil, v))
		}
	}
	return nil
}

func appendIndented(b, compact []byte) []byte {
	return append(append(b, indentJSON(compact)...), '\n')
}

func appendHexDump(b []byte, r *kgo.Record, metaOnly bool) []byte {
	b = fmt.Appendf(b, "%s-%d@%d %s key=%s value=%s\n", r.Topic, r.Partition, r.Offset, humanize.Timestamp(r.Timestamp.UnixMilli()),
		sizeOrNull(r.Key), sizeOrNull(r.Value))
	if metaOnly {
		return b
	}
	for _, part := range [][]byte{r.Key, r.Value} {
		if len(part) > 0 {
			b = append(b, hex.Dump(part)...)
		}
	}
	return b
}

func sizeOrNull(v []byte) string {
	if v == nil {
		return "null"
	}
	return strconv.Itoa(len(v))
}

const formatVerbs = "%t topic, %p partition, %o offset, %k key, %v or %s value, %h{%k=%v } headers, %d timestamp " +
	"(%d{rfc3339}), %T topic length, %K key length, %V or %S value length, %H header count, %e leader epoch, %x " +
	"producer id, %y producer epoch, %i line number; modifiers {hex} {base64} {json}; escapes \\n \\t \\xNN"

// formatWriter supports the format language of franz-go (also used by rpk and kcl) with extensions: kcat's %s and %S for the value and
// its length, {json} and %d{rfc3339}. It appends a newline unless the format ends with an escape.
func formatWriter(format string) (recordWriter, error) {
	if !endsWithEscape(format) {
		format += `\n`
	}
	var writers []recordWriter
	rest := format
	for rest != "" {
		plain, special, after := cutAtExtraVerb(rest)
		if plain != "" {
			f, err := kgo.NewRecordFormatter(plain)
			if err != nil {
				return nil, exit.Usagef("-f: %s; valid placeholders are %s", err, formatVerbs)
			}
			writers = append(writers, func(b []byte, p *kgo.FetchPartition, r *kgo.Record) []byte { return f.AppendPartitionRecord(b, p, r) })
		}
		if special != nil {
			writers = append(writers, special)
		}
		rest = after
	}
	if len(writers) == 1 {
		return writers[0], nil
	}
	return func(b []byte, p *kgo.FetchPartition, r *kgo.Record) []byte {
		for _, w := range writers {
			b = w(b, p, r)
		}
		return b
	}, nil
}

func endsWithEscape(format string) bool {
	for _, e := range []string{`\n`, `\0`, `\t`, `\r`, "\n", "\x00"} {
		if strings.HasSuffix(format, e) {
			return true
		}
	}
	i := strings.LastIndex(format, `\x`)
	return i >= 0 && i == len(format)-4
}

// cutAtExtraVerb splits a format at the first verb that franz-go does not support. plain is the
// part before it, with kcat's verbs translated.
func cutAtExtraVerb(format string) (plain string, special recordWriter, after string) {
	var b strings.Builder
	for i := 0; i < len(format); i++ {
		if format[i] == '\\' && i+1 < len(format) {
			if format[i+1] == '0' {
				b.WriteString(`\x00`)
			} else {
				b.WriteString(format[i : i+2])
			}
			i++
			continue
		}
		if format[i] != '%' || i+1 == len(format) {
			b.WriteByte(format[i])
			continue
		}
		verb := format[i+1]
		i++
		switch {
		case verb == 's':
			verb = 'v'
		case verb == 'S':
			verb = 'V'
		}
		rest := format[i+1:]
		if field := jsonField(verb); field != nil && strings.HasPrefix(rest, "{json}") {
			return b.String(), func(b []byte, _ *kgo.FetchPartition, r *kgo.Record) []byte {
				return recordops.AppendJSONKeyOrValue(b, field(r))
			}, rest[len("{json}"):]
		}
		b.WriteByte('%')
		b.WriteByte(verb)
		if verb == 'd' && strings.HasPrefix(rest, "{rfc3339}") {
			b.WriteString("{go##2006-01-02T15:04:05.000Z07:00##}")
			i += len("{rfc3339}")
		}
	}
	return b.String(), nil, ""
}

func jsonField(verb byte) func(*kgo.Record) []byte {
	switch verb {
	case 'k':
		return func(r *kgo.Record) []byte { return r.Key }
	case 'v':
		return func(r *kgo.Record) []byte { return r.Value }
	case 't':
		return func(r *kgo.Record) []byte { return []byte(r.Topic) }
	}
	return nil
}
