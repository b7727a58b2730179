// Package recordtest provides sample records and schemas for tests, and a way to compare records.
package recordtest

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kgo"
)

// DiffRecords compares the fields that a JSON line carries, and returns a description of the
// difference or "". Nil and empty differ, as they do on the wire.
func DiffRecords(want, got *kgo.Record) string {
	same := func(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }
	headers := slices.EqualFunc(want.Headers, got.Headers, func(a, b kgo.RecordHeader) bool {
		return a.Key == b.Key && same(a.Value, b.Value)
	})
	if same(want.Key, got.Key) && same(want.Value, got.Value) && headers &&
		want.Timestamp.UnixMilli() == got.Timestamp.UnixMilli() {
		return ""
	}
	type plain struct {
		Key, Value []byte
		Headers    []kgo.RecordHeader
		Millis     int64
	}
	of := func(r *kgo.Record) plain { return plain{r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli()} }
	return cmp.Diff(of(want), of(got)) + "differ"
}

// EdgeCaseBytes are byte strings that a careless encoding would not preserve.
var EdgeCaseBytes = [][]byte{
	nil,
	{},
	[]byte("a"), []byte("null"), []byte(`""`), []byte("true"), []byte("17"), []byte("1e400"),
	{0},
	{0xff},
	[]byte("\xc3"), []byte("\xed\xa0\x80"),
	[]byte("line\nline\r\n"), []byte("tab\t\"quote\" \\ / <b> & \u2028 \x7f \x01"),
	[]byte("日本語 😀"), []byte("\ufffd"),
	[]byte(`{}`), []byte(`[]`), []byte(` {}`), []byte(`{} `), []byte(`{"a": 1.0,  "b":[1,2] }`),
	[]byte(`{"a":1,"a":2}`), []byte("{\n}"), []byte(`{"a":"\ud800"}`), []byte(`{"a":`),
	[]byte(`{"b64":"aGk="}`), []byte(`{"b64":"!"}`), []byte(`{"b64":1}`), []byte(`{"b64":"aGk=","c":1}`),
	[]byte(`{"b64":null}`), []byte(`{ "b64" : "aGk=" }`), []byte(`{"b64":"","b64":""}`),
	[]byte(`[1e999]`), []byte(`{"b64":"aGk="}` + "\n"),
}

// DeeplyNestedJSON is JSON nested just below the decoder's limit.
var DeeplyNestedJSON = append(bytes.Repeat([]byte("["), 9999), bytes.Repeat([]byte("]"), 9999)...)

// RandomRecord returns a record whose key, value and headers can each be null, empty, text, JSON or
// binary. Headers may have equal names.
func RandomRecord(rng *rand.Rand) *kgo.Record {
	r := &kgo.Record{
		Topic: "t", Partition: rng.Int32N(3), Key: randomBytes(rng), Value: randomBytes(rng),
		Timestamp: time.UnixMilli(1_600_000_000_000 + rng.Int64N(1e11)),
	}
	for range rng.IntN(4) {
		key := randomBytes(rng)
		if rng.IntN(2) == 0 {
			key = []byte("same")
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(key), Value: randomBytes(rng)})
	}
	return r
}

func randomBytes(rng *rand.Rand) []byte {
	switch rng.IntN(4) {
	case 0:
		return EdgeCaseBytes[rng.IntN(len(EdgeCaseBytes))]
	case 1:
		b := make([]byte, rng.IntN(40))
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return b
	case 2:
		b, _ := json.Marshal(map[string]any{
			"n": rng.Int64(), "s": strings.Repeat("ü", rng.IntN(5)), "list": []int{1, rng.IntN(9)},
		})
		return b
	}
	return []byte(strings.Repeat("text ", rng.IntN(6)))
}
