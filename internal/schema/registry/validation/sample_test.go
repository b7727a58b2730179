package validation

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/protocol/batch"
)

func TestSampleDistinguishesSchemaIDsFromOtherBytes(t *testing.T) {
	const now = 1_800_000_000_000
	s, guid := registry(t)
	framed := func(id int32, payload string) func(int) []byte {
		return func(int) []byte { return schema.EncodeFrame(id, schema.Payload{Bytes: []byte(payload)}) }
	}
	long := func(from uint64, rest string) func(int) []byte {
		return func(i int) []byte { return append(binary.BigEndian.AppendUint64(nil, from+uint64(i)), rest...) }
	}
	for name, c := range map[string]struct {
		topic string
		value func(int) []byte
		want  string
	}{
		"its own schema":  {"t", framed(1, "\x02"), "[{1 true true []}]"},
		"another schema":  {"t", framed(1, "\x02\x02"), "[{1 true false []}]"},
		"another topic's": {"u", framed(1, "\x02"), "[{1 true true [t]}]"},
		"a record's name": {"u", framed(2, "\x00\x08\x01"), "[{2 true true []}]"},
		"an unknown id":   {"t", framed(100_001, "abc"), "[{100001 false false []}]"},
		"counters":        {"t", long(0, ""), "[]"},
		"old times":       {"t", long(1_700_000_000_000, ""), "[]"},
		"a time and more": {"t", long(now, "more"), "[]"},
		"lengths":         {"t", func(int) []byte { return []byte("\x00\x00\x00\x02ab") }, "[]"},
		"a 0 and text":    {"t", func(int) []byte { return []byte("\x00some text") }, "[]"},
		"a 0 and a count": {"t", func(i int) []byte { return framed(int32(i+1), "x")(0) }, "[]"},
		"one by chance":   {"t", func(i int) []byte { return []byte{byte(i), 0, 0, 0, 9, 1} }, "[]"},
	} {
		var records []batch.Record
		for i := range 10 {
			records = append(records, batch.Record{Timestamp: now, Value: c.value(i)})
		}
		if got := fmt.Sprint(SampleSchemaUses(s, c.topic, records)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
	guid[1]++
	keyed := batch.Record{Key: []byte("k"), Headers: []batch.Header{{Key: []byte(schema.KeySchemaIDHeader), Value: guid}}}
	if got := SampleSchemaUses(s, "t", []batch.Record{keyed}); len(got) != 1 || got[0].Known {
		t.Errorf("an unknown GUID in a header gives %v", got)
	}
}
