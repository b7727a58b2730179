package recordops

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
)

func TestRecordsRoundTripThroughJSONLines(t *testing.T) {
	check := func(t *testing.T, r *kgo.Record) {
		t.Helper()
		line := AppendJSON(nil, r, false)
		if !json.Valid(line) || bytes.ContainsAny(line, "\n\r") {
			t.Fatalf("no line of json: %q", line)
		}
		got, err := ParseJSON(line)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if d := recordtest.DiffRecords(r, got); d != "" {
			t.Fatalf("%s: %s", line, d)
		}
		if got.Partition != r.Partition {
			t.Fatalf("partition %d became %d", r.Partition, got.Partition)
		}
	}
	for _, a := range recordtest.EdgeCaseBytes {
		for _, b := range recordtest.EdgeCaseBytes {
			check(t, &kgo.Record{
				Topic: "t", Key: a, Value: b, Headers: []kgo.RecordHeader{{Key: string(b), Value: a}},
				Timestamp: time.UnixMilli(1),
			})
		}
	}
	check(t, &kgo.Record{
		Topic: "t", Key: recordtest.DeeplyNestedJSON, Value: recordtest.DeeplyNestedJSON[:9999], Timestamp: time.UnixMilli(1),
	})
	for _, ms := range []int64{-1, 0, 1, 1700000000123, -9223372036854, 9223372036854} {
		check(t, &kgo.Record{Topic: "t", Timestamp: time.UnixMilli(ms)})
	}
	for _, ms := range []int64{ // the producer would store another time
		-9223372036855, 9223372036855, -62135596800000, -62167219200001, 253402300800000, 1<<63 - 1, -1 << 63,
	} {
		if _, err := ParseJSON(AppendJSON(nil, &kgo.Record{Timestamp: time.UnixMilli(ms)}, false)); err == nil {
			t.Errorf("timestamp %d is accepted", ms)
		}
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		check(t, recordtest.RandomRecord(rng))
	}
}

func TestArbitraryBytesRoundTripThroughJSON(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := rapid.OneOf(rapid.SliceOf(rapid.Byte()), rapid.SliceOfBytesMatching(`[\[\]{}":,a1 \\]{0,12}`)).Draw(t, "value")
		got, err := bytesFromJSON(AppendJSONKeyOrValue(nil, v))
		if err != nil || !bytes.Equal(v, got) || (v == nil) != (got == nil) {
			t.Fatalf("%q became %q, %v", v, got, err)
		}
	})
}

func TestJSONLinesFromOtherToolsAreParsed(t *testing.T) {
	for in, want := range map[string]*kgo.Record{
		`{}`:                            {Partition: -1},
		`{"value":"v"}`:                 {Partition: -1, Value: []byte("v")},
		`{"key":1,"value":true}`:        {Partition: -1, Key: []byte("1"), Value: []byte("true")},
		`{"value": {"a": 1} }`:          {Partition: -1, Value: []byte(`{"a": 1}`)},
		`{"partition":2,"timestamp":5}`: {Partition: 2, Timestamp: time.UnixMilli(5)},
		`{"headers":[["a","1"],["a",{}]]}`: {Partition: -1, Headers: []kgo.RecordHeader{
			{Key: "a", Value: []byte("1")}, {Key: "a", Value: []byte("{}")},
		}},
	} {
		got, err := ParseJSON([]byte(in))
		if err != nil {
			t.Errorf("%s: %v", in, err)
			continue
		}
		if d := recordtest.DiffRecords(want, got); d != "" {
			t.Errorf("%s: %s", in, d)
		}
	}
	for _, in := range []string{
		``, `[]`, `{"vlaue":"x"}`, `{"value":"x"} {"value":"y"}`, `{"headers":["a"]}`, `{"value":{"b64":"*"}}`,
		`{"timestamp":"today"}`, `{"partition":"x"}`,
	} {
		if _, err := ParseJSON([]byte(in)); err == nil {
			t.Errorf("%s was accepted", in)
		}
	}
}

func FuzzRecordJSON(f *testing.F) {
	f.Add([]byte(`{"topic":"t","partition":0,"offset":7,"timestamp":"2026-11-29T14:10:55.121Z","epoch":0,` +
		`"key":"k","headers":[["a",{"b64":"/w=="}]],"value":{"n":1}}`))
	f.Add([]byte(`{}`))
	for _, s := range recordtest.EdgeCaseBytes[:30] {
		f.Add(AppendJSON(nil,
			&kgo.Record{Topic: "t", Key: s, Value: s, Headers: []kgo.RecordHeader{{Key: "h", Value: s}}}, false))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := ParseJSON(line)
		if err != nil {
			return
		}
		if r.Timestamp.IsZero() { // the producer would give it one
			r.Timestamp = time.UnixMilli(1)
		}
		again, err := ParseJSON(AppendJSON(nil, r, false))
		if err != nil {
			t.Fatalf("what was read cannot be read again: %v", err)
		}
		if d := recordtest.DiffRecords(r, again); d != "" {
			t.Fatal(d)
		}
	})
}
