package kafkatools

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// consoleFormat writes records as Kafka's DefaultMessageFormatter does.
type consoleFormat struct {
	timestamp, key, value, partition, offset, epoch, headers bool
	keySep, lineSep, headerSep, null                         string
}

func newConsoleFormat(p map[string]string) *consoleFormat {
	on := func(name string) bool { return strings.EqualFold(strings.TrimSpace(p[name]), "true") }
	f := &consoleFormat{
		timestamp: on("print.timestamp"), key: on("print.key"), partition: on("print.partition"), offset: on("print.offset"),
		epoch: on("print.epoch"), headers: on("print.headers"), value: !strings.EqualFold(p["print.value"], "false"),
		keySep: "\t", lineSep: "\n", headerSep: ",", null: "null",
	}
	for name, to := range map[string]*string{
		"key.separator": &f.keySep, "line.separator": &f.lineSep, "headers.separator": &f.headerSep, "null.literal": &f.null,
	} {
		if v, ok := p[name]; ok {
			*to = v
		}
	}
	return f
}

func (f *consoleFormat) format(r *kgo.Record) []byte {
	var parts [][]byte
	add := func(on bool, text func() []byte) {
		if on {
			parts = append(parts, text())
		}
	}
	add(f.timestamp, func() []byte {
		kind := "CreateTime"
		if r.Attrs.TimestampType() == 1 {
			kind = "LogAppendTime"
		}
		return fmt.Appendf(nil, "%s:%d", kind, r.Timestamp.UnixMilli())
	})
	add(f.partition, func() []byte { return fmt.Appendf(nil, "Partition:%d", r.Partition) })
	add(f.offset, func() []byte { return fmt.Appendf(nil, "Offset:%d", r.Offset) })
	add(f.epoch, func() []byte { return fmt.Appendf(nil, "Epoch:%d", r.LeaderEpoch) })
	add(f.headers, func() []byte { return f.headerText(r) })
	add(f.key, func() []byte { return f.orNull(r.Key) })
	add(f.value, func() []byte { return f.orNull(r.Value) })
	return append(bytes.Join(parts, []byte(f.keySep)), f.lineSep...)
}

func (f *consoleFormat) headerText(r *kgo.Record) []byte {
	if len(r.Headers) == 0 {
		return []byte("NO_HEADERS")
	}
	var b []byte
	for i, h := range r.Headers {
		if i > 0 {
			b = append(b, f.headerSep...)
		}
		b = append(append(append(b, h.Key...), ':'), f.orNull(h.Value)...)
	}
	return b
}

func (f *consoleFormat) orNull(b []byte) []byte {
	if b == nil {
		return []byte(f.null)
	}
	return b
}
