package recordops

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/recordops/recordtest"
)

const order = ` {"id": 9007199254740993, "status":"paid", "total":"10.50", "zip":"007", "note":null, "ok":true,
	"key":"inner", "name":"M\u00fcller \"jr\"", "a.b":{"c":[1,2]},
	"items":[{"sku":"A-1","qty":2},{"sku":"B-2","qty":30}], "huge":1e999999999} `

func TestConditionsCompareFields(t *testing.T) {
	r := &kgo.Record{
		Key: []byte(`{"id":7}`), Value: []byte(order), Headers: []kgo.RecordHeader{{Key: "x.y", Value: []byte("12")}},
	}
	for want, texts := range map[bool][]string{
		true: {
			`status=paid`, `status == "paid" AND total > 9`, `total = 10.5`, `id = 9007199254740993`, `id > 9007199254740992`,
			`items.sku = B-2`, `items[0].qty <= 2`, `items.1.qty >= 3e1`, `"a.b".c = 2`, `name ~ "MÜLLER \""`, `note = null`,
			`ok = true`, `status != open`, `status < q`, `@key.id = 7`, `@header.x.y > 9`, `key = inner`,
			`zip = 007`, `huge > 1`,
		},
		false: {
			`status = Paid`, `status = pai`, `status = paid and total > 11`, `id = 9007199254740992`, `total = "10.5"`,
			`zip = 7`,
			`items.0.sku = B-2`, `items.sku != B-2`, `missing != 1`, `note > 1`, `note > a`, `status > 1`, `@header.x = 12`,
			`status.paid = 1`,
		},
	} {
		for _, text := range texts {
			where, err := ParseConditions(text, searchTime)
			if f := (Filter{Where: where}); err != nil || f.Matcher(t.Context(), nil)(r) != want {
				t.Errorf("%s: want %v; %v", text, want, err)
			}
		}
	}
	for _, text := range []string{
		`status`, `status =`, `= 1`, `a => 1`, `a = b c`, `a = 1 and`, `a = 1 or b = 2`, `a = "b`, `a..b = 1`, `a = 'b'`,
	} {
		if _, err := ParseConditions(text, searchTime); err == nil {
			t.Errorf("%s was accepted", text)
		}
	}
}

func TestKeyFilterIsExactAndTextFilterIsLiteral(t *testing.T) {
	c, _ := testCodec()
	avro := recordtest.SchemaExamples()[0].JSON
	records := []*kgo.Record{
		0: {Key: []byte("customer-17"), Value: []byte(order)},
		1: {Key: []byte("customer-172"), Value: []byte(`[{"sku":1}]`)},
		2: {Key: long(17), Headers: []kgo.RecordHeader{{Key: "Trace", Value: []byte("Größe")}}},
		3: {Key: []byte("17")},
		4: encoded(t, c, SchemaChoice{Key: "4", Value: "1"}, "customer-17", avro),
		5: encoded(t, c, SchemaChoice{Key: "1"}, avro, ""),
		6: {Key: []byte{}},
		7: {},
		8: {Key: []byte("\x02x"), Headers: []kgo.RecordHeader{{Key: "__key_schema_id", Value: []byte{0, 0, 0, 0, 4}}}},
	}
	where, _ := ParseConditions("total < 2", searchTime)
	byKey, _ := ParseConditions("@key ~ customer", searchTime)
	for i, x := range []struct {
		f    Filter
		want string
	}{
		{Filter{Key: NewKeyQuery("customer-17")}, "04"},
		{Filter{Key: NewKeyQuery("17")}, "23"},
		{Filter{Key: NewKeyQuery("x")}, "8"},
		{Filter{Key: NewKeyQuery("017")}, ""},
		{Filter{Key: NewKeyQuery("")}, "6"},
		{Filter{Key: NewKeyQuery(`{"total": "1.50", "status": "REFUNDED", "id": 9007199254740993}`)}, "5"},
		{Filter{Key: NewKeyQuery(`{"total": "1.50", "status": "REFUNDED", "id": 9007199254740992}`)}, ""},
		{Filter{Text: NewTextQuery(`"status":"refunded"`)}, "45"},
		{Filter{Text: NewTextQuery(`[{"SKU"`)}, "01"},
		{Filter{Text: NewTextQuery("MÜLLER")}, "0"},
		{Filter{Text: NewTextQuery("grÖße")}, "2"},
		{Filter{Text: NewTextQuery("trace")}, "2"},
		{Filter{Text: NewTextQuery("\xff")}, ""},
		{Filter{Text: NewTextQuery("17"), Key: NewKeyQuery("17")}, "23"},
		{Filter{Regex: regexp.MustCompile(`^\x00{4}\x04.`)}, "4"},
		{Filter{Regex: regexp.MustCompile(`"total":"1\.5`)}, "45"},
		{Filter{Where: where}, "4"},
		{Filter{Where: byKey}, "014"},
	} {
		got, wants := "", x.f.Matcher(t.Context(), c)
		for n, r := range records {
			if wants(r) {
				got += fmt.Sprint(n)
				if x.f.Key != nil && x.f.Key.CannotMatch(r.Key, fmt.Append(nil, r.Headers)) {
					t.Errorf("filter %d excludes record %d", i, n)
				}
			}
		}
		if got != x.want {
			t.Errorf("filter %d finds the records %q, want %q", i, got, x.want)
		}
	}
}

func TestLocateInfersThePartitionerFromASample(t *testing.T) {
	c, _ := testCodec()
	const count = 12
	text := func(i int) []byte { return fmt.Append(nil, i) }
	avro := func(i int) []byte { return encoded(t, c, SchemaChoice{Key: "4"}, fmt.Sprint(i), "").Key }
	java := partitioners()[0]
	librdkafka := func(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) }
	for name, x := range map[string]struct {
		key   func(int) []byte
		hash  kgo.PartitionerHasher
		known bool
	}{
		"Java":        {text, java, true},
		"librdkafka":  {text, librdkafka, true},
		"Sarama":      {text, partitioners()[2], true},
		"numbers":     {func(i int) []byte { return long(int64(i)) }, java, true},
		"Avro":        {avro, librdkafka, true},
		"no schema":   {func(i int) []byte { return fmt.Append([]byte{0, 0, 0, 0, 99}, "key", i) }, java, false},
		"spaced JSON": {func(i int) []byte { return fmt.Appendf([]byte{0, 0, 0, 0, 3}, `{"id": %d}`, i) }, java, false},
		"grown":       {text, func(key []byte, _ int) int { return java(key, count/2) }, false},
		"mixed":       {text, func(key []byte, n int) int { return partitioners()[len(key)%2](key, n) }, false},
	} {
		var sample []*kgo.Record
		for i := range 30 {
			sample = append(sample, &kgo.Record{Topic: "t", Key: x.key(i), Partition: int32(x.hash(x.key(i), count))})
		}
		for i := 1000; i < 1010; i++ {
			var want []int32
			if x.known {
				want = []int32{int32(x.hash(x.key(i), count))}
			}
			if got := NewKeyQuery(fmt.Sprint(i)).locateInSample(t.Context(), c, sample, count); !slices.Equal(got.Partitions, want) {
				t.Errorf("%s: key %d: %+v, want %v", name, i, got, want)
			}
		}
	}
	// The murmur2 hash is taken from Kafka's own tests.
	if got := java([]byte("foobar"), 1<<31-1); got != -790332482&0x7fffffff {
		t.Errorf("murmur2 gives %d", got)
	}
}

func FuzzFields(f *testing.F) {
	f.Add([]byte(order), `items[0].sku ~ "a" and id > 1e3`)
	f.Add([]byte(strings.Repeat("[", 900)+strings.Repeat("]", 900)), `a = 1`)
	for _, s := range recordtest.EdgeCaseBytes {
		f.Add(s, `a != 1`)
	}
	f.Fuzz(func(t *testing.T, data []byte, text string) {
		where, _ := ParseConditions(text, searchTime)
		_, _ = ParseFieldPaths(text)
		for _, filter := range []Filter{{Where: where}, {Text: NewTextQuery(text)}, {Key: NewKeyQuery(text)}} {
			filter.Matcher(t.Context(), nil)(&kgo.Record{Key: data, Value: data})
		}
		doc := ValidJSON(data)
		if doc == nil || doc[0] != '{' && doc[0] != '[' {
			return
		}
		var members [][]byte
		for name, value := range JSONMembers(doc) {
			if name != nil {
				value = slices.Concat(name, []byte(":"), value)
			}
			members = append(members, value)
		}
		var want, got bytes.Buffer
		_ = json.Compact(&want, doc) // it is valid
		err := json.Compact(&got, slices.Concat(doc[:1], bytes.Join(members, []byte(",")), doc[len(doc)-1:]))
		if err != nil || got.String() != want.String() {
			t.Errorf("the members of %s make %s, %v", doc, &got, err)
		}
	})
}

func TestFieldMissingFromAllRecordsIsReported(t *testing.T) {
	for text, want := range map[string]string{
		"status = open and id = 1": "", "note = 1": "", "status = open and ID > 1 and ID < 9": "the field ID",
		"value.id = 1": "@header.NAME for a header",
	} {
		where, err := ParseConditions(text, searchTime)
		f := Filter{Where: where}
		if err != nil || f.DescribeMissingFields() != "" {
			t.Fatalf("%s, before any record: %q, %v", text, f.DescribeMissingFields(), err)
		}
		for _, value := range []string{"{}", order, "text"} {
			f.Matcher(t.Context(), nil)(&kgo.Record{Value: []byte(value)})
		}
		if got := f.DescribeMissingFields(); !strings.HasSuffix(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}
